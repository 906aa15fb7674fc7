"""A group of three in the middle of a change, to be put into any situation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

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
MARK = RevisionId(5, b"five")
CHANGE = Rollout(
    group=ServiceGroup("web", "default"),
    id="x",
    revision_id=MARK,
    target=NEW,
    base=OLD,
    roster=tuple(RosterEntry(each, f"h{number}") for number, each in enumerate(IDS, start=1)),
    policy=Policy(min_healthy_s=3.0, deadline_s=20.0),
)
PLACES = {RunningState.BASE: OLD, RunningState.TARGET: NEW, RunningState.OTHER: OTHER}


def report(
    step: RolloutStep,
    *,
    at: RunningState | None = None,
    failed: bool = False,
    mark: RevisionId = MARK,
    serving: bool = True,
    because: str = "",
) -> MemberReport:
    """Of a member that stands there; where its service is follows from the step, unless it is
    said.
    """
    place = at or (
        RunningState.TARGET
        if step in (RolloutStep.DONE, RolloutStep.FAILED_AFTERWARDS, RolloutStep.SWITCHING)
        else RunningState.BASE
    )
    return MemberReport(
        revision_id=mark,
        rollout_id="x",
        attempt=1,
        step=step,
        running_state=place,
        failed=failed,
        serving=serving,
        reason=because,
    )


def me(
    step: RolloutStep,
    *,
    number: int = 0,
    at: RunningState | None = None,
    failed: bool = False,
    mark: RevisionId = MARK,
    **more: Any,
) -> MemberInputs:
    """Member `number` (from 0), serving, with everything in place."""
    said = report(step, at=at, failed=failed, mark=mark)
    mine = LocalState(report=said, target=NEW, base=OLD, policy=CHANGE.policy)
    return MemberInputs(
        id=IDS[number],
        local_state=mine,
        running_state=PLACES[said.running_state],
        **{
            "serving": True,
            "served_s": 1.0,
            "requested_preparation": NEW,
            "is_preparation_done": True,
            **more,
        },
    )


def view(*reports: MemberReport | None, health: dict[int, MemberHealth] | None = None) -> View:
    """What is heard of all three, in the order of their turns; None: nothing."""
    found = {each: said for each, said in zip(IDS, reports, strict=False) if said is not None}
    healths = dict.fromkeys(IDS, MemberHealth.ALIVE) | {
        IDS[number]: each for number, each in (health or {}).items()
    }
    return View(
        reports=found,
        health=healths,
        unreachable_s={each: 99.0 for each, said in healths.items() if said is MemberHealth.DEAD},
    )


PREPARED, DONE = report(RolloutStep.PREPARED), report(RolloutStep.DONE)
ALL_PREPARED = view(PREPARED, PREPARED, PREPARED)


def decided(
    who: MemberInputs, seen: View = ALL_PREPARED, change: Rollout | None = CHANGE, **changes: Any
) -> RolloutDecision:
    return decide(
        replace(change, **changes) if change is not None and changes else change, who, seen
    )
