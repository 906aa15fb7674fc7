"""Tests for the timing and fencing tokens of the Paxos-style leader lease.

Three electors (voting hosts) run in one process. Each test advances them one step at a time, and
chooses the clock value and which peers' states they receive.

A candidate goes through the phases PREPARE, PROPOSE and HOLD. The holder is the leader, and the
acceptors are the electors that voted for it. Setting `next_request_at` to -60 makes an elector
request the lease immediately, and 60 keeps it from competing.
"""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.leader_view import find_lease_holder
from supervisor.cluster.lease.core.lease import (
    DEMOTION_FRACTION,
    JITTER_FRACTION,
    LEASE_DRIFT,
    ROUND_TIMEOUT_FRACTION,
    Electorate,
    Lease,
    LeaseOrders,
    Phase,
    Snapshot,
    find_missing_for_quorum,
    is_proposed,
)
from tests.support.ring.lease_table import FULL_ELECTORATE, IDS, ElectorGroup

AFTER_SILENCE = 100.0


def test_lease_expires_on_the_holder_before_any_acceptor() -> None:
    """The margin is twice the allowed clock drift."""
    election = ElectorGroup()
    election.grant(IDS[0], now=10.0)
    assert election.leases[IDS[0]].demotion_deadline == 10.0 + LEASE_S * (1 - LEASE_DRIFT)
    expires_at = 10.0 + LEASE_S * (1 - LEASE_DRIFT - DEMOTION_FRACTION)
    assert election.leases[IDS[0]].get_held_token(now=expires_at - 0.01) is not None
    assert election.leases[IDS[0]].get_held_token(now=expires_at) is None
    assert election.update_elector(
        IDS[1], 10.0 + LEASE_S * (1 + LEASE_DRIFT) - 0.01, reachable=()
    ).accepted
    assert not election.update_elector(
        IDS[1], 10.0 + LEASE_S * (1 + LEASE_DRIFT) + 0.01, reachable=()
    ).accepted


def test_lease_duration_is_measured_from_the_request() -> None:
    """Late responses shorten the lease, and responses after a full duration grant nothing."""
    for response_time, held in ((8.0, True), (LEASE_S, False)):
        election = ElectorGroup()
        first = election.leases[IDS[0]]
        first.next_request_at = -60.0
        election.update_elector(IDS[0], now=0.0)
        for other in IDS[1:]:
            election.leases[other].next_request_at = 60.0
            election.update_elector(other, now=0.0)
        assert election.update_elector(IDS[0], now=0.0).phase is Phase.PROPOSE
        for other in IDS[1:]:
            election.update_elector(other, now=0.0)
        election.update_elector(IDS[0], now=response_time)
        assert (first.get_held_token(now=response_time) is not None) is held
        assert first.get_held_token(now=LEASE_S * (1 - LEASE_DRIFT)) is None


def test_token_is_stable_across_renewals_and_increases_with_a_new_lease() -> None:
    """The token increases even if the same member acquires the lease again."""
    election = ElectorGroup()
    token = election.grant(IDS[0], now=0.0)
    # The holder renews halfway through the lease.
    for _ in range(3):
        for member in IDS:
            election.update_elector(member, now=LEASE_S / 2)
    assert election.leases[IDS[0]].get_held_token(now=LEASE_S * 1.2) == token
    # Much later, the lease has expired on every host.
    later = 5 * LEASE_S
    for member in IDS:
        election.update_elector(member, now=later, reachable=())
    assert election.grant(IDS[0], now=later) > token


def test_restarted_elector_does_not_vote_while_a_lease_may_be_active() -> None:
    """The elector may have voted for another host before it restarted."""
    election = ElectorGroup()
    token = election.grant(IDS[0], now=0.0)
    election.leases[IDS[1]] = Lease(
        IDS[1],
        FULL_ELECTORATE,
        promised=election.leases[IDS[1]].state.promised,
        now=1.0,
        rng=Random(2),
    )
    assert election.leases[IDS[1]].state.promised >= token
    election.leases[IDS[2]].next_request_at = -60.0
    election.update_elector(IDS[2], now=2.0)
    assert election.update_elector(IDS[1], now=2.0).promised_to == b""
    assert "does not vote" in election.leases[IDS[1]].status_reason


@pytest.mark.parametrize("orders", [LeaseOrders(step_down_token=99), LeaseOrders(pinned=IDS[2])])
def test_holder_releases_on_request_and_acceptors_follow_immediately(orders: LeaseOrders) -> None:
    """No host has to wait for the lease to expire.

    The operator either asks holders of tokens up to 99 to step down, or pins another host as
    leader.
    """
    election = ElectorGroup()
    election.grant(IDS[0], now=0.0)
    election.orders = orders
    assert election.update_elector(IDS[0], now=1.0).phase is Phase.RELEASE
    assert election.leases[IDS[0]].get_held_token(now=1.0) is None
    assert not election.update_elector(IDS[1], now=1.0).accepted


def test_an_elector_that_missed_the_round_votes_for_its_holder() -> None:
    """An elector can miss a round, because states change within milliseconds.

    Its late vote preserves the majority when another voter restarts.
    """
    election = ElectorGroup()
    first, second, third = IDS
    election.leases[first].next_request_at = -60.0
    # Prepare, promise, propose, accept and hold, all without the third elector.
    for member in (first, second, first, second, first):
        election.leases[second].next_request_at = 60.0
        election.update_elector(member, now=0.0, reachable=(first, second))
    token = election.leases[first].get_held_token(now=0.0)
    assert token is not None
    assert not election.leases[third].state.accepted
    assert election.update_elector(third, now=1.0).holder == first
    # The second elector is restarting.
    votes = {elector: election.leases[elector].state for elector in (first, third)}
    assert find_lease_holder(FULL_ELECTORATE, votes) == (first, token)


def test_a_round_that_was_never_proposed_gets_no_vote() -> None:
    """After a failed renewal, the holder keeps its lease but advertises an unproposed round."""
    first, alive = IDS[0], frozenset(IDS)
    held = Snapshot(phase=Phase.HOLD, round=7, token=7, accepted=7, holder=first)
    assert is_proposed(first, held, alive)
    assert not is_proposed(first, replace(held, round=9), alive)


def test_dead_holder_gets_no_late_votes() -> None:
    """The holder's last state remains in the ring, and voting for it would delay the next
    leader.
    """
    election = ElectorGroup()
    first, second, third = IDS
    election.leases[first].next_request_at = -60.0
    # Prepare, promise, propose, accept and hold, all without the third elector.
    for member in (first, second, first, second, first):
        election.leases[second].next_request_at = 60.0
        election.update_elector(member, now=0.0, reachable=(first, second))
    snapshots = {first: election.leases[first].state}
    election.leases[third].update(
        1.0, snapshots, election.orders, suitability=0, alive=frozenset({second, third})
    )
    assert not election.leases[third].state.accepted


def test_holder_is_recognized_only_with_a_majority() -> None:
    """A host's own claim to hold the lease is not enough."""
    election = ElectorGroup()
    token = election.grant(IDS[0], now=0.0)
    snapshots = {elector: lease.state for elector, lease in election.leases.items()}
    assert find_lease_holder(FULL_ELECTORATE, snapshots) == (IDS[0], token)
    assert find_lease_holder(FULL_ELECTORATE, {IDS[0]: snapshots[IDS[0]]}) is None


def test_most_suitable_host_requests_the_lease_first() -> None:
    election = ElectorGroup()
    for member, suitability in zip(IDS, (1, 9, 3), strict=True):
        election.update_elector(member, now=0.0, reachable=(), suitability=suitability)
        election.leases[member].state = Snapshot(electorate=1, suits=suitability)
        election.leases[member].next_request_at = 0.0
    assert election.update_elector(IDS[2], now=0.1, suitability=3).phase is Phase.IDLE
    assert election.update_elector(IDS[1], now=0.1, suitability=9).phase is Phase.PREPARE


def test_only_a_newer_electorate_is_adopted() -> None:
    """Adopting an electorate cancels the round in progress."""
    lease = Lease(IDS[0], FULL_ELECTORATE, promised=0, now=0.0, rng=Random(1), fresh=True)
    lease.update(0.0, {}, LeaseOrders(), suitability=0, alive=frozenset(IDS))
    lease.next_request_at = -60
    lease.update(0.1, {}, LeaseOrders(), suitability=0, alive=frozenset(IDS))
    assert lease.state.phase is Phase.PREPARE
    lease.adopt_electorate(Electorate(revision=1, members=IDS[:1]), now=0.2)
    assert lease.electorate == FULL_ELECTORATE
    lease.adopt_electorate(Electorate(revision=2, members=IDS[:2]), now=0.2)
    assert (lease.state.electorate, lease.state.phase) == (2, Phase.IDLE)


def test_missing_electors_are_listed_only_without_a_quorum() -> None:
    assert find_missing_for_quorum(FULL_ELECTORATE, frozenset(IDS[:1])) == list(IDS[1:])
    assert find_missing_for_quorum(FULL_ELECTORATE, frozenset(IDS[:2])) == []


def test_pinned_member_requests_a_released_lease_immediately() -> None:
    """The pinned member ignores its own backoff and the suitability of the others."""
    election = ElectorGroup()
    election.grant(IDS[2], now=0.0)
    for other in IDS[:2]:
        election.leases[other].next_request_at = 5.0
    election.orders = LeaseOrders(pinned=IDS[0])
    assert election.update_elector(IDS[2], now=1.0).phase is Phase.RELEASE
    assert election.update_elector(IDS[0], now=1.1).phase is Phase.PREPARE


def test_leader_releases_immediately_when_its_service_is_stopped() -> None:
    """A restarting service gets a grace period, but a stopped service will not return by itself."""
    election = ElectorGroup()
    election.grant(IDS[0], now=0.0)
    first = election.leases[IDS[0]]
    first.update(
        1.0,
        {},
        LeaseOrders(),
        suitability=0,
        alive=frozenset(IDS),
        ineligible_reason="its service is down",
    )
    assert first.get_held_token(now=1.0) is not None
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


def test_an_expired_lease_is_dropped_by_its_holder_and_its_acceptors() -> None:
    election = ElectorGroup()
    election.grant(IDS[0], now=10.0)
    state = election.update_elector(IDS[0], 10.0 + FULL_ELECTORATE.holder_duration_s)
    assert (state.phase, state.token) == (Phase.IDLE, 0)
    assert election.leases[IDS[0]].status_reason
    assert not election.update_elector(IDS[1], 10.0 + FULL_ELECTORATE.acceptor_duration_s).accepted


@pytest.mark.parametrize("seed", range(3))
def test_an_unanswered_proposal_gives_up_its_token_and_is_retried_soon(seed: int) -> None:
    election = ElectorGroup()
    lease = election.leases[IDS[2]]
    lease.random_source = Random(seed)
    for elector in (IDS[2], IDS[0], IDS[2]):
        election.update_elector(elector, 0.0)
    assert (lease.state.phase, lease.state.token) == (Phase.PROPOSE, 1)

    timeout_s = LEASE_S * ROUND_TIMEOUT_FRACTION
    election.update_elector(IDS[2], timeout_s, reachable=())
    assert (lease.state.phase, lease.state.token) == (Phase.IDLE, 0)
    assert 0.5 <= lease.next_request_at - timeout_s <= 0.5 + LEASE_S * JITTER_FRACTION


def test_a_waiting_elector_names_the_holder() -> None:
    election = ElectorGroup()
    election.grant(IDS[0], now=10.0)
    election.leases[IDS[1]].next_request_at = -60
    assert election.update_elector(IDS[1], 11.0).phase is Phase.IDLE
    assert IDS[0].hex()[:8] in election.leases[IDS[1]].status_reason.split()


@pytest.mark.parametrize(
    ("proposer", "round_number", "accepted"), [(1, 5, 5), (1, 4, 0), (2, 5, 0), (2, 6, 6)]
)
def test_an_acceptor_keeps_its_promise(proposer: int, round_number: int, accepted: int) -> None:
    election = ElectorGroup()
    election.leases[IDS[0]].next_request_at = 60
    election.leases[IDS[0]].state = Snapshot(electorate=1, promised=5, promised_to=IDS[1])
    election.leases[IDS[proposer]].state = Snapshot(
        electorate=1, phase=Phase.PROPOSE, round=round_number, token=round_number
    )
    assert election.update_elector(IDS[0], 1.0).accepted == accepted
