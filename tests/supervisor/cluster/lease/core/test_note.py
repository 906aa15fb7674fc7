"""The leader's note outlives its author, and the last leader of two electors continues alone."""

from random import Random

import pytest
from msgspec.structs import replace

from supervisor.cluster.lease.core.eligibility import find_successors
from supervisor.cluster.lease.core.leader_view import find_lease_holder
from supervisor.cluster.lease.core.lease import Electorate, Lease, LeaseOrders
from supervisor.cluster.lease.core.note import Note
from tests.support.ring.lease_table import FULL_ELECTORATE, IDS, ElectorGroup

A, B, C = IDS
PAIR = Electorate(1, (A, B))


def get_states(group):
    return {member: lease.state for member, lease in group.leases.items()}


def run(leases, start, seconds):
    """Let these electors, and no others, exchange their states."""
    for step in range(seconds * 2):
        for lease in leases:
            states = {other.me: other.state for other in leases if other is not lease}
            alive = frozenset(other.me for other in leases)
            lease.update(start + step / 2, states, LeaseOrders(), suitability=0, alive=alive)


def start_pair():
    """Return the leader and the other elector at second 10."""
    leases = [Lease(me, PAIR, promised=0, now=0, rng=Random(1), fresh=True) for me in (A, B)]
    run(leases, 0, 10)
    return sorted(leases, key=lambda lease: lease.get_held_token(10) is None)


def test_a_note_is_recorded_by_a_majority_and_read_by_the_next_leader():
    group = ElectorGroup()
    group.grant(A, 0)
    leader = group.leases[A]
    leader.write_note("only A and B", 1, written_at=7)
    assert leader.get_recorded_note(1, get_states(group)) is None
    group.update_elector(B, 1)
    assert leader.get_recorded_note(1, get_states(group)).text == "only A and B"

    survivors = [group.leases[B], group.leases[C]]
    run(survivors, 100, 20)

    notes = [lease.get_recorded_note(120, get_states(group)) for lease in survivors]
    assert [note.text for note in notes if note is not None] == ["only A and B"]


def test_a_recovery_discards_the_text():
    note = Note(5, 2, "old", 7)
    assert note.inherit(9, first_token=5).text == "old"
    assert note.inherit(9, first_token=6).text == ""


def test_only_the_named_members_are_successors():
    group = ElectorGroup()
    group.grant(A, 0)
    group.leases[A].write_note(f"copies=2\nsuccessors={A.hex()} {C.hex()}\n", 1, written_at=7)
    states, orders = get_states(group), LeaseOrders()
    assert find_successors(A, FULL_ELECTORATE, states, orders, at_risk=(), eligible=IDS) == [C]


def test_only_the_last_leader_of_two_continues_alone():
    leader, other = start_pair()
    token = leader.get_held_token(10)
    run([leader], 10, 100)
    run([other], 10, 100)
    assert (leader.get_held_token(110), other.get_held_token(110)) == (token, None)
    assert find_lease_holder(PAIR, {leader.me: leader.state}) == (leader.me, token)


@pytest.mark.parametrize("has_led", [True, False])
def test_only_the_last_leader_of_two_is_elected_alone_after_a_restart(has_led):
    state, me = next((item.state, item.me) for item in start_pair()[not has_led :])
    lease = Lease(me, PAIR, promised=state.promised, now=0, rng=Random(1), tiebreak=state.tiebreak)
    run([lease], 0, 40)
    assert (lease.get_held_token(40) is not None) is has_led


def test_the_tiebreak_moves_with_the_lease():
    former, successor = start_pair()
    former.release("a handover", 10)
    run([former, successor], 10, 10)
    run([former], 20, 60)
    run([successor], 20, 60)
    assert former.get_held_token(80) is None
    assert successor.get_held_token(80) is not None


def test_an_elector_of_an_older_version_prevents_a_tiebreak():
    leader, other = (Lease(me, PAIR, promised=0, now=0, rng=Random(1), fresh=True) for me in (B, A))
    for now in range(10):
        for lease, peer in ((leader, other), (other, leader)):
            states = {peer.me: replace(peer.state, note=None)}
            lease.update(now, states, LeaseOrders(), suitability=0, alive=frozenset((A, B)))
    assert leader.get_held_token(10) is not None
    run([leader], 10, 30)
    assert leader.get_held_token(40) is None
