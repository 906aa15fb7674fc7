"""A stored rollout is outdated only if nothing accounts for the state of the service."""

from dataclasses import replace

import pytest

from supervisor.cluster.rollout.core.document import QuarantinedRelease, Result
from supervisor.cluster.rollout.core.outdated import StoredState, is_outdated
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport, RevisionId
from tests.support.rollouts.situations import CHANGE, IDS, NEW, OLD, OTHER

FINISHED = replace(CHANGE, result=Result.DONE)
JOINED = LocalState()  # A host that joined after the last rollout has no report.


def took_part(rollout_id, revision, target):
    report = MemberReport(revision_id=RevisionId(revision, b""), rollout_id=rollout_id, attempt=1)
    return LocalState(report=report, target=target)


def check(rollout, state, local_state=JOINED, history=()):
    stored = StoredState(member=IDS[0], local_state=local_state, rollout_id=CHANGE.id)
    desired_states = [revision.desired for revision in (rollout, *history)]
    return is_outdated(rollout, state, stored, desired_states)


@pytest.mark.parametrize("state", [OTHER, replace(NEW, config=1)])
def test_a_rollout_that_is_behind_the_service_is_outdated(state):
    assert check(FINISHED, state)


def test_an_open_rollout_is_outdated_if_a_host_without_a_report_runs_its_target():
    assert check(CHANGE, NEW)
    assert not check(CHANGE, NEW, took_part(CHANGE.id, 5, NEW))


@pytest.mark.parametrize("state", [OLD, NEW])
def test_a_host_that_is_not_ahead_follows_the_rollout(state):
    assert not check(FINISHED, state)


def test_a_later_report_proves_the_loss_even_if_the_group_went_back():
    assert check(FINISHED, OLD, took_part("later", 9, OLD))


def test_a_later_report_counts_only_if_the_rollout_lists_this_host():
    """The report may be from another ring, whose revisions are numbered separately."""
    elsewhere = replace(FINISHED, roster=())
    assert not check(elsewhere, OLD, took_part("other ring", 9, OLD))
    assert check(elsewhere, OTHER, took_part("later", 9, OTHER))


def test_a_host_that_is_behind_in_release_or_configuration_follows_the_rollout():
    assert not check(FINISHED, replace(OLD, config=1))
    assert not check(replace(FINISHED, target=replace(NEW, config=2)), replace(OTHER, config=1))


def test_a_state_that_the_group_has_left_on_purpose_is_not_kept():
    assert not check(FINISHED, OTHER, took_part("earlier", 2, OTHER))
    assert not check(FINISHED, OTHER, history=[replace(FINISHED, target=OTHER)])
    quarantine = (QuarantinedRelease(OTHER.release, "it crashed", 0.0),)
    assert not check(replace(FINISHED, quarantine=quarantine), OTHER)


def test_another_rollout_ends_the_wait_only_if_it_needs_this_host():
    assert not check(replace(CHANGE, id="next"), OTHER)
    assert check(replace(CHANGE, id="next", roster=()), OTHER)
