"""Tests for storing and displaying the hosts that a rollout left out, such as stopped ones."""

from dataclasses import replace

import pytest

from steadlib.limits import ROLLOUT_UNPACKED_MEMBERS_MAX
from supervisor.base.control.progress import warning
from supervisor.client.rollout_progress import show_progress
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import Result, Rollout, RolloutOutcome, RosterEntry
from supervisor.cluster.rollout.core.target import ANY_STATE
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.records import PEER, fact

GROUP = ServiceGroup("web", "default")


def round_trip(rollout):
    return document.read(fact(PEER, "any", rollout.body()), GROUP)


@pytest.mark.parametrize("size", [1, ROLLOUT_UNPACKED_MEMBERS_MAX + 1])
def test_finished_rollout_stores_a_limited_number_of_left_out_hosts(size):
    """The two sizes cover the formats for small and large rollouts."""
    ids = [number.to_bytes(16) for number in range(size + 100)]
    left_out = tuple(
        RolloutOutcome(key, "idle", document.LEFT_OUT, "stopped") for key in ids[size:]
    )
    roster = tuple(RosterEntry(key, "member") for key in ids[:size])
    rollout = Rollout(
        group=GROUP, id="1", target=ANY_STATE, base=ANY_STATE, roster=roster, left_out=left_out
    )
    # An open rollout does not store the list.
    assert round_trip(rollout).left_out == ()
    # A finished one names 64 of the 100 hosts and counts the rest, even after a rewrite.
    assert round_trip(round_trip(replace(rollout, result=Result.DONE))).unnamed_count == 36
    assert (
        round_trip(replace(rollout, result=Result.DONE)).left_out
        == left_out[: document.LEFT_OUT_MAX]
    )


def test_project_progress_shows_left_out_hosts_but_hides_other_warnings(capsys):
    with show_progress() as show:
        show(warning("web2"))
        show(warning("web3", left_out=("web3",)))
    assert capsys.readouterr().err == "warning: web3\n"
