"""Tests for choosing a successor when the leader's host is at risk of termination.

Successors are chosen among the electors, the hosts that vote in the leader election.
"""

from supervisor.cluster.lease.core.eligibility import find_successors
from supervisor.cluster.lease.core.lease import LeaseOrders, Phase, Snapshot
from tests.support.ring.lease_table import FULL_ELECTORATE, IDS, ElectorGroup

ME, SECOND, THIRD = IDS
# Orders are an operator's instructions, such as pinning the leader.
NO_ORDERS = LeaseOrders()
VOTED = Snapshot(accepted=7, holder=ME, holder_token=7)
SNAPSHOTS = {SECOND: VOTED, THIRD: VOTED}


def list_successors(*, orders=NO_ORDERS, at_risk=(ME,), snapshots=SNAPSHOTS, eligible=IDS):
    return find_successors(
        ME, FULL_ELECTORATE, snapshots, orders, at_risk=at_risk, eligible=eligible
    )


def test_every_other_elector_whose_service_is_ready_can_lead():
    assert list_successors() == [SECOND, THIRD]
    assert list_successors(eligible=(ME, THIRD)) == [THIRD]


def test_an_elector_that_is_at_risk_or_does_not_vote_yet_is_no_successor():
    assert list_successors(at_risk=(ME, SECOND)) == [THIRD]
    assert list_successors(snapshots=SNAPSHOTS | {SECOND: Snapshot()}) == [THIRD]


def test_leader_keeps_the_lease_if_all_hosts_are_at_risk_or_it_is_pinned():
    assert list_successors(at_risk=IDS) == []
    assert list_successors(orders=LeaseOrders(pinned=ME)) == []
    assert list_successors(orders=LeaseOrders(preferred_successor=ME)) == [SECOND, THIRD]


def test_elector_at_risk_requests_the_lease_last():
    """Risk outweighs suitability and an earlier promotion, but the host leads if no other does."""
    election = ElectorGroup()
    lease = election.leases[ME]
    lease.next_request_at = 0.0
    snapshots = {member: election.leases[member].state for member in (SECOND, THIRD)}
    # Ranked third, the host waits 2 s for each of the two others before it makes its request.
    for now, phase in ((0.1, Phase.IDLE), (3.9, Phase.IDLE), (4.1, Phase.PREPARE)):
        lease.update(
            now,
            snapshots,
            LeaseOrders(preferred_successor=ME),
            suitability=9,
            alive=frozenset(IDS),
            at_risk=frozenset({ME}),
        )
        assert lease.state.phase is phase
