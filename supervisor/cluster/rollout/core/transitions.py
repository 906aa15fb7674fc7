"""Compute a member's new rollout state after each decision.

A rollout moves a group from its base (the last good release and configuration) to a target. The
driver writes the new state to disk before publishing it or acting on it. Each change to the
rollout's shared document is a new revision, which every member acknowledges in its report.

- Acknowledging a revision of the same attempt keeps the member's progress. Any other attempt starts
  from the beginning.
- A member's base comes from the document. The document may not specify one, as in a group's first
  rollout. The member then uses the state that it ran when it first acknowledged a revision, and
  keeps that base until a rollout succeeds.
- A failure in a replaced rollout counts against the current rollout if the current one still
  includes what failed. Otherwise it is only reported, so that the release is quarantined.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.steps import (
    ACTIVE_STEPS,
    LocalState,
    MemberReport,
    RolloutStep,
)
from supervisor.cluster.rollout.core.target import RolloutTarget

STEP_BY_ACTION: Mapping[RolloutAction, RolloutStep] = {
    RolloutAction.PREPARED: RolloutStep.PREPARED,
    RolloutAction.BEGIN: RolloutStep.SWITCHING,
    RolloutAction.DONE: RolloutStep.DONE,
    RolloutAction.FAIL: RolloutStep.FAILING,
    RolloutAction.FAILED: RolloutStep.FAILED,
    RolloutAction.FAIL_AND_STAY: RolloutStep.FAILED,
    RolloutAction.REFUSE: RolloutStep.FAILED,
    RolloutAction.FAIL_AFTERWARDS: RolloutStep.FAILED_AFTERWARDS,
    RolloutAction.STOP: RolloutStep.NOT_STARTED,
    RolloutAction.REVERT: RolloutStep.REVERTING,
    RolloutAction.REVERTED: RolloutStep.REVERTED,
    RolloutAction.WITHDRAW: RolloutStep.WITHDRAWN,
}
FAILURE_ACTIONS = frozenset(
    {
        RolloutAction.FAIL,
        RolloutAction.FAIL_AND_STAY,
        RolloutAction.REFUSE,
        RolloutAction.FAIL_AFTERWARDS,
    }
)
# The actions that keep the original reason for the failure.
REASON_KEEPING_ACTIONS = frozenset({RolloutAction.FAILED, RolloutAction.REVERTED})


def apply_decision(
    decision: RolloutDecision, rollout: Rollout | None, me: MemberInputs
) -> LocalState | None:
    """Return the state to persist after a decision, or None if it is unchanged."""
    state = me.local_state
    if decision.action is RolloutAction.ACKNOWLEDGE:
        assert rollout is not None
        return acknowledge_revision(state, rollout, me)
    if decision.action is RolloutAction.WITHDRAW_AFTER_ABSENCE:
        assert rollout is not None
        return mark_withdrawn(acknowledge_revision(state, rollout, me), decision.reason)
    if decision.action is RolloutAction.REPORT_FAILED_RELEASE:
        failed_release = find_failed_release(state, me.running_state, decision.reason)
        return replace(state, report=replace(state.report, earlier_failure=failed_release))
    step = STEP_BY_ACTION.get(decision.action)
    if step is None:
        return None
    rolls_back = decision.action in (RolloutAction.REVERT, RolloutAction.STOP)
    follows_failure = decision.action in REASON_KEEPING_ACTIONS or (
        state.report.failed and rolls_back
    )
    keeps_reason = follows_failure and state.report.reason
    reason = state.report.reason if keeps_reason else decision.reason
    failed = state.report.failed or decision.action in FAILURE_ACTIONS
    report = replace(
        state.report,
        step=step,
        failed=failed,
        reason=reason,
        running_state=state.classify(me.running_state),
        serving=me.carries_load,
        in_health_check_period=False,
        traffic=me.traffic,
        fails_with_base=step is not RolloutStep.DONE and fails_with_base(state, me),
    )
    if decision.action is RolloutAction.BEGIN:
        report = replace(report, turn_began_at=me.wall_s, never_served=has_never_served(state, me))
    awaits_turn = state.report.step in (RolloutStep.PREPARING, RolloutStep.PREPARED)
    if decision.action is RolloutAction.FAIL and awaits_turn:
        # The member has not had its turn, so the failure is inherited.
        report = replace(
            report,
            is_failure_inherited=True,
            earlier_failure=find_failed_release(state, me.running_state, reason),
        )
    policy = state.policy
    if rollout is not None and decision.action is RolloutAction.BEGIN:
        policy = rollout.policy
    return replace(state, report=report, policy=policy)


def acknowledge_revision(local_state: LocalState, rollout: Rollout, me: MemberInputs) -> LocalState:
    """Return the state after acknowledging a revision."""
    previous = local_state.report
    base = rollout.base.with_defaults(local_state.base).with_defaults(me.running_state)
    initial_report = MemberReport(
        revision_id=rollout.revision_id, rollout_id=rollout.id, attempt=rollout.attempt
    )
    new_state = LocalState(
        report=initial_report,
        target=rollout.target,
        base=base,
        policy=rollout.policy,
        membership_epoch=me.membership_epoch,
    )
    has_same_base = previous.rollout_id in (rollout.id, *rollout.replaced_ids)
    never_served = has_never_served(local_state, me) if has_same_base else not me.has_served
    report = replace(
        new_state.report,
        running_state=new_state.classify(me.running_state),
        serving=me.carries_load,
        never_served=never_served,
    )
    if rollout.is_same_attempt(previous):
        report = _keep_progress(report, previous)
    elif previous.rollout_id in rollout.replaced_ids:
        report = _inherit_failure(report, local_state, rollout)
    # A broken member may be restarting to catch up with the previous rollout.
    report = replace(report, fails_with_base=previous.fails_with_base)
    is_failing = fails_with_base(replace(new_state, report=report), me)
    return replace(new_state, report=replace(report, fails_with_base=is_failing))


def _keep_progress(report: MemberReport, previous: MemberReport) -> MemberReport:
    """Return the report with the progress made under an earlier revision of the same attempt."""
    return replace(
        report,
        step=previous.step,
        failed=previous.failed,
        reason=previous.reason,
        turn_began_at=previous.turn_began_at,
        is_failure_inherited=previous.is_failure_inherited,
        earlier_failure=previous.earlier_failure,
        traffic=previous.traffic,
    )


def _inherit_failure(report: MemberReport, old_state: LocalState, rollout: Rollout) -> MemberReport:
    """Return the report with this member's failure, if any, from the rollout that was replaced."""
    previous = old_state.report
    failed_release = previous.earlier_failure
    if previous.failed:
        failed_release = find_failed_release(old_state, old_state.target, previous.reason)
    report = replace(report, earlier_failure=failed_release)
    if previous.failed and rollout.includes_failed_update(old_state.target, old_state.base):
        report = replace(report, failed=True, is_failure_inherited=True, reason=previous.reason)
    return report


def has_never_served(local_state: LocalState, me: MemberInputs) -> bool:
    """Return whether the service has still never been healthy on this host.

    The report's `never_served` flag is cleared if the service becomes healthy on the base after the
    flag was set, for example while the member waits for its turn.
    """
    runs_base = local_state.report.step not in ACTIVE_STEPS and local_state.base.matches(
        me.running_state
    )
    return local_state.report.never_served and not (runs_base and me.has_served)


def fails_with_base(local_state: LocalState, me: MemberInputs) -> bool:
    """Return whether the service is failing before its turn, or was when its turn began."""
    report = local_state.report
    if report.step in ACTIVE_STEPS:
        return report.fails_with_base
    awaits_turn = report.step in (RolloutStep.PREPARING, RolloutStep.PREPARED)
    if awaits_turn and not local_state.base.matches(me.running_state):
        return False
    return (awaits_turn and me.is_failing) or (report.fails_with_base and not me.serving)


def find_failed_release(
    local_state: LocalState, failed: RolloutTarget, reason: str
) -> tuple[str, str] | None:
    """Return the release to blame for a failure, and the reason.

    If the failed state has no new release, return the previously recorded failure, if any.
    """
    if failed.release in (None, local_state.base.release):
        return local_state.report.earlier_failure
    return str(failed.release), reason


def refresh_report(
    local_state: LocalState, me: MemberInputs, rollout: Rollout | None
) -> LocalState:
    """Update the report with the service's state and waiting reason, keeping its step."""
    report = local_state.report
    obstacle = me.disk_error or me.wait_reason
    reason = report.reason
    if report.step is RolloutStep.PREPARING:
        reason = obstacle
    elif report.step is RolloutStep.PREPARED:
        is_urgent = rollout is not None and rollout.urgent
        turn_blocker = "" if is_urgent else me.turn_blocked_reason
        reason = me.disk_error or turn_blocker
    elif report.step is RolloutStep.SWITCHING:
        if obstacle:
            reason = obstacle
        elif me.serving:
            reason = "health-check period"
    initialized = (
        report.step is RolloutStep.SWITCHING
        and me.started_release is not None
        and me.started_release == local_state.target.release
    )
    in_health_check = (
        report.step is RolloutStep.SWITCHING
        and not obstacle
        and (me.serving or report.in_health_check_period)
    )
    report = replace(
        report,
        never_served=has_never_served(local_state, me),
        fails_with_base=fails_with_base(local_state, me),
        in_health_check_period=in_health_check,
        running_state=local_state.classify(me.running_state),
        serving=me.carries_load,
        reason=reason,
        initialized=initialized,
        traffic=me.traffic,
    )
    return replace(local_state, report=report)


def differs_only_in_reason(before: LocalState, updated: LocalState) -> bool:
    """Return whether a switching member has changed only its reason for waiting."""
    report = replace(
        updated.report,
        reason=before.report.reason,
        in_health_check_period=before.report.in_health_check_period,
    )
    return (
        updated.report.step is RolloutStep.SWITCHING and replace(updated, report=report) == before
    )


def mark_withdrawn(local_state: LocalState, reason: str) -> LocalState:
    """Return the state of a member that withdraws because it was out of the ring."""
    if not local_state.report.rollout_id:  # The member has never taken part in a rollout.
        return local_state
    report = replace(
        local_state.report, step=RolloutStep.WITHDRAWN, reason=reason, in_health_check_period=False
    )
    return replace(local_state, report=report)
