"""The exact times and numbers of a lease: three electors in one process, that hear each other when
the test says so.
"""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.leader_view import find_lease_holder
from supervisor.cluster.lease.core.lease import (
    LEASE_DRIFT,
    Electorate,
    Lease,
    LeaseOrders,
    Phase,
    Snapshot,
    find_missing_for_quorum,
    is_proposed,
)
from tests.support.ring.lease_table import ALL, IDS, Table

AFTER_SILENCE = 100.0


def test_a_holder_gives_up_before_any_acceptor_lets_go() -> None:
    """By twice the drift that two clocks may have."""
    table = Table()
    table.grant(IDS[0], 10.0)
    last = 10.0 + LEASE_S * (1 - LEASE_DRIFT)
    assert table.leases[IDS[0]].get_held_token(last - 0.01) is not None
    assert table.leases[IDS[0]].get_held_token(last) is None
    assert table.look(IDS[1], 10.0 + LEASE_S * (1 + LEASE_DRIFT) - 0.01, hears=()).accepted
    assert not table.look(IDS[1], 10.0 + LEASE_S * (1 + LEASE_DRIFT) + 0.01, hears=()).accepted


def test_the_holders_clock_starts_before_it_asks_and_not_with_the_answer() -> None:
    """Answers that come eight seconds late make a lease that is eight seconds shorter; too late is
    not at all.
    """
    for answered, held in ((8.0, True), (LEASE_S, False)):
        table = Table()
        first = table.leases[IDS[0]]
        first.next_request_at = -60.0
        table.look(IDS[0], 0.0)
        for other in IDS[1:]:
            table.leases[other].next_request_at = 60.0
            table.look(other, 0.0)
        assert table.look(IDS[0], 0.0).phase is Phase.PROPOSE
        for other in IDS[1:]:
            table.look(other, 0.0)
        table.look(IDS[0], answered)
        assert (first.get_held_token(answered) is not None) is held
        assert first.get_held_token(LEASE_S * (1 - LEASE_DRIFT)) is None


def test_a_token_stays_while_it_is_renewed_and_the_next_one_is_greater() -> None:
    """Also when the same member gains the lease again."""
    table = Table()
    token = table.grant(IDS[0], 0.0)
    for _ in range(3):
        for who in IDS:
            table.look(who, LEASE_S / 2)
    assert table.leases[IDS[0]].get_held_token(LEASE_S * 1.2) == token
    later = 5 * LEASE_S
    for who in IDS:
        table.look(who, later, hears=())
    assert table.grant(IDS[0], later) > token


def test_a_restarted_elector_is_silent_for_as_long_as_a_lease_may_last() -> None:
    """It may have voted for somebody."""
    table = Table()
    token = table.grant(IDS[0], 0.0)
    table.leases[IDS[1]] = Lease(
        IDS[1], ALL, promised=table.leases[IDS[1]].state.promised, now=1.0, rng=Random(2)
    )
    assert table.leases[IDS[1]].state.promised >= token
    table.leases[IDS[2]].next_request_at = -60.0
    table.look(IDS[2], 2.0)
    assert table.look(IDS[1], 2.0).promised_to == b""
    assert "does not vote" in table.leases[IDS[1]].status_reason


@pytest.mark.parametrize("wish", [LeaseOrders(step_down_token=99), LeaseOrders(pinned=IDS[2])])
def test_a_holder_that_is_told_so_gives_back_and_others_let_go_at_once(wish: LeaseOrders) -> None:
    """Nobody waits for its time to be over."""
    table = Table()
    table.grant(IDS[0], 0.0)
    table.wish = wish
    assert table.look(IDS[0], 1.0).phase is Phase.RELEASE
    assert table.leases[IDS[0]].get_held_token(1.0) is None
    assert not table.look(IDS[1], 1.0).accepted


def test_an_elector_that_missed_the_round_votes_for_its_holder() -> None:
    """Snapshots replace each other within milliseconds; a majority is enough for the lease, but not
    when one of it restarts.
    """
    table = Table()
    first, second, third = IDS
    table.leases[first].next_request_at = -60.0
    for who in (first, second, first, second, first):
        table.leases[second].next_request_at = 60.0
        table.look(who, 0.0, hears=(first, second))
    token = table.leases[first].get_held_token(0.0)
    assert token is not None
    assert not table.leases[third].state.accepted
    assert table.look(third, 1.0).holder == first
    votes = {one: table.leases[one].state for one in (first, third)}  # the second one restarts
    assert find_lease_holder(ALL, votes) == (first, token)


def test_a_round_that_was_never_proposed_gets_no_vote() -> None:
    """A holder that failed to renew still holds, in a round that belongs to no lease."""
    first, alive = IDS[0], frozenset(IDS)
    held = Snapshot(phase=Phase.HOLD, round=7, token=7, accepted=7, holder=first)
    assert is_proposed(first, held, alive)
    assert not is_proposed(first, replace(held, round=9), alive)


def test_nobody_votes_late_for_a_dead_holder() -> None:
    """Its last snapshot stays in the ring; a vote for it would delay the next leader."""
    table = Table()
    first, second, third = IDS
    table.leases[first].next_request_at = -60.0
    for who in (first, second, first, second, first):
        table.leases[second].next_request_at = 60.0
        table.look(who, 0.0, hears=(first, second))
    heard = {first: table.leases[first].state}
    table.leases[third].update(
        1.0, heard, table.wish, suitability=0, alive=frozenset({second, third})
    )
    assert not table.leases[third].state.accepted


def test_others_see_the_holder_that_a_majority_has_accepted() -> None:
    """One that only says so is none."""
    table = Table()
    token = table.grant(IDS[0], 0.0)
    heard = {one: lease.state for one, lease in table.leases.items()}
    assert find_lease_holder(ALL, heard) == (IDS[0], token)
    assert find_lease_holder(ALL, {IDS[0]: heard[IDS[0]]}) is None


def test_who_suits_best_asks_first() -> None:
    """The others give it time."""
    table = Table()
    for who, suits in zip(IDS, (1, 9, 3), strict=True):
        table.look(who, 0.0, hears=(), suits=suits)
        table.leases[who].state = Snapshot(electorate=1, suits=suits)
        table.leases[who].next_request_at = 0.0
    assert table.look(IDS[2], 0.1, suits=3).phase is Phase.IDLE
    assert table.look(IDS[1], 0.1, suits=9).phase is Phase.PREPARE


def test_an_electorate_that_is_not_newer_is_not_taken_over() -> None:
    """And one that is voids the round under way."""
    lease = Lease(IDS[0], ALL, promised=0, now=0.0, rng=Random(1), fresh=True)
    lease.update(0.0, {}, LeaseOrders(), suitability=0, alive=frozenset(IDS))
    lease.next_request_at = -60
    lease.update(0.1, {}, LeaseOrders(), suitability=0, alive=frozenset(IDS))
    assert lease.state.phase is Phase.PREPARE
    lease.adopt_electorate(Electorate(1, IDS[:1]), 0.2)
    assert lease.electorate == ALL
    lease.adopt_electorate(Electorate(2, IDS[:2]), 0.2)
    assert (lease.state.electorate, lease.state.phase) == (2, Phase.IDLE)


def test_no_quorum_names_who_is_missing() -> None:
    """And nobody where there is one."""
    assert find_missing_for_quorum(ALL, frozenset(IDS[:1])) == list(IDS[1:])
    assert find_missing_for_quorum(ALL, frozenset(IDS[:2])) == []


def test_a_lease_that_was_given_back_is_asked_for_at_once() -> None:
    """By the member that is pinned, whatever the others' suitability is and however long it meant
    to wait.
    """
    table = Table()
    table.grant(IDS[2], 0.0)
    for other in IDS[:2]:
        table.leases[other].next_request_at = 5.0
    table.wish = LeaseOrders(pinned=IDS[0])
    assert table.look(IDS[2], 1.0).phase is Phase.RELEASE
    assert table.look(IDS[0], 1.1).phase is Phase.PREPARE


def test_a_leader_whose_service_was_stopped_does_not_wait_for_it() -> None:
    """A restart is waited for; a service that somebody has stopped and that is down comes back when
    somebody starts it.
    """
    table = Table()
    table.grant(IDS[0], 0.0)
    first = table.leases[IDS[0]]
    first.update(
        1.0,
        {},
        LeaseOrders(),
        suitability=0,
        alive=frozenset(IDS),
        ineligible_reason="its service is down",
    )
    assert first.get_held_token(1.0) is not None
    first.update(
        1.1,
        {},
        LeaseOrders(),
        suitability=0,
        alive=frozenset(IDS),
        ineligible_reason="its service is stopped",
        release_now=True,
    )
    assert first.state.phase is Phase.RELEASE
