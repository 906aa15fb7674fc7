"""Deliberate bugs in the rollout code, one at a time. The simulator must find each."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from supervisor.cluster.rollout.core import decide, proposal, transitions
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode, Rollout, RosterEntry
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.steps import AT_REST_STEPS, LocalState, RolloutStep
from supervisor.gossip.messages import MemberHealth
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.rollouts import seeds, world
from tests.support.sim.rollouts.requests import Requests
from tests.support.sim.rollouts.scenario import FOLDER, play

PATIENCE_S = 200.0  # without a bug, these seeds need 40 s until all rollouts have ended


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """Replaces attribute `name` of `where` by `lies`. One of `seeds` must find it (the first one
    does today, so the test is short), or `story` must end differently, for bugs that random faults
    find too rarely.
    """

    title: str
    where: Any
    name: str
    lies: Any
    # a second rule to disable, where it compensates for the first one
    also: tuple[tuple[Any, str, Any], ...] = ()
    seeds: range = range(120)
    story: str = ""


real_step = RolloutProgress.step
real_forward, real_turned, real_decide = (
    decide._decide_forward,
    decide._decide_rollback,
    decide.decide,
)
real_waits = decide.find_turn_blocker
real_ordered = proposal.build_roster
real_acknowledged, real_finish = transitions.acknowledge_revision, decide._continue_active_step


def others(board: RolloutProgress, me: MemberInputs) -> list[tuple[int, RosterEntry]]:
    return [(place, seat) for place, seat in enumerate(board.rollout.roster) if seat.id != me.id]


def skips_dead_members(self: RolloutProgress, seat: RosterEntry) -> RolloutStep | None:
    dead = self.view.health.get(seat.id) is MemberHealth.DEAD
    return RolloutStep.WITHDRAWN if dead else real_step(self, seat)


def begins_without_the_others(board: RolloutProgress, place: int, me: MemberInputs) -> str:
    """No barrier before the first turn: members that have not acknowledged are ignored."""
    k = board.rollout.policy.max_unavailable.count_for_group(len(board.rollout.roster))
    for before, seat in others(board, me):
        if before <= place - k and board.step(seat) is not None and not board.is_at_rest(seat):
            return "somebody is before it"
    return "" if board.rollout.mode is Mode.FORWARD and not board.exceeds_failure_budget else "no"


def goes_back_at_once(board: RolloutProgress, place: int, me: MemberInputs) -> RolloutDecision:
    """No barrier before a rollback."""
    found = real_turned(board, place, me)
    return (
        RolloutDecision(RolloutAction.REVERT, "back")
        if found.action is RolloutAction.WAIT and "waiting to roll back after" in found.reason
        else found
    )


def looks_only_behind_itself(
    board: RolloutProgress, place: int, me: MemberInputs
) -> RolloutDecision:
    """A rollback does not count the members in front."""
    found = real_turned(board, place, me)
    if found.action is not RolloutAction.WAIT or "waiting to roll back after" not in found.reason:
        return found
    k = board.rollout.policy.max_unavailable.count_for_group(len(board.rollout.roster))
    away = [seat for at, seat in others(board, me) if at > place and not board.is_settled(seat)]
    return RolloutDecision(RolloutAction.REVERT, "back") if len(away) < k else found


def drops_its_step(change: Rollout | None, me: MemberInputs, view: View) -> RolloutDecision:
    """A newer document aborts the current step."""
    report = me.local_state.report
    if (
        change is not None
        and change.open
        and change.position_of(me.id) is not None
        and report.revision_id != change.revision_id
        and not change.is_same_attempt(report)
    ):
        return RolloutDecision(RolloutAction.ACKNOWLEDGE, "a newer document")
    return real_decide(change, me, view)


def reads_health_once(board: RolloutProgress, place: int, me: MemberInputs) -> RolloutDecision:
    """A finished member is not checked again, and a single successful check suffices."""
    return real_forward(
        board,
        place,
        replace(me, failure_reason="") if me.local_state.report.step is RolloutStep.DONE else me,
    )


def one_place_too_early(board: RolloutProgress, place: int, me: MemberInputs) -> str:
    """Off by one: k + 1 places may be active."""
    change = board.rollout
    for _, seat in others(board, me):
        if (step := board.step(seat)) is None or step is RolloutStep.PREPARING:
            return "not prepared"
    k = change.policy.max_unavailable.count_for_group(len(change.roster)) + 1
    for before, seat in others(board, me):
        if before <= place - k and not board.is_at_rest(seat):
            return "somebody is before it"
    return "paused" if change.mode is Mode.PAUSED or board.exceeds_failure_budget else ""


def goes_on_after_failures(self: RolloutProgress) -> bool:
    return self.rollout.mode is Mode.BACK


def forgets_unavailable_members(board: RolloutProgress, me: bytes) -> str:
    return ""


def orders_by_chance(change_id: str, candidates: Any) -> tuple[RosterEntry, ...]:
    return real_ordered(change_id, [replace(each, serving=True) for each in candidates])


def takes_the_superseded_for_good(before: Rollout | None, candidates: Any) -> Any:
    found = list(candidates)
    return (
        before.target
        if before is not None
        else proposal.RolloutTarget(found[0].running_state.release, found[0].running_state.config)
    )


def comes_back_with_a_part(mine: LocalState, because: str) -> LocalState:
    return mine


def carries_steps_over(mine: LocalState, change: Rollout, me: MemberInputs) -> LocalState:
    """Steps of one rollout count for the next one."""
    made = real_acknowledged(mine, change, me)
    return (
        replace(made, report=replace(made.report, step=mine.report.step))
        if mine.report.step in AT_REST_STEPS
        else made
    )


def forgets_failures(mine: LocalState, change: Rollout, me: MemberInputs) -> LocalState:
    return real_acknowledged(mine, dataclasses.replace(change, replaced_ids=()), me)


def starts_the_target(self: Rollout) -> Any:
    return self.target


def keeps_it_later(self: world.Host, new: LocalState, decision: RolloutDecision) -> None:
    """Steps are reported before they are on disk."""
    self.mine_on_disk = self.mine  # type: ignore[attr-defined]
    real_save(self, new, decision)


def has_what_was_kept(self: world.Host) -> None:
    """A crash loses the last step."""
    self.mine = getattr(self, "mine_on_disk", self.mine)
    real_start(self)


real_save: Callable[..., None] = world.Host.save
real_start: Callable[..., None] = world.Host.start


def never_gives_up(change: Rollout | None, me: MemberInputs) -> RolloutDecision:
    return real_finish(change, replace(me, active_s=0.0, failure_reason=""))


# capacity and order compensate for much
ONLY_STEPS = (
    (decide, "describe_capacity_shortage", forgets_unavailable_members),
    (proposal, "build_roster", orders_by_chance),
)


def waits_as_if_it_served(board: RolloutProgress, place: int, me: MemberInputs) -> RolloutDecision:
    """A member without service goes back in its turn, after the others."""
    return real_turned(
        board,
        place,
        replace(me, serving=True)
        if me.local_state.report.step is not RolloutStep.NOT_STARTED
        else me,
    )


def knows_no_way_back(self: Requests) -> None:
    return None


def waits_for_its_turn(change: Rollout, me: MemberInputs) -> None:
    return None


def never(*_: object) -> bool:
    return False


BUGS = [
    Bug(
        title="dead members are skipped",
        where=RolloutProgress,
        name="step",
        lies=skips_dead_members,
        seeds=range(12, 120),
    ),
    Bug(
        title="no barrier before the first turn",
        where=decide,
        name="find_turn_blocker",
        lies=begins_without_the_others,
    ),
    Bug(
        title="no barrier on the way back",
        where=decide,
        name="_decide_rollback",
        lies=goes_back_at_once,
    ),
    Bug(
        title="the way back counts only those behind",
        where=decide,
        name="_decide_rollback",
        lies=looks_only_behind_itself,
        seeds=range(32, 120),
    ),
    Bug(
        title="a step is abandoned for a newer document",
        where=world,
        name="decide",
        lies=drops_its_step,
        also=ONLY_STEPS,
        seeds=range(23, 120),
    ),
    Bug(
        title="health is read once",
        where=decide,
        name="_decide_forward",
        lies=reads_health_once,
        seeds=range(66, 120),
    ),
    Bug(
        title="one place too early",
        where=decide,
        name="find_turn_blocker",
        lies=one_place_too_early,
    ),
    Bug(
        title="failures do not turn it back",
        where=RolloutProgress,
        name="is_rolling_back",
        lies=property(goes_on_after_failures),
        seeds=range(2, 120),
    ),
    Bug(
        title="the base is the superseded target",
        where=proposal,
        name="choose_base",
        lies=takes_the_superseded_for_good,
        seeds=range(2, 120),
    ),
    Bug(
        title="who was out of the ring has a part again",
        where=world,
        name="mark_withdrawn",
        lies=comes_back_with_a_part,
        story="comes_back_in_its_turn.txt",
        seeds=range(0),
    ),
    Bug(
        title="steps are carried into another change",
        where=transitions,
        name="acknowledge_revision",
        lies=carries_steps_over,
    ),
    Bug(
        title="who joins starts the target",
        where=Rollout,
        name="desired",
        lies=property(starts_the_target),
    ),
    Bug(
        title="who comes back takes its old seat",
        where=decide,
        name="_left_ring_since_proposal",
        lies=never,
        story="comes_back_into_a_change.txt",
        seeds=range(0),
    ),
    Bug(
        title="a step is reported before it is durable",
        where=world.Host,
        name="save",
        lies=keeps_it_later,
        also=((world.Host, "start", has_what_was_kept),),
        seeds=range(5, 120),
    ),
    Bug(
        title="a request cancels the way back",
        where=Requests,
        name="going_back",
        lies=knows_no_way_back,
        seeds=range(3, 120),
    ),
    Bug(
        title="who does not serve waits for lost hosts on the way back",
        where=decide,
        name="_decide_rollback",
        lies=waits_as_if_it_served,
        story="config_during_a_way_back.txt",
        seeds=range(0),
    ),
    Bug(
        title="who fails before its turn waits for lost hosts",
        where=decide,
        name="_decide_if_not_serving",
        lies=waits_for_its_turn,
        seeds=range(67, 240, 4),
    ),
    Bug(
        title="failures of a replaced change are forgotten",
        where=transitions,
        name="acknowledge_revision",
        lies=forgets_failures,
        story="config_in_the_second_of_a_failure.txt",
        seeds=range(0),
    ),
    Bug(
        title="no deadline",
        where=decide,
        name="_continue_active_step",
        lies=never_gives_up,
        seeds=range(2, 120),
    ),
]


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    lies = [(bug.where, bug.name, bug.lies), *bug.also]
    before = [where.__dict__[name] for where, name, _ in lies]
    for where, name, value in lies:
        setattr(where, name, value)
    try:
        yield
    finally:
        for (where, name, _), value in zip(lies, before, strict=True):
            setattr(where, name, value)


def goes_another_way(story: str) -> bool:
    try:
        return play(story) != story
    except Broken:
        return True


def found(bug: Bug) -> int | None:
    """The first seed that finds the bug."""
    with planted(bug):
        if bug.story and goes_another_way((FOLDER / bug.story).read_text()):
            return 0
        for seed in bug.seeds:
            try:
                seeds.run_seed(seed, end_s=PATIENCE_S)
            except seeds.Failed:
                return seed
    return None
