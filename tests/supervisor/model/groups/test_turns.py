"""Tests for the protocol by which the members of a service group take turns to restart.

A member requests a turn in a numbered round and waits for its peers to acknowledge that round. No
more than `max-unavailable` members may be down at once, however late their reports arrive. Within a
round, members go in ID order, so "h1" is ahead of the local member "h5", and "h9" is behind it.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups import turns
from supervisor.model.groups.census import Census, GroupMember, TurnReport, TurnStep
from supervisor.model.groups.turns import RolloutRole, TurnInputs, TurnState, advance
from supervisor.model.spec.update_policy import Amount, Policy
from tests.support.explanations import assert_mentions
from tests.support.ring.census import make_group_member

ME = "h5"
POLICY = Policy()
WAITING = TurnState(report=TurnReport(round=1, step=TurnStep.WAITING))
HOLDING = TurnState(report=TurnReport(round=1, step=TurnStep.ACTIVE))
DEAD = {"host_health": MemberHealth.DEAD}
UNHEALTHY = {"serving": False, "health": "unhealthy"}


def peer(host, step=TurnStep.IDLE, round_number=1, **fields) -> GroupMember:
    fields = {"state": "ready", "turn": TurnReport(round_number, step), **fields}
    return replace(make_group_member(host, "web"), **fields)


def decide(state, *members, now=0.0, policy=POLICY, **fields) -> TurnState:
    return advance(
        state, TurnInputs(member_id=ME, members=members, policy=policy, now=now, **fields)
    )


@pytest.mark.parametrize(
    ("others", "blocker"),
    [
        pytest.param([], None, id="alone"),
        pytest.param([peer("h1")], None, id="acknowledged"),
        pytest.param([peer("h1", round_number=0)], "h1", id="not acknowledged"),
        pytest.param([peer("h1", TurnStep.WAITING)], "h1", id="ahead"),
        pytest.param([peer("h9", TurnStep.WAITING)], None, id="behind"),
        pytest.param([peer("h1", TurnStep.WAITING, round_number=2)], None, id="in the next round"),
        pytest.param([peer("h1"), peer("h9", TurnStep.ACTIVE)], "h9", id="in its turn"),
        pytest.param([peer("h1"), peer("h9", TurnStep.FAILED)], "h9", id="failed its turn"),
        pytest.param([peer("h1"), peer("h9", awaits_balancer=True)], "h9", id="registering"),
        pytest.param([peer("h1", turn=None)], None, id="older version"),
        pytest.param([peer("h1"), peer("h9", turn=None, state="starting")], "h9", id="starting"),
        pytest.param([peer("h1"), peer("h9", **UNHEALTHY)], None, id="half serve"),
        pytest.param([peer("h9", **UNHEALTHY)], "h9", id="last one serving"),
        pytest.param([peer("h1"), peer("h9", **DEAD)], None, id="dead"),
        pytest.param([peer("h1", **DEAD), peer("h9", **DEAD)], "h1", id="in the minority"),
        pytest.param([peer("h1", host_health=MemberHealth.DEPARTED)], None, id="departed"),
    ],
)
def test_waiting_member_starts_its_turn_or_names_its_blocker(others, blocker) -> None:
    state = decide(WAITING, *others, wants_turn=True)
    assert state.report.step is (TurnStep.WAITING if blocker else TurnStep.ACTIVE)
    # The reason starts with the name of the blocking host.
    assert state.wait_reason.partition(" ")[0] == (blocker or "")


@pytest.mark.parametrize("step", TurnStep)
def test_a_rebooting_member_counts_as_restarting_until_the_deadline(step) -> None:
    rebooting = [peer("h9", step)]
    state, steps = WAITING, []
    for now in (0, POLICY.deadline_s - 1, POLICY.deadline_s + turns.ROLLOUT_GAP_S):
        state = decide(state, rebooting=rebooting, now=now, wants_turn=True)
        steps.append(state.report.step is TurnStep.ACTIVE)
    assert steps == [False, False, True]


@pytest.mark.parametrize(("service_state", "is_awaited"), [("down", True), ("ready", False)])
def test_a_member_that_shut_down_in_its_turn_keeps_it_until_the_deadline(
    service_state, is_awaited
) -> None:
    """A member that was removed from the ring without having stopped gives up its turn at once."""
    other = peer("h9", TurnStep.ACTIVE, state=service_state, host_health=MemberHealth.DEPARTED)
    state = decide(WAITING, other, wants_turn=True)
    assert (state.report.step is TurnStep.WAITING) == is_awaited
    state = decide(state, other, now=POLICY.deadline_s, wants_turn=True)
    assert state.report.step in turns.HELD_STEPS


def test_an_idle_member_starts_the_deadline_when_a_peer_reboots() -> None:
    """`has_news()` tells an idle member to decide again, which it must do only once per reboot."""
    census = Census(rebooting=(peer("h9"),))
    assert turns.has_news(TurnState(), census, "web.default")
    state = decide(TurnState(), rebooting=census.rebooting)
    assert not turns.has_news(state, census, "web.default")


@pytest.mark.parametrize(
    ("lost", "role"),
    [
        (peer("h9", TurnStep.ACTIVE, **DEAD), RolloutRole.NONE),
        (peer("h9", round_number=0, **DEAD), RolloutRole.NONE),
        (peer("h9", **DEAD), RolloutRole.IDLE),
        (peer("h9", awaits_balancer=True), RolloutRole.NONE),
    ],
    ids=["in its turn", "in an unfinished round", "in a rollout", "at its load balancer"],
)
def test_a_lost_member_that_may_be_restarting_gets_the_deadline_to_finish(lost, role) -> None:
    state, steps = WAITING, []
    for now in (0, POLICY.deadline_s - 1, POLICY.deadline_s):
        state = decide(state, peer("h1"), lost, now=now, wants_turn=True, rollout=role)
        steps.append(state.report.step)
    assert steps == [TurnStep.WAITING, TurnStep.WAITING, TurnStep.ACTIVE]


def test_a_member_that_was_lost_while_the_group_was_idle_delays_no_later_round() -> None:
    state, lost = TurnState(report=TurnReport(round=1)), peer("h9", **DEAD)
    # h1 requests turns in rounds 2 and 3. The local member then requests round 4, and needs only
    # h1's acknowledgement.
    for round_number in (2, 3):
        state = decide(state, peer("h1", TurnStep.WAITING, round_number), lost)
    state = decide(state, peer("h1", round_number=3), lost, wants_turn=True)
    state = decide(state, peer("h1", round_number=4), lost, wants_turn=True)
    assert state.report == TurnReport(round=4, step=TurnStep.ACTIVE)


def test_a_supervisor_that_starts_in_a_partition_does_not_assume_that_it_is_alone() -> None:
    assert decide(WAITING, wants_turn=True, is_group_known=False).report.step is TurnStep.WAITING


def test_a_turn_ends_after_an_uninterrupted_health_period() -> None:
    """The period is 10 s. The failure at 9 s resets it, so it runs from 10 s to 20 s."""
    state, steps = HOLDING, []
    for now, is_healthy in [(1, True), (9, False), (10, True), (19, True), (20, True)]:
        state = decide(state, peer("h1"), now=now, is_healthy=is_healthy)
        steps.append(state.report.step)
    assert steps == [TurnStep.ACTIVE] * 4 + [TurnStep.IDLE]


@pytest.mark.parametrize("fields", [{"has_failed": True}, {"now": POLICY.deadline_s}])
def test_a_member_that_does_not_recover_keeps_its_turn(fields) -> None:
    assert decide(HOLDING, peer("h1"), is_healthy=False, **fields).report.step is TurnStep.FAILED


@pytest.mark.parametrize(
    ("other", "must_wait"),
    [
        (peer("h1"), False),
        (peer("h1", TurnStep.ROLLOUT), False),
        (peer("h1", TurnStep.FAILED), False),
        (peer("h1", TurnStep.ACTIVE), True),
        (peer("h1", TurnStep.WAITING), True),
        # This peer has not acknowledged the round, so it may still request a turn in it.
        (peer("h1", round_number=0), True),
    ],
)
def test_a_rollout_waits_only_for_turns_that_will_end(other, must_wait) -> None:
    """DUE means that the rollout has reached the local member. A failed turn may never end."""
    state = decide(TurnState(report=TurnReport(round=1)), other, rollout=RolloutRole.DUE)
    assert (state.report.step, bool(state.wait_reason)) == (TurnStep.ROLLOUT, must_wait)


def test_a_waiting_member_yields_to_a_rollout_until_it_pauses() -> None:
    """The member becomes idle, and asks again once it has seen no rollout for ROLLOUT_GAP_S."""
    state = decide(WAITING, peer("h1", TurnStep.ROLLOUT), wants_turn=True)
    assert state.report == TurnReport(round=1)
    assert decide(state, peer("h1"), now=1, wants_turn=True).report == TurnReport(round=1)
    resumed = decide(state, peer("h1"), now=turns.ROLLOUT_GAP_S, wants_turn=True)
    assert resumed.report == TurnReport(round=2, step=TurnStep.WAITING)


class SimulatedGroup:
    """A simulated group with delayed reports and a rollout that updates one member at a time."""

    def __init__(self, seed: int, size: int, limit: int) -> None:
        self.random = Random(seed)
        self.policy = Policy(max_unavailable=Amount(limit), min_healthy_s=0, deadline_s=1e9)
        self.ids = [f"h{number}" for number in range(size)]
        self.states = dict.fromkeys(self.ids, TurnState())
        self.history = {name: [peer(name, round_number=0)] for name in self.ids}
        # For each member, the index of the latest report that it has received from each peer.
        self.seen = {name: dict.fromkeys(self.ids, 0) for name in self.ids}
        self.requesting: set[str] = set()
        self.down: set[str] = set()
        self.rollout: list[str] = []  # The members that the rollout has yet to update.
        self.is_switching = False
        self.now = 0.0

    def step(self) -> None:
        """Let a random member receive some reports, possibly recover, and decide again."""
        self.now += 0.1
        name = self.random.choice(self.ids)
        for other in self.random.sample(self.ids, 2):
            newest = len(self.history[other]) - 1
            self.seen[name][other] = self.random.randint(self.seen[name][other], newest)
        is_next = self.rollout[:1] == [name]
        if name in self.down and self.random.random() < 0.2:
            self.down.remove(name)
            if is_next and self.is_switching:
                self.rollout.pop(0)
                self.is_switching = is_next = False
        role = RolloutRole.IDLE
        if is_next:
            role = RolloutRole.SWITCHING if self.is_switching else RolloutRole.DUE
        members = [self.history[other][index] for other, index in self.seen[name].items()]
        state = self.states[name] = advance(
            self.states[name],
            TurnInputs(
                member_id=name,
                members=members,
                policy=self.policy,
                now=self.now,
                wants_turn=name in self.requesting,
                is_healthy=name not in self.down,
                rollout=role,
            ),
        )
        begins_switch = role is RolloutRole.DUE and not state.wait_reason
        if begins_switch or (name in self.requesting and state.report.step is TurnStep.ACTIVE):
            self.requesting.discard(name)
            self.down.add(name)
            self.is_switching |= begins_switch
        if state.report != self.history[name][-1].turn:
            self.history[name].append(peer(name, turn=state.report))


@pytest.mark.parametrize("seed", range(12))
def test_late_reports_never_exceed_the_limit_and_every_request_is_served(seed) -> None:
    limit = 1 + seed % 2
    group = SimulatedGroup(seed, size=3 + seed % 3, limit=limit)
    # Requests arrive during the first 600 ticks, and one rollout starts among them.
    for tick in range(5000):
        if tick < 600 and group.random.random() < 0.05:
            group.requesting.add(group.random.choice(group.ids))
        if tick == 50 * seed:
            group.rollout = [*group.ids]
        group.step()
        assert len(group.down) <= limit, tick
        if tick >= 600 and not (group.requesting or group.rollout or group.down):
            return
    pytest.fail(f"still waiting: {group.requesting or group.rollout}")


def test_restarting_a_whole_group_costs_each_member_few_writes() -> None:
    group = SimulatedGroup(seed=1, size=8, limit=1)
    group.requesting.update(group.ids)
    for _ in range(20_000):
        if group.requesting or group.down:
            group.step()
    assert not group.requesting
    # Each history entry is one published report. The bound is below the group's size, so members
    # cannot be writing once for every peer's turn.
    assert max(map(len, group.history.values())) <= 6


def test_a_healthy_member_keeps_a_reserved_turn_beyond_the_deadline() -> None:
    """Another service on the same host may wait longer than the deadline for its own turn."""
    active = TurnState(report=TurnReport(round=1, step=TurnStep.ACTIVE), began_at=0.0)
    inputs = {"now": 2 * POLICY.deadline_s, "wants_turn": True, "is_reserved": True}
    assert decide(active, peer("h1"), **inputs).report.step is TurnStep.ACTIVE
    assert decide(active, peer("h1"), **inputs, is_healthy=False).report.step is TurnStep.FAILED


@pytest.mark.parametrize(
    ("serving_count", "step"), [(1, TurnStep.WAITING), (2, TurnStep.WAITING), (3, TurnStep.ACTIVE)]
)
def test_an_operators_restart_leaves_a_cluster_its_majority(serving_count, step) -> None:
    members = [peer(f"h{number}") for number in range(serving_count)]
    state = decide(
        WAITING,
        *members,
        peer(ME),
        peer("h9", **DEAD),
        wants_turn=True,
        is_cluster=True,
        is_reserved=True,
    )
    assert state.report.step is step


@pytest.mark.parametrize(
    ("other", "is_down"),
    [
        (peer("h2"), False),
        (peer("h2", **DEAD), True),
        (peer("h2", **UNHEALTHY), True),
        (peer("h2", TurnStep.ACTIVE, serving=False), False),
    ],
)
def test_a_restarting_member_does_not_count_as_down(other, is_down) -> None:
    assert turns.are_most_others_down([peer(ME), peer("h1", **DEAD), other], ME) is is_down


def test_an_excluded_member_acknowledges_others_but_leaves_the_queue() -> None:
    state = decide(
        WAITING, peer("h1", TurnStep.WAITING, 3), wants_turn=True, exclusion_reason="no permit"
    )
    assert (state.report, state.wait_reason) == (TurnReport(3, TurnStep.IDLE), "no permit")


def test_a_turn_has_its_own_deadline_and_health_period() -> None:
    earlier = TurnState(report=WAITING.report, healthy_since=1, wait_reason="earlier")
    state = decide(earlier, peer("h1"), now=500, wants_turn=True)
    assert state == TurnState(report=HOLDING.report, began_at=500)
    state = decide(state, peer("h1"), now=600, wants_turn=True, is_reserved=True)
    state = decide(state, peer("h1"), now=599 + POLICY.deadline_s, is_healthy=False)
    assert (state.report, bool(state.wait_reason)) == (HOLDING.report, True)


def test_a_member_without_peers_needs_no_health_period() -> None:
    state = decide(HOLDING)
    assert (state.report, state.wait_reason) == (TurnReport(1, TurnStep.IDLE), "")


@pytest.mark.parametrize(
    ("has_failed", "step"), [(True, TurnStep.ROLLOUT), (False, TurnStep.ACTIVE)]
)
def test_a_rollout_takes_over_only_a_failed_turn(has_failed, step) -> None:
    state = decide(HOLDING, is_healthy=False, has_failed=has_failed, rollout=RolloutRole.DUE)
    assert state.report == TurnReport(1, step)


@pytest.mark.parametrize(
    ("lost", "delay_s"),
    [
        (peer("h9", **DEAD), 0),
        (peer("h1", **UNHEALTHY), 0),
        (peer("h1", **DEAD), turns.FAILOVER_STAGGER_S),
        (peer("h9", TurnStep.ACTIVE, **DEAD), turns.FAILOVER_STAGGER_S),
    ],
)
def test_the_sides_of_a_partition_fail_over_one_after_the_other(lost, delay_s) -> None:
    inputs = {"wants_turn": True, "failover_since": 100, "is_cluster": True, "is_reserved": True}
    assert bool(decide(WAITING, lost, now=101, **inputs).wait_reason) is bool(delay_s)
    assert decide(WAITING, lost, now=100 + delay_s, **inputs).report == HOLDING.report


@pytest.mark.parametrize(
    ("inputs", "blocker"),
    [
        ({}, "h9"),
        ({"is_cluster": False}, ""),
        ({"is_reserved": False}, ""),
        ({"electors": ["h9"]}, "h9"),
        ({"electors": [ME]}, ""),
        ({"electors": [ME], "inactive": [peer("h2", serving=False)]}, "h2"),
    ],
)
def test_which_members_count_toward_a_clusters_majority(inputs, blocker) -> None:
    inputs = {"wants_turn": True, "is_cluster": True, "is_reserved": True} | inputs
    state = decide(WAITING, peer("h1"), peer("h9", **DEAD), **inputs)
    assert state.wait_reason.partition(" ")[0] == blocker


@pytest.mark.parametrize(
    ("idle", "step"), [(["h1"], TurnStep.WAITING), (["h1", "h2"], TurnStep.ACTIVE)]
)
def test_a_percentage_counts_the_member_itself(idle, step) -> None:
    policy = Policy(max_unavailable=Amount(50, percent=True))
    state = decide(
        WAITING, peer("h9", TurnStep.ACTIVE), *map(peer, idle), policy=policy, wants_turn=True
    )
    assert state.report.step is step


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], 0),
        ([peer("h1", round_number=4), peer("h2", round_number=9, **DEAD)], 4),
        ([peer("h1", TurnStep.WAITING, 2), peer("h2", TurnStep.WAITING, 3)], 2),
    ],
)
def test_only_the_earliest_request_is_acknowledged(others, expected) -> None:
    assert decide(TurnState(), *others).report == TurnReport(expected, TurnStep.IDLE)


@pytest.mark.parametrize(
    ("members", "highest", "expected"),
    [
        ([peer("h9", **DEAD)], 1, False),
        ([peer("h9", **DEAD)], 2, True),
        ([peer("h9")], 1, True),
        ([], 1, True),
    ],
)
def test_a_new_round_and_the_end_of_an_outage_are_news(members, highest, expected) -> None:
    state, group = decide(WAITING, peer("h9", **DEAD)), "web.default"
    census = Census(groups={group: tuple(members)}, highest_rounds={group: highest})
    assert turns.has_news(state, census, group) is expected


@pytest.mark.parametrize(
    ("other", "inputs", "fact"),
    [
        (peer("h2", TurnStep.ROLLOUT), {"wants_turn": True}, "h2"),
        (peer("h2", TurnStep.ACTIVE), {"rollout": RolloutRole.DUE}, "h2"),
        (
            peer("h2"),
            {"rollout": RolloutRole.DUE, "rebooting": [peer("h3", TurnStep.ACTIVE)]},
            "h3",
        ),
        (peer("h2"), {"wants_turn": True, "rebooting": [peer("h3", failure="crash")]}, "h3"),
        (peer("h2"), {"rollout": RolloutRole.DUE, "exclusion_reason": "no permit"}, "no permit"),
    ],
)
def test_a_member_of_an_older_version_hides_no_blocker(other, inputs, fact) -> None:
    assert_mentions(decide(WAITING, peer("h1", turn=None), other, **inputs).wait_reason, fact)
