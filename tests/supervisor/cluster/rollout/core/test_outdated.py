"""Tests for detecting that a host's stored rollout is older than the state its service runs.

This happens when a later rollout document was lost. The stored rollout counts as outdated only if
nothing else explains the running state. The sample rollout is at revision 5 and moves from OLD to
NEW. OTHER is a release that is newer than both.
"""

from dataclasses import replace

import pytest

from supervisor.cluster.rollout.core.document import QuarantinedRelease, Result
from supervisor.cluster.rollout.core.outdated import StoredState, is_outdated
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport, RevisionId
from tests.support.rollouts.decision_inputs import IDS, NEW, OLD, OTHER, ROLLOUT

FINISHED = replace(ROLLOUT, result=Result.DONE)
JOINED = LocalState()  # A host that joined after the last rollout has no report.


def make_participant_state(rollout_id, revision, target):
    report = MemberReport(revision_id=RevisionId(revision, b""), rollout_id=rollout_id, attempt=1)
    return LocalState(report=report, target=target)


def is_rollout_outdated(rollout, state, local_state=JOINED, history=()):
    stored = StoredState(member=IDS[0], local_state=local_state, rollout_id=ROLLOUT.id)
    desired_states = [revision.desired for revision in (rollout, *history)]
    return is_outdated(rollout, state, stored, desired_states)


@pytest.mark.parametrize("state", [OTHER, replace(NEW, config=1)])
def test_a_rollout_that_is_behind_the_service_is_outdated(state):
    assert is_rollout_outdated(FINISHED, state)


def test_an_open_rollout_is_outdated_if_a_host_without_a_report_runs_its_target():
    assert is_rollout_outdated(ROLLOUT, NEW)
    assert not is_rollout_outdated(
        ROLLOUT, NEW, make_participant_state(ROLLOUT.id, revision=5, target=NEW)
    )


@pytest.mark.parametrize("state", [OLD, NEW])
def test_a_host_that_is_not_ahead_follows_the_rollout(state):
    assert not is_rollout_outdated(FINISHED, state)


def test_later_report_marks_the_rollout_outdated_even_after_a_rollback():
    assert is_rollout_outdated(
        FINISHED, OLD, make_participant_state("later", revision=9, target=OLD)
    )


def test_a_later_report_counts_only_if_the_rollout_lists_this_host():
    """The report may be from another ring, whose revisions are numbered separately."""
    without_this_host = replace(FINISHED, roster=())
    assert not is_rollout_outdated(
        without_this_host, OLD, make_participant_state("other ring", revision=9, target=OLD)
    )
    assert is_rollout_outdated(
        without_this_host, OTHER, make_participant_state("later", revision=9, target=OTHER)
    )


def test_a_host_that_is_behind_in_release_or_configuration_follows_the_rollout():
    assert not is_rollout_outdated(FINISHED, replace(OLD, config=1))
    assert not is_rollout_outdated(
        replace(FINISHED, target=replace(NEW, config=2)), replace(OTHER, config=1)
    )


def test_superseded_or_quarantined_state_does_not_make_the_rollout_outdated():
    assert not is_rollout_outdated(
        FINISHED, OTHER, make_participant_state("earlier", revision=2, target=OTHER)
    )
    assert not is_rollout_outdated(FINISHED, OTHER, history=[replace(FINISHED, target=OTHER)])
    quarantine = (QuarantinedRelease(OTHER.release, "it crashed", 0.0),)
    assert not is_rollout_outdated(replace(FINISHED, quarantine=quarantine), OTHER)


def test_new_rollout_is_current_only_if_its_roster_includes_this_host():
    assert not is_rollout_outdated(replace(ROLLOUT, id="next"), OTHER)
    assert is_rollout_outdated(replace(ROLLOUT, id="next", roster=()), OTHER)
