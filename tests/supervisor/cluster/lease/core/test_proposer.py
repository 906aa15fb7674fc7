"""When one elector requests, renews and gives up the lease, given the votes of the others."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from supervisor.cluster.lease.core.lease import (
    ROUND_JUMP_MAX,
    Electorate,
    Lease,
    LeaseOrders,
    Phase,
    Snapshot,
)
from supervisor.cluster.lease.core.note import Note
from tests.support.explanations import assert_mentions
from tests.support.ring.lease_table import FULL_ELECTORATE, IDS

LOW, ME, HIGH = IDS
IDLE = Snapshot(electorate=1)
PROMISE = replace(IDLE, promised=1, promised_to=ME)
ACCEPTANCE = replace(PROMISE, accepted=1, holder=ME, holder_token=1)
RIVAL_VOTE = replace(IDLE, accepted=1, holder=HIGH, holder_token=1)
RELEASED = replace(IDLE, phase=Phase.RELEASE, token=1)
NO_ORDERS = LeaseOrders()


def start(fresh=True, electorate=FULL_ELECTORATE):
    """Return an elector that starts at the time 100, and whose random delays are average."""
    average = SimpleNamespace(uniform=lambda low, high: (low + high) / 2)
    return Lease(ME, electorate, promised=0, now=100, rng=average, fresh=fresh)


def update(lease, now, votes=(), orders=NO_ORDERS, alive=(LOW, ME), **inputs):
    lease.update(now, dict(votes), orders, alive=frozenset(alive), **{"suitability": 0} | inputs)
    assert_mentions(lease.status_reason)
    return lease.state.phase


def acquire():
    """Return an elector that holds token 1 from the time 100 until 119."""
    lease = start()
    for vote in (IDLE, PROMISE, ACCEPTANCE):
        update(lease, 100, {LOW: vote})
    assert lease.get_held_token(100) == 1
    return lease


@pytest.mark.parametrize(
    ("inputs", "delay_s"),
    [
        ({}, 2),
        ({"suitability": 1}, 0),
        ({"votes": {LOW: replace(IDLE, suits=1)}}, 4),
        ({"at_risk": {HIGH}}, 0),
        ({"at_risk": {ME}, "suitability": 9}, 4),
        ({"orders": LeaseOrders(preferred_successor=ME)}, 0),
        ({"orders": LeaseOrders(preferred_successor=LOW)}, 4),
        ({"orders": LeaseOrders(pinned=ME)}, 0),
        ({"votes": {LOW: replace(IDLE, phase=Phase.PREPARE, round=1)}}, 4),
        ({"votes": {HIGH: RELEASED, LOW: RIVAL_VOTE}}, 0),
        ({"votes": {HIGH: RELEASED, LOW: replace(IDLE, token=2)}}, 2),
        ({"votes": {HIGH: RIVAL_VOTE}, "alive": (LOW, ME)}, 0),
    ],
)
def test_each_better_elector_gets_a_head_start(inputs, delay_s):
    lease, inputs = start(), {"alive": IDS} | inputs
    assert update(lease, 99.9 + delay_s, **inputs) is Phase.IDLE
    assert update(lease, 100 + delay_s, **inputs) is Phase.PREPARE


@pytest.mark.parametrize(
    ("obstacle", "retry_at"),
    [
        ({"orders": LeaseOrders(pinned=LOW)}, 105),
        ({"ineligible_reason": "down"}, 100),
        ({"alive": [ME, b"no elector"]}, 103),
        ({"votes": {LOW: RIVAL_VOTE}, "alive": IDS}, 103),
        ({"votes": {LOW: RIVAL_VOTE}}, 100),
    ],
)
def test_an_obstacle_postpones_the_request(obstacle, retry_at):
    lease = start()
    assert update(lease, 100, **obstacle) is Phase.IDLE
    assert lease.next_request_at == retry_at


def test_only_an_elector_that_has_forgotten_no_lease_takes_part():
    lease = start(fresh=False)
    assert_mentions(lease.status_reason)
    assert [update(lease, now) for now in (120.9, 121)] == [Phase.IDLE, Phase.PREPARE]
    assert update(start(electorate=Electorate(1, (LOW,))), 200) is Phase.IDLE


@pytest.mark.parametrize(
    ("votes", "phase"),
    [
        ([PROMISE], Phase.PROPOSE),
        ([replace(PROMISE, promised=0)], Phase.PREPARE),
        ([replace(PROMISE, promised_to=HIGH)], Phase.PREPARE),
        ([replace(PROMISE, electorate=2)], Phase.PREPARE),
        ([replace(PROMISE, promised=2)], Phase.IDLE),
        ([replace(ACCEPTANCE, holder=HIGH)], Phase.IDLE),
        ([PROMISE, replace(ACCEPTANCE, accepted=2)], Phase.PROPOSE),
        ([PROMISE, replace(ACCEPTANCE, holder=HIGH)], Phase.PROPOSE),
        ([PROMISE, replace(ACCEPTANCE, electorate=2)], Phase.PROPOSE),
    ],
)
def test_only_votes_for_this_round_and_electorate_count(votes, phase):
    lease = start()
    for vote in (IDLE, *votes):
        update(lease, 100, {LOW: vote})
    assert (lease.state.phase, lease.get_held_token(100)) == (phase, None)


@pytest.mark.parametrize("field", ["round", "promised", "accepted", "token"])
@pytest.mark.parametrize("excess", [0, 1])
def test_an_elector_that_is_implausibly_far_ahead_gets_no_promise(field, excess):
    lease, request = start(), replace(IDLE, phase=Phase.PREPARE, round=1)
    update(lease, 100, {HIGH: replace(request, **{field: ROUND_JUMP_MAX + excess})}, alive=IDS)
    assert lease.state.promised_to == (b"" if excess else HIGH)


@pytest.mark.parametrize("field", ["round", "promised"])
def test_an_early_renewal_outbids_all_rounds_and_keeps_its_token(field):
    leader, follower = acquire(), start()
    for lease in (leader, leader, follower):
        lease.renew(101, {LOW: replace(IDLE, **{field: 7})})
    expected = replace(ACCEPTANCE, phase=Phase.PREPARE, round=8, token=1, note=Note(1))
    assert leader.state == expected
    assert follower.state == replace(IDLE, note=Note())
    assert [update(leader, now) for now in (105.9, 106)] == [Phase.PREPARE, Phase.HOLD]


def test_a_lease_outlasts_a_failed_renewal_until_it_expires():
    lease = acquire()
    assert [update(lease, now) for now in (108.4, 108.5)] == [Phase.HOLD, Phase.PREPARE]
    lease.adopt_electorate(Electorate(2, IDS), 110)
    assert_mentions(lease.status_reason)
    assert (lease.state.phase, lease.get_held_token(116.9), lease.next_request_at) == (
        Phase.HOLD,
        1,
        111.5,
    )
    assert [update(lease, now) for now in (117, 117.9, 120)] == [
        Phase.IDLE,
        Phase.IDLE,
        Phase.PREPARE,
    ]


def test_a_leader_that_steps_down_stays_out_for_one_lease_duration():
    lease = acquire()
    assert update(lease, 101, orders=LeaseOrders(step_down_token=1)) is Phase.RELEASE
    assert [update(lease, now) for now in (120.9, 121)] == [Phase.RELEASE, Phase.PREPARE]


def test_the_grace_period_begins_when_the_service_goes_down():
    lease = acquire()
    for now, token in ((101, 1), (110.9, 1), (111, None)):
        update(lease, now, ineligible_reason="down")
        assert lease.get_held_token(now) == token
    assert_mentions(lease.status_reason, "down")


def test_an_old_proposal_does_not_extend_an_accepted_lease():
    lease, votes = start(), {HIGH: replace(IDLE, phase=Phase.PROPOSE, round=5, token=3)}
    promised = replace(IDLE, promised=5, promised_to=HIGH, suits=7, is_empty=True, note=Note(3))
    accepted = replace(promised, accepted=5, holder=HIGH, holder_token=3)
    for now, state in ((100, accepted), (120, accepted), (121, promised)):
        update(lease, now, votes, ineligible_reason="down", suitability=7, is_empty=True)
        assert lease.state == state


def test_another_process_continues_a_paused_lease():
    lease = start(fresh=False)
    lease.resume(acquire().pause())
    assert (update(lease, 110), lease.get_held_token(110)) == (Phase.PREPARE, 1)


def test_orders_against_a_predecessor_do_not_affect_the_leader():
    lease, orders = (
        start(electorate=Electorate(1, (ME,))),
        LeaseOrders(pinned=ME, step_down_token=1),
    )
    for now in range(100, 130):
        update(lease, now, orders=orders)
    assert lease.get_held_token(130) == 2
