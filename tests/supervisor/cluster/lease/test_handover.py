"""To whom a leader hands over its lease when its host may soon end."""

from supervisor.cluster.lease.core.eligibility import find_successors
from supervisor.cluster.lease.core.lease import LeaseOrders, Phase, Snapshot
from tests.support.ring.lease_table import ALL, IDS, Table

ME, SECOND, THIRD = IDS
ANY = LeaseOrders()
VOTED = Snapshot(accepted=7, holder=ME, holder_token=7)
HEARD = {SECOND: VOTED, THIRD: VOTED}


def found(*, orders=ANY, at_risk=(ME,), heard=HEARD, able=IDS):
    return find_successors(ME, ALL, heard, orders, at_risk=at_risk, eligible=able)


def test_every_other_elector_whose_service_is_ready_can_lead():
    assert found() == [SECOND, THIRD]
    assert found(able=(ME, THIRD)) == [THIRD]


def test_an_elector_that_is_at_risk_or_does_not_vote_yet_is_no_successor():
    assert found(at_risk=(ME, SECOND)) == [THIRD]
    assert found(heard=HEARD | {SECOND: Snapshot()}) == [THIRD]


def test_a_leader_keeps_the_lease_if_all_are_at_risk_or_a_person_said_so():
    assert found(at_risk=IDS) == []
    assert found(orders=LeaseOrders(pinned=ME)) == []
    assert found(orders=LeaseOrders(preferred_successor=ME)) == [SECOND, THIRD]


def test_an_elector_at_risk_asks_last():
    """However well it suits, and although it was promoted once. If no other asks, it leads."""
    table = Table()
    first = table.leases[ME]
    first.next_request_at = 0.0
    heard = {each: table.leases[each].state for each in (SECOND, THIRD)}
    for now, phase in ((0.1, Phase.IDLE), (3.9, Phase.IDLE), (4.1, Phase.PREPARE)):
        first.update(
            now,
            heard,
            LeaseOrders(preferred_successor=ME),
            suitability=9,
            alive=frozenset(IDS),
            at_risk=frozenset({ME}),
        )
        assert first.state.phase is phase
