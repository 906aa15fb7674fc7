"""Tests for replacing electors, the hosts that vote in a leader election, when they leave."""

import pytest

from steadlib.limits import LEASE_ELECTORS_MAX
from supervisor.cluster.lease.core.elector_replacement import choose_next_electors
from supervisor.cluster.lease.core.lease import Electorate, Snapshot, find_lagging_electors

A, B, C, D, E = (bytes([number]) * 16 for number in range(1, 6))
ZONES = {A: "a", B: "b", C: "c", D: "b", E: "a"}


def next_electors(*electors, leader=B, leaving=(A,), eligible=(B, C, D, E), zones=ZONES):
    """Return the electors after one replacement step, or None if nothing changes.

    By default, A is leaving and B is the leader.
    """
    return choose_next_electors(
        Electorate(revision=1, members=electors),
        leader,
        leaving=leaving,
        eligible=eligible,
        zones=zones,
    )


def test_a_successor_is_added_before_the_other_elector_is_removed():
    assert next_electors(A, B, C, eligible=(B, C, D)) == (A, B, C, D)
    assert next_electors(A, B, C, D) == (B, C, D)
    assert next_electors(B, C, D) is None


def test_the_successor_is_in_the_zone_with_the_fewest_electors():
    """This minimizes the number of votes lost in a zone failure."""
    # A's departure leaves zone a without an elector, so E is preferred to D.
    assert next_electors(A, B, C) == (A, B, C, E)
    assert next_electors(A, B, C, zones={}) == (A, B, C, D)


def test_an_elector_without_a_successor_stays():
    """The leaving elector may still be able to vote."""
    assert next_electors(A, B, C, eligible=(B, C)) is None
    assert next_electors(A, B, C, eligible=(B, C, D), leaving=(A, D)) is None
    # An electorate of the maximum size has no room for a successor.
    full = [bytes([number]) * 16 for number in range(10, 10 + LEASE_ELECTORS_MAX)]
    assert next_electors(*full, leaving=full[:1]) is None


def test_a_leader_never_removes_itself():
    """The leader first hands over its lease, and the next leader removes it."""
    assert next_electors(A, B, C, leader=A) == (A, B, C, E)
    assert next_electors(A, B, C, E, leader=A) is None
    assert next_electors(A, B, C, E, leader=A, leaving=(A, C)) == (A, B, E)


@pytest.mark.parametrize("count", [1, 3, 5])
def test_all_electors_are_replaced_one_after_the_other(count):
    """Each step changes one member, and the electorate never drops below its original size.

    This is what happens during an instance refresh.
    """
    old, new = ([bytes([first + number]) * 16 for number in range(count)] for first in (10, 20))
    electors, leader = tuple(old), new[0]
    while (
        changed := next_electors(*electors, leader=leader, leaving=old, eligible=new, zones={})
    ) is not None:
        assert len(set(changed) ^ set(electors)) == 1
        assert len(changed) >= count
        electors = changed
    assert set(electors) == set(new)


def test_lagging_electors_are_reported_until_a_majority_has_the_new_electorate():
    # Each snapshot names the revision of the electorate that its host uses.
    snapshots = {A: Snapshot(electorate=2), B: Snapshot(electorate=1)}
    assert find_lagging_electors(Electorate(revision=2, members=(A, B, C)), snapshots) == [B, C]
    assert (
        find_lagging_electors(
            Electorate(revision=2, members=(A, B, C)), snapshots | {C: Snapshot(electorate=2)}
        )
        == []
    )
