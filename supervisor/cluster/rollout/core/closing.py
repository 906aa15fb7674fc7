"""Build the rollout revisions that one member writes on behalf of its group.

A rollout is a replicated document that moves the members in its roster from the base (the last good
state) to the target. `decide` requests a new revision of that document to close, pause, reorder or
hand over the rollout, to skip a member, or to record an alarm.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from hart.ident import Ident
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import (
    ROLLBACK_MODES,
    Mode,
    QuarantinedRelease,
    Result,
    Rollout,
    RolloutOutcome,
)
from supervisor.cluster.rollout.core.handover import hand_over
from supervisor.cluster.rollout.core.progress import NO_MEMBER, RolloutProgress, View
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.steps import LocalState, RolloutStep
from supervisor.gossip.messages import MemberId


def build_revision(
    rollout: Rollout,
    decision: RolloutDecision,
    member_id: MemberId,
    local_state: LocalState,
    view: View,
    *,
    wall_s: float,
) -> Rollout:
    """Return the revision that results from a decision, based on the view of `member_id`."""
    progress = RolloutProgress(rollout, member_id, local_state, view)
    match decision.action:
        case RolloutAction.CLOSE:
            return _build_final_revision(rollout, decision, progress, wall_s)
        case RolloutAction.PAUSE:
            return rollout.with_command(decision.reason, mode=Mode.PAUSED)
        case RolloutAction.ALARM:
            return replace(rollout, alarm_reason=decision.reason)
        case RolloutAction.SKIP if decision.member is not None:
            for member, reason in ((decision.member, decision.reason), *decision.also_skipped):
                rollout = rollout.with_member_skipped(member, reason, absent=True)
            return rollout
        case RolloutAction.REORDER if decision.member is not None:
            if decision.position is not None:
                return rollout.with_member_at(decision.member, decision.position)
            at_rest = [entry.id for entry in rollout.roster if progress.is_at_rest(entry)]
            return rollout.with_member_first(decision.member, at_rest, decision.reason)
        case _:
            raise ValueError(f"{decision.action} writes nothing")


def build_handover_revision(
    progress: RolloutProgress,
    decision: RolloutDecision,
    candidates: Collection[RolloutCandidate],
    *,
    wall_s: float,
) -> Rollout | None:
    """Return the revision that results from a handover, or None to keep waiting for a member."""
    revision = hand_over(
        progress.rollout, candidates, has_no_healthy_base=progress.has_no_healthy_base
    )
    if revision is None and decision.result is not Result.OPEN:
        return _build_final_revision(progress.rollout, decision, progress, wall_s)
    return revision


def _build_final_revision(
    rollout: Rollout, decision: RolloutDecision, progress: RolloutProgress, wall_s: float
) -> Rollout:
    """Return the revision that records the result, the members' outcomes and the quarantine."""
    updated = replace(rollout, quarantine=extend_quarantine(rollout, progress, wall_s))
    if decision.result in (Result.DONE, Result.FAILED) and progress.has_no_healthy_base:
        # A failed rollout has nothing to return to. Storing its target as the base makes the target
        # the group's desired state.
        base = (
            rollout.target.with_defaults(rollout.base)
            if decision.result is Result.FAILED
            else rollout.base
        )
        updated = replace(updated, base=base, base_never_served=True)
    failed_release = None
    # The target is not to blame for failures that came from a rollout that this one replaced.
    if not progress.are_failures_inherited:
        failed_release = build_quarantine_entry(rollout, decision, wall_s)
    final_revision = updated.with_result(
        decision.result, collect_outcomes(progress), bad=failed_release
    )
    return replace(final_revision, ended_at=wall_s)


def build_quarantine_entry(
    rollout: Rollout, decision: RolloutDecision, wall_s: float
) -> QuarantinedRelease | None:
    """Return a quarantine entry for the target of a failed or cancelled rollout, or None.

    A quarantined release is not rolled out automatically again.
    """
    release = rollout.target.release
    is_rolled_back = decision.result is Result.ROLLED_BACK or rollout.mode in ROLLBACK_MODES
    if not is_rolled_back or release is None or release == rollout.base.release:
        return None
    return QuarantinedRelease(
        release, decision.reason, wall_s, by_command=rollout.mode in ROLLBACK_MODES
    )


def extend_quarantine(
    rollout: Rollout, progress: RolloutProgress, wall_s: float
) -> tuple[QuarantinedRelease, ...]:
    """Return the quarantine plus the releases that failed in superseded rollouts."""
    entries = {entry.release: entry for entry in rollout.quarantine}
    for report in progress.reports.values():
        if report.earlier_failure is not None:
            failed_ident, reason = report.earlier_failure
            release = Ident.parse_full(failed_ident)
            entries.setdefault(release, QuarantinedRelease(release, reason, wall_s))
    return tuple(entries.values())


def predict_rollback_result(rollout: Rollout, view: View, *, wall_s: float) -> Rollout:
    """Return the final revision that a rollout will have when its rollback completes."""
    empty_state = LocalState()
    reason = RolloutProgress(rollout, NO_MEMBER, empty_state, view).describe_rollback_cause()
    return build_revision(
        rollout,
        RolloutDecision(RolloutAction.CLOSE, reason, result=Result.ROLLED_BACK),
        NO_MEMBER,
        empty_state,
        view,
        wall_s=wall_s,
    )


def collect_outcomes(progress: RolloutProgress) -> tuple[RolloutOutcome, ...]:
    """Return each member's outcome, for the rollout's final revision."""
    outcomes = []
    for entry in progress.rollout.roster:
        report = progress.reports.get(entry.id)
        reason = report.reason if report is not None else "the host has left the ring"
        step = progress.step(entry) or RolloutStep.WITHDRAWN
        outcomes.append(RolloutOutcome(entry.id, entry.name, str(step), reason))
    return tuple(outcomes)
