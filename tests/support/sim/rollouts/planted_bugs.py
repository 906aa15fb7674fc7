"""Deliberate bugs (mutations) in the rollout code, which the rollout simulator must detect.

Most functions here are faulty replacements for production functions, and `BUGS` says where each is
patched in. A rollout updates the members in the order of its roster, at most `k` at a time.
"""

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
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.rollouts import seeds, world
from tests.support.sim.rollouts.requests import Requests
from tests.support.sim.rollouts.scenario import SCENARIO_DIR, run_scenario

TIMEOUT_S = 200.0  # Without a bug, these seeds finish all rollouts in 40 s.


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A replacement for the attribute `name` of `target`.

    One of `seeds` must detect the bug. The range starts at a seed that currently does, to keep the
    test short. If random faults rarely trigger the bug, it must change the trace of a scenario file
    instead.
    """

    title: str
    target: Any
    name: str
    replacement: Any
    # Further patches, which disable the safeguards that would mask the bug.
    extra_patches: tuple[tuple[Any, str, Any], ...] = ()
    seeds: range = range(120)
    scenario: str = ""


real_step = RolloutProgress.step
real_forward, real_rollback, real_decide = (
    decide._decide_forward,
    decide._decide_rollback,
    decide.decide,
)
real_build_roster = proposal.build_roster
real_acknowledged, real_finish = transitions.acknowledge_revision, decide._continue_active_step


def list_other_members(
    progress: RolloutProgress, me: MemberInputs
) -> list[tuple[int, RosterEntry]]:
    return [
        (position, entry)
        for position, entry in enumerate(progress.rollout.roster)
        if entry.id != me.id
    ]


def skip_dead_members(self: RolloutProgress, entry: RosterEntry) -> RolloutStep | None:
    dead = self.view.health.get(entry.id) is MemberHealth.DEAD
    return RolloutStep.WITHDRAWN if dead else real_step(self, entry)


def start_without_barrier(progress: RolloutProgress, position: int, me: MemberInputs) -> str:
    """Start updating without waiting for all members to acknowledge the rollout."""
    k = progress.rollout.policy.max_unavailable.count_for_group(len(progress.rollout.roster))
    for other_position, entry in list_other_members(progress, me):
        if (
            other_position <= position - k
            and progress.step(entry) is not None
            and not progress.is_at_rest(entry)
        ):
            return "waiting for an earlier member"
    return (
        ""
        if progress.rollout.mode is Mode.FORWARD and not progress.exceeds_failure_budget
        else "no"
    )


def roll_back_without_barrier(
    progress: RolloutProgress, position: int, me: MemberInputs
) -> RolloutDecision:
    """Roll back without waiting for the other members."""
    decision = real_rollback(progress, position, me)
    return (
        RolloutDecision(RolloutAction.REVERT, "back")
        if decision.action is RolloutAction.WAIT and "waiting to roll back after" in decision.reason
        else decision
    )


def ignore_earlier_members(
    progress: RolloutProgress, position: int, me: MemberInputs
) -> RolloutDecision:
    """Roll back without counting the unavailable members earlier in the roster."""
    decision = real_rollback(progress, position, me)
    if (
        decision.action is not RolloutAction.WAIT
        or "waiting to roll back after" not in decision.reason
    ):
        return decision
    k = progress.rollout.policy.max_unavailable.count_for_group(len(progress.rollout.roster))
    unsettled = [
        entry
        for index, entry in list_other_members(progress, me)
        if index > position and not progress.is_settled(entry)
    ]
    return RolloutDecision(RolloutAction.REVERT, "back") if len(unsettled) < k else decision


def abandon_step(rollout: Rollout | None, me: MemberInputs, view: View) -> RolloutDecision:
    """Abandon the current step when a newer rollout document arrives."""
    report = me.local_state.report
    if (
        rollout is not None
        and rollout.open
        and rollout.position_of(me.id) is not None
        and report.revision_id != rollout.revision_id
        and not rollout.is_same_attempt(report)
    ):
        return RolloutDecision(RolloutAction.ACKNOWLEDGE, "a newer document")
    return real_decide(rollout, me, view)


def check_health_once(
    progress: RolloutProgress, position: int, me: MemberInputs
) -> RolloutDecision:
    """Ignore failures of a member that has finished its update."""
    return real_forward(
        progress,
        position,
        replace(me, failure_reason="") if me.local_state.report.step is RolloutStep.DONE else me,
    )


def exceed_batch_size(progress: RolloutProgress, position: int, me: MemberInputs) -> str:
    """Let k + 1 members update at the same time."""
    rollout = progress.rollout
    for _, entry in list_other_members(progress, me):
        if (step := progress.step(entry)) is None or step is RolloutStep.PREPARING:
            return "not prepared"
    k = rollout.policy.max_unavailable.count_for_group(len(rollout.roster)) + 1
    for other_position, entry in list_other_members(progress, me):
        if other_position <= position - k and not progress.is_at_rest(entry):
            return "waiting for an earlier member"
    return "paused" if rollout.mode is Mode.PAUSED or progress.exceeds_failure_budget else ""


def ignore_failures(self: RolloutProgress) -> bool:
    return self.rollout.mode is Mode.BACK


def ignore_unavailable_members(progress: RolloutProgress, me: bytes) -> str:
    return ""


def order_ignoring_health(change_id: str, candidates: Any) -> tuple[RosterEntry, ...]:
    return real_build_roster(
        change_id, [replace(candidate, serving=True) for candidate in candidates]
    )


def use_superseded_target_as_base(before: Rollout | None, candidates: Any) -> Any:
    members = list(candidates)
    return (
        before.target
        if before is not None
        else proposal.RolloutTarget(
            members[0].running_state.release, members[0].running_state.config
        )
    )


def skip_withdrawal(state: LocalState, reason: str) -> LocalState:
    return state


def carry_step_over(state: LocalState, rollout: Rollout, me: MemberInputs) -> LocalState:
    """Count a step of the previous rollout toward the next one."""
    new_state = real_acknowledged(state, rollout, me)
    return (
        replace(new_state, report=replace(new_state.report, step=state.report.step))
        if state.report.step in AT_REST_STEPS
        else new_state
    )


def forget_failures(state: LocalState, rollout: Rollout, me: MemberInputs) -> LocalState:
    return real_acknowledged(state, dataclasses.replace(rollout, replaced_ids=()), me)


def use_unproven_target(self: Rollout) -> Any:
    return self.target


def save_late(self: world.Host, new: LocalState, decision: RolloutDecision) -> None:
    """Report a step before it is written to disk."""
    self.state_on_disk = self.local_state  # type: ignore[attr-defined]
    real_save(self, new, decision)


def start_from_stale_disk(self: world.Host) -> None:
    """Restart without the last step, which never reached the disk."""
    self.local_state = getattr(self, "state_on_disk", self.local_state)
    real_start(self)


real_save: Callable[..., None] = world.Host.save
real_start: Callable[..., None] = world.Host.start


def ignore_deadline(rollout: Rollout | None, me: MemberInputs) -> RolloutDecision:
    return real_finish(rollout, replace(me, active_s=0.0, failure_reason=""))


# The capacity check and the roster order mask many bugs, so these patches disable them.
DISABLE_SAFEGUARDS = (
    (decide, "describe_capacity_shortage", ignore_unavailable_members),
    (proposal, "build_roster", order_ignoring_health),
)


def wait_despite_outage(
    progress: RolloutProgress, position: int, me: MemberInputs
) -> RolloutDecision:
    """Make a member that is down wait for its turn to roll back."""
    return real_rollback(
        progress,
        position,
        replace(me, serving=True)
        if me.local_state.report.step is not RolloutStep.NOT_STARTED
        else me,
    )


def ignore_rollback(self: Requests) -> None:
    return None


def skip_early_recovery(rollout: Rollout, me: MemberInputs) -> None:
    return None


def return_false(*_: object) -> bool:
    return False


BUGS = [
    Bug(
        title="dead members are skipped",
        target=RolloutProgress,
        name="step",
        replacement=skip_dead_members,
        seeds=range(12, 120),
    ),
    Bug(
        title="no barrier before the first turn",
        target=decide,
        name="find_turn_blocker",
        replacement=start_without_barrier,
    ),
    Bug(
        title="no barrier before a rollback",
        target=decide,
        name="_decide_rollback",
        replacement=roll_back_without_barrier,
    ),
    Bug(
        title="a rollback counts only later members",
        target=decide,
        name="_decide_rollback",
        replacement=ignore_earlier_members,
        seeds=range(32, 120),
    ),
    Bug(
        title="a step is abandoned for a newer document",
        target=world,
        name="decide",
        replacement=abandon_step,
        extra_patches=DISABLE_SAFEGUARDS,
        seeds=range(23, 120),
    ),
    Bug(
        title="health is read once",
        target=decide,
        name="_decide_forward",
        replacement=check_health_once,
        seeds=range(66, 120),
    ),
    Bug(
        title="a batch has one member too many",
        target=decide,
        name="find_turn_blocker",
        replacement=exceed_batch_size,
    ),
    Bug(
        title="failures do not trigger a rollback",
        target=RolloutProgress,
        name="is_rolling_back",
        replacement=property(ignore_failures),
        seeds=range(2, 120),
    ),
    Bug(
        title="the base is the superseded target",
        target=proposal,
        name="choose_base",
        replacement=use_superseded_target_as_base,
        seeds=range(2, 120),
    ),
    Bug(
        title="a rejoining member does not withdraw from the rollout",
        target=world,
        name="mark_withdrawn",
        replacement=skip_withdrawal,
        scenario="comes_back_in_its_turn.txt",
        seeds=range(0),
    ),
    Bug(
        title="steps are carried into another change",
        target=transitions,
        name="acknowledge_revision",
        replacement=carry_step_over,
    ),
    Bug(
        title="a new member starts the unproven target",
        target=Rollout,
        name="desired",
        replacement=property(use_unproven_target),
    ),
    Bug(
        title="a rejoining member keeps its roster position",
        target=decide,
        name="_left_ring_since_proposal",
        replacement=return_false,
        scenario="comes_back_into_a_change.txt",
        seeds=range(0),
    ),
    Bug(
        title="a step is reported before it is durable",
        target=world.Host,
        name="save",
        replacement=save_late,
        extra_patches=((world.Host, "start", start_from_stale_disk),),
        seeds=range(5, 120),
    ),
    Bug(
        title="a request cancels a rollback",
        target=Requests,
        name="get_active_rollback",
        replacement=ignore_rollback,
        seeds=range(3, 120),
    ),
    Bug(
        title="a member that is down waits for lost hosts before rolling back",
        target=decide,
        name="_decide_rollback",
        replacement=wait_despite_outage,
        scenario="config_during_a_way_back.txt",
        seeds=range(0),
    ),
    Bug(
        title="a member that fails before its turn waits for lost hosts",
        target=decide,
        name="_decide_if_not_serving",
        replacement=skip_early_recovery,
        seeds=range(67, 240, 4),
    ),
    Bug(
        title="failures of a replaced change are forgotten",
        target=transitions,
        name="acknowledge_revision",
        replacement=forget_failures,
        scenario="config_in_the_second_of_a_failure.txt",
        seeds=range(0),
    ),
    Bug(
        title="no deadline",
        target=decide,
        name="_continue_active_step",
        replacement=ignore_deadline,
        seeds=range(2, 120),
    ),
]


@contextmanager
def plant_bug(bug: Bug) -> Iterator[None]:
    patches = [(bug.target, bug.name, bug.replacement), *bug.extra_patches]
    originals = [target.__dict__[name] for target, name, _ in patches]
    for target, name, value in patches:
        setattr(target, name, value)
    try:
        yield
    finally:
        for (target, name, _), value in zip(patches, originals, strict=True):
            setattr(target, name, value)


def does_scenario_fail(scenario: str) -> bool:
    try:
        return run_scenario(scenario) != scenario
    except InvariantError:
        return True


def detect_bug(bug: Bug) -> int | None:
    """Return the first seed that detects the bug, 0 if its scenario does, or None."""
    with plant_bug(bug):
        if bug.scenario and does_scenario_fail((SCENARIO_DIR / bug.scenario).read_text()):
            return 0
        for seed in bug.seeds:
            try:
                seeds.run_seed(seed, end_s=TIMEOUT_S)
            except seeds.SeedError:
                return seed
    return None
