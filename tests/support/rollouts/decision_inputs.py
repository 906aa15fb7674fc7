"""Builders for the inputs of `decide`, the function that chooses a member's next rollout action.

The sample rollout moves three members, h1 to h3, from the base state `OLD` to the target `NEW`.

`local_member` builds the member that decides: `number` is H1 (the default), H2 or H3, and `at` is
the state that it runs. `view` takes the reports of h1, h2 and h3, where None is a missing report. A
dead member has been unreachable for 99 s. Keywords of `decide_for` override the fields of the
sample rollout, which is at revision 5. A turn succeeds after 3 s of serving (`served_s`) and fails
if it has lasted 20 s (`active_s`).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from msgspec import structs

from hart.ident import Ident
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutDecision
from supervisor.cluster.rollout.core.document import Rollout, RosterEntry
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import Policy

OLD, NEW = (
    RolloutTarget(Ident("t", "web", "1.0", f"2026010100000{number}"), 0) for number in (1, 2)
)
OTHER = RolloutTarget(Ident("t", "web", "1.0", "20260101000009"), 0)
IDS = [bytes([number]) * 16 for number in (1, 2, 3)]
# These are the roster indexes of the hosts h1, h2 and h3.
H1, H2, H3 = range(3)
REVISION_ID = RevisionId(5, b"five")
ROLLOUT = Rollout(
    group=ServiceGroup("web", "default"),
    id="x",
    revision_id=REVISION_ID,
    target=NEW,
    base=OLD,
    roster=tuple(
        RosterEntry(member_id, f"h{number}") for number, member_id in enumerate(IDS, start=1)
    ),
    policy=Policy(min_healthy_s=3.0, deadline_s=20.0),
)
TARGETS_BY_STATE = {RunningState.BASE: OLD, RunningState.TARGET: NEW, RunningState.OTHER: OTHER}


def report(
    step: RolloutStep,
    *,
    at: RunningState | None = None,
    failed: bool = False,
    revision_id: RevisionId = REVISION_ID,
    serving: bool = True,
    reason: str = "",
) -> MemberReport:
    """Return the report of a member at `step`.

    Its running state `at` defaults to match the step.
    """
    running_state = at or (
        RunningState.TARGET
        if step in (RolloutStep.DONE, RolloutStep.FAILED_AFTERWARDS, RolloutStep.SWITCHING)
        else RunningState.BASE
    )
    return MemberReport(
        revision_id=revision_id,
        rollout_id="x",
        attempt=1,
        step=step,
        running_state=running_state,
        failed=failed,
        serving=serving,
        reason=reason,
    )


def local_member(
    step: RolloutStep,
    *,
    number: int = 0,
    at: RunningState | None = None,
    failed: bool = False,
    revision_id: RevisionId = REVISION_ID,
    **overrides: Any,
) -> MemberInputs:
    """Return the inputs of the member at index `number`, which is serving and prepared by
    default.
    """
    own_report = report(step, at=at, failed=failed, revision_id=revision_id)
    local_state = LocalState(report=own_report, target=NEW, base=OLD, policy=ROLLOUT.policy)
    return MemberInputs(
        id=IDS[number],
        local_state=local_state,
        running_state=TARGETS_BY_STATE[own_report.running_state],
        **{
            "serving": True,
            "served_s": 1.0,
            "requested_preparation": NEW,
            "is_preparation_done": True,
            **overrides,
        },
    )


def with_report(member: MemberInputs, **changes: Any) -> MemberInputs:
    """Return the member with changes to its own report."""
    state = member.local_state
    changed = structs.replace(state, report=structs.replace(state.report, **changes))
    return structs.replace(member, local_state=changed)


def with_policy(**changes: Any) -> Rollout:
    """Return the sample rollout with changes to its policy."""
    return replace(ROLLOUT, policy=replace(ROLLOUT.policy, **changes))


def view(*reports: MemberReport | None, health: dict[int, MemberHealth] | None = None) -> View:
    """Return a view of the group from its members' reports, in roster order.

    None stands for a missing report. `health` overrides members' health by index.
    """
    reports_by_id = {
        member_id: member_report
        for member_id, member_report in zip(IDS, reports, strict=False)
        if member_report is not None
    }
    healths = dict.fromkeys(IDS, MemberHealth.ALIVE) | {
        IDS[number]: state for number, state in (health or {}).items()
    }
    return View(
        reports=reports_by_id,
        health=healths,
        unreachable_s={
            member_id: 99.0 for member_id, state in healths.items() if state is MemberHealth.DEAD
        },
    )


PREPARED, DONE = report(RolloutStep.PREPARED), report(RolloutStep.DONE)
ALL_PREPARED = view(PREPARED, PREPARED, PREPARED)


def decide_for(
    member: MemberInputs,
    group_view: View = ALL_PREPARED,
    rollout: Rollout | None = ROLLOUT,
    **overrides: Any,
) -> RolloutDecision:
    """Return the member's decision, after applying `overrides` to the rollout's fields."""
    decision = decide(
        replace(rollout, **overrides) if rollout is not None and overrides else rollout,
        member,
        group_view,
    )
    assert "None" not in decision.reason, "users see the reason"
    return decision
