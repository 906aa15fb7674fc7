"""Decide one member's next action in its group's rollout.

A rollout moves the members in its roster from the base (the last good state) to the target. A
member's update is called its turn. A member is active while it switches in either direction, at
rest when it has finished or given up its turn, and settled when it has nothing left to roll back.
A member has stopped when it has reported that it knows of a rollback and will not move forward.

There is no coordinator and no lock. All members read the same rollout document and each other's
reports (see steps.py). Each write of the document, such as a pause or a skip, is a new revision. A
report may be stale, but never shows a step that its member has not reached. Each member begins its
own turn when the rules below allow it. Together, the rules ensure that the rollout makes at most k
members unavailable, where k is the `max-unavailable` option.

Moving forward:

- A turn begins only after all other members have acknowledged the current revision and are
  prepared. No member is then still active under an older revision, and every member already has
  what it needs to switch.
- In addition, failures must be within the budget, no member may have stopped, and every member k or
  more positions earlier must be at rest. With k = 2, the fifth member waits for the first three.
  All members that are moving forward therefore lie within k positions.
- While no member serves, those that fail with the base wait only for earlier ones to begin. That
  costs no capacity, and the first member may need them for its quorum.
- The first member runs a new release's init and release hooks alone, because they may migrate a
  database and few migration tools take a lock. If that member leaves or fails, the next one takes
  over.
- In an *overlapping* rollout, a member skips its turn if it can start the target beside the base
  just now, because it then stays available. Every other switch takes a turn, as does a rollback.

Rolling back:

- No further turn begins after too many failures, a stop, or a rollback command. A member that still
  runs the base is settled immediately.
- One failure is too many, whatever the budget, if all members are at rest and none is done.
- Every other member (one that is done, failed after its turn, or was left in another state by an
  older rollout) reverts when fewer than k others may be active. An earlier member in the roster may
  be active unless it is at rest, and a later member unless it is settled. With k = 1, members thus
  revert one at a time, from last to first. A member that is not serving reverts immediately,
  because that costs no capacity.
- To see why this preserves the limit, consider the first active member. If it is reverting, it has
  counted all the others. If it is moving forward, a later member that is reverting would have had
  to see it at rest.
- A member that has reverted but does not serve still counts as active, because the base may no
  longer work. If that halts the rollback, a new rollout may replace it.
- Deployment windows, canaries, budgets and an unreachable depot do not delay a rollback.
- A stopped member does not delay the rollback. Neither do the members whose turns it blocks,
  because they still run the base and will never begin.
- If the base has never been healthy on any member, no member returns to it after a failure. The
  rollout ends as failed and its target becomes the desired state, so that the next change builds on
  it.

In both directions:

- A member that fails while running anything but the base returns to the base immediately, in any
  phase, without waiting for other members.
- A member that has never served, or was already failing with the base, withdraws instead of failing
  if another member can verify the target, because the fault may lie with its host. A failure with
  the base after the turn excuses nothing, because the target may have damaged the member's data.
- A serving leader switches after all other members. If its position is in the way, it writes a
  revision with another order.
- A member that reboots during its turn, before the new instance has received requests, starts the
  base first. It then repeats the switch with a warm-up.
- A member finishes its current step before it follows a newer document. Only a rollback command or
  an alarm in the same rollout reverses the step, and the member stays active while it reverses.
  A member whose traffic check is unfinished also reverses when the rollout rolls back, so that no
  more of its users get the errors. So does one that waits for data, which may never come.
  In an overlapping rollout, all members may be switching. One whose new instance serves alone
  therefore finishes its step, and reverts in its turn.
- Serving members wait for an unreachable member, because its state is unknown. Only a rollback
  continues without it, so that a dead host cannot keep the others on a bad release. The rollback
  first waits for twice the policy's deadline, which is long enough for a turn and its reversal.
- A member that has left the ring or unloaded its service is at rest. If it returns, it takes no
  part in this attempt.
- If no member of the roster is left, the group's other members continue the rollout (see
  handover.py).
- In a fleet, a stopped service or a job takes no turn, but follows the desired state at once.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from msgspec.structs import replace

from steadlib.limits import ROLLOUT_MEMBERS_SHOWN, ROLLOUT_MIN_PASSED_CHECKS
from steadlib.listing import summarize_names
from supervisor.cluster.rollout.core.decision import (
    BLAMING_ACTIONS,
    MemberInputs,
    RolloutAction,
    RolloutDecision,
)
from supervisor.cluster.rollout.core.document import ABSENT, Mode, Result, Rollout, RosterEntry
from supervisor.cluster.rollout.core.group_actions import (
    NO_MEMBERS_LEFT,
    REBOOT_WAIT_S,
    close_after_rollback,
    decide_for_group,
)
from supervisor.cluster.rollout.core.positions import PositionSet, iter_positions, positions_before
from supervisor.cluster.rollout.core.progress import (
    RolloutProgress,
    View,
    can_verify_target,
    has_withdrawn,
    is_down_after_revert,
    is_initialized,
    is_prepared,
    is_switching,
    is_unprepared,
    reports_serving,
    was_failing,
)
from supervisor.cluster.rollout.core.steps import ACTIVE_STEPS, RolloutStep, RunningState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.update_policy import Policy

ROLLBACK_BLOCKERS_SHOWN: Final = 3  # The number of members named in a reason for waiting.


def decide(rollout: Rollout | None, me: MemberInputs, view: View) -> RolloutDecision:
    """Return this member's next action.

    Call this again after carrying out the action. The reason of a WAIT decision says what the
    member is waiting for.
    """
    step = me.local_state.report.step
    position = rollout.position_of(me.id) if rollout is not None else None
    if (
        rollout is not None
        and rollout.open
        and position is not None
        and _left_ring_since_proposal(rollout, position, me)
    ):
        return RolloutDecision(
            RolloutAction.WITHDRAW_AFTER_ABSENCE,
            "this host was out of the ring after the rollout was proposed",
        )
    if rollout is not None and _must_withdraw_after_skip(rollout, me):
        return RolloutDecision(
            RolloutAction.WITHDRAW_AFTER_ABSENCE, "the rollout continued without this host"
        )
    if step in ACTIVE_STEPS:
        return _discount_broken_member(_decide_active_step(rollout, me, view), rollout, me, view)
    if rollout is None:
        return RolloutDecision(RolloutAction.WAIT, "there has been no rollout")
    is_behind = not rollout.desired.matches(me.running_state) and not me.opt_out_reason
    if me.needs_no_turn and is_behind and (not rollout.open or position is None):
        reason = f"{rollout.desired} is the desired state of {rollout.group}"
        preparation = _decide_preparation(me, rollout.desired)
        return preparation or RolloutDecision(RolloutAction.CATCH_UP, reason)
    if not rollout.open:
        return _decide_after_close(rollout, me)
    if position is None:
        return _decide_outside_roster(rollout, me, view)
    if step is RolloutStep.WITHDRAWN and rollout.is_same_attempt(me.local_state.report):
        # A member that has withdrawn may still be the one that acts for the whole group.
        return decide_for_group(
            RolloutProgress(rollout, me.id, me.local_state, view),
            me,
            own_decision=_decide_outside_roster(rollout, me, view),
        )
    if me.local_state.report.revision_id != rollout.revision_id:
        return RolloutDecision(
            RolloutAction.ACKNOWLEDGE,
            f"revision {rollout.revision_id.revision} of the rollout to {rollout.target}: "
            f"{rollout.command_reason or rollout.proposal_reason}",
        )
    # A settled step must not change, because other members rely on it.
    if (not me.should_run or me.spec_mismatch_reason) and not me.local_state.report.is_settled:
        return RolloutDecision(
            RolloutAction.WITHDRAW,
            me.spec_mismatch_reason or "the service was stopped or unloaded on this host",
        )
    progress = RolloutProgress(rollout, me.id, me.local_state, view)
    return _discount_broken_member(_decide_in_roster(progress, position, me), rollout, me, view)


def _discount_broken_member(
    decision: RolloutDecision, rollout: Rollout | None, me: MemberInputs, view: View
) -> RolloutDecision:
    """Replace a failure with a withdrawal if it is no evidence against the target."""
    if me.serving or decision.action not in BLAMING_ACTIONS or rollout is None or not rollout.open:
        return decision
    report = me.local_state.report
    progress = RolloutProgress(rollout, me.id, me.local_state, view)
    verifiers = progress.where(can_verify_target)
    if report.never_served and not me.has_served:
        cause = "has never served"
    elif report.fails_with_base and report.step is RolloutStep.SWITCHING:
        cause = "was already failing"
        # A broken member relies only on later broken ones, so that they cannot all withdraw.
        up_to_me = positions_before((rollout.position_of(me.id) or 0) + 1)
        broken = progress.where(was_failing) & up_to_me
        verifiers &= ~broken
        trying = progress.without(me.id, broken & progress.where(is_switching))
        if trying and not verifiers:
            return RolloutDecision(
                RolloutAction.WAIT, f"{decision.reason}; an earlier member may still succeed"
            )
    else:
        return decision
    # A serving member outside the roster takes over if all members of the roster withdraw.
    reported = {entry.id for entry in rollout.roster if progress.report(entry) is not None}
    if not verifiers and me.serving_peers <= reported:
        return decision
    return RolloutDecision(
        RolloutAction.WITHDRAW,
        f"this host {cause}, so its failure does not count: {decision.reason}",
    )


def _decide_in_roster(
    progress: RolloutProgress, position: int, me: MemberInputs
) -> RolloutDecision:
    """Decide for a roster member that has acknowledged the revision and has no active step."""
    if progress.is_rolling_back:
        decision = _decide_rollback(progress, position, me)
    else:
        decision = _decide_forward(progress, position, me)
    is_due = decision.action in (RolloutAction.BEGIN, RolloutAction.REVERT)
    if is_due and me.is_leader and me.carries_load:
        decision = _yield_to_followers(progress, position, me.id) or decision
    if decision.action is RolloutAction.WAIT:
        return decide_for_group(progress, me, decision)
    return decision


def _yield_to_followers(
    progress: RolloutProgress, position: int, leader: MemberId
) -> RolloutDecision | None:
    """Return how the leader lets the other members switch first, or None if it may switch."""
    reachable = progress.where(RolloutProgress.is_reachable)
    if progress.is_rolling_back:  # Members revert from last to first.
        pending = progress.where_not(RolloutProgress.is_settled) & ~progress.blocked_positions
        behind, last_position = positions_before(position), 0
    else:
        pending = progress.where_not(RolloutProgress.is_at_rest)
        behind, last_position = ~positions_before(position), len(progress.rollout.roster) - 1
    pending = progress.without(leader, pending & reachable)
    if not pending:
        return None
    reason = f"{progress.rollout.roster[position].name} goes last because it is the leader"
    if not pending & behind:
        return RolloutDecision(RolloutAction.WAIT, reason)
    if progress.where_not(has_withdrawn) & ~reachable:
        return None  # The rollout would stall until every member has acknowledged the new order.
    return RolloutDecision(RolloutAction.REORDER, reason, member=leader, position=last_position)


def _left_ring_since_proposal(rollout: Rollout, position: int, me: MemberInputs) -> bool:
    """Return whether this member left the ring after the rollout was proposed.

    If so, the other members may have continued without it.
    """
    report = me.local_state.report
    has_withdrawn_already = report.step is RolloutStep.WITHDRAWN and rollout.is_same_attempt(report)
    has_rejoined = rollout.roster[position].membership_epoch < me.membership_epoch
    return has_rejoined and not has_withdrawn_already


def _must_withdraw_after_skip(rollout: Rollout, me: MemberInputs) -> bool:
    """Return whether this member was skipped as unreachable and has yet to withdraw.

    A turn that it had begun before it was skipped does not count. Once the rollout has closed, the
    member abandons that turn unless the other members have made its target the desired state.
    """
    if not _was_skipped_as_unreachable(rollout, me):
        return False
    report = me.local_state.report
    is_about_this_rollout = report.rollout_id == rollout.id
    if report.step is RolloutStep.WITHDRAWN and is_about_this_rollout:
        return False
    if rollout.open:
        return True
    has_unfinished_turn = report.step in ACTIVE_STEPS and is_about_this_rollout
    return has_unfinished_turn and not rollout.desired.matches(me.local_state.target)


# Members with an active step


def _decide_active_step(rollout: Rollout | None, me: MemberInputs, view: View) -> RolloutDecision:
    """Decide for a member that is switching to the target or back to the base."""
    if me.membership_epoch > me.local_state.membership_epoch:
        return RolloutDecision(
            RolloutAction.WITHDRAW, "this host was out of the ring after its update started"
        )
    decision = _continue_active_step(rollout, me)
    runs_target = me.local_state.target.matches(me.running_state)
    has_target_failed = decision.action is RolloutAction.FAIL and runs_target
    if (
        has_target_failed
        and rollout is not None
        and rollout.open
        and RolloutProgress(rollout, me.id, me.local_state, view).has_no_healthy_base
    ):
        return RolloutDecision(RolloutAction.FAIL_AND_STAY, decision.reason)
    if (
        (me.is_checking_traffic or me.is_waiting_for_data)
        and decision.action is RolloutAction.WAIT
        and me.local_state.report.step is RolloutStep.SWITCHING
        and rollout is not None
        and rollout.open
        and rollout.is_same_attempt(me.local_state.report)
        and _may_reverse(rollout, me)
    ):
        progress = RolloutProgress(rollout, me.id, me.local_state, view)
        if progress.is_rolling_back and not progress.has_no_healthy_base:
            return RolloutDecision(RolloutAction.REVERT, progress.describe_rollback_cause())
    return decision


def _may_reverse(rollout: Rollout, me: MemberInputs) -> bool:
    """Return whether a switching member may return to the base without waiting for a turn."""
    runs_target = me.local_state.target.matches(me.running_state)
    would_stop_serving = me.serving and runs_target and not me.has_old_instance
    return not (rollout.is_overlapping and would_stop_serving)


def _continue_active_step(rollout: Rollout | None, me: MemberInputs) -> RolloutDecision:
    """Continue the active step under its original policy, despite any newer revisions."""
    local_state = me.local_state
    report = local_state.report
    if not me.should_run:
        return RolloutDecision(
            RolloutAction.WITHDRAW, "the service was stopped or unloaded on this host"
        )
    if report.step is not RolloutStep.SWITCHING:
        return _finish_rollback(me)
    if rollout is not None and rollout.is_same_attempt(report):
        is_in_roster = rollout.position_of(me.id) is not None
        if rollout.forced_rollback_reason and is_in_roster and _may_reverse(rollout, me):
            return RolloutDecision(
                RolloutAction.REVERT,
                rollout.alarm_reason or f"rolling back: {rollout.forced_rollback_reason}",
            )
        if me.is_restarting_base and rollout.open:
            runs_base = local_state.base.matches(me.running_state)
            return RolloutDecision(
                RolloutAction.WAIT if runs_base else RolloutAction.SWITCH_BACK,
                f"the update was interrupted: starting {local_state.base} before retrying "
                f"{local_state.target}",
            )
    return _finish_switch(me)


def _finish_switch(me: MemberInputs) -> RolloutDecision:
    """Switch to the target and wait until it has passed its health-check period or has failed."""
    local_state = me.local_state
    policy = local_state.policy
    is_overdue = me.active_s >= policy.deadline_s
    if not local_state.target.matches(me.running_state):
        if me.lacks_baseline and not is_overdue:
            return RolloutDecision(RolloutAction.WAIT, me.traffic_wait)
        if is_overdue:
            cause = me.disk_error or "the update was not applied"
            return RolloutDecision(
                RolloutAction.FAIL,
                f"the service could not be updated within {policy.deadline_s:g} s: {cause}",
            )
        return RolloutDecision(RolloutAction.SWITCH, f"updating to {local_state.target}")
    if me.failure_reason:
        return RolloutDecision(RolloutAction.FAIL, me.failure_reason)
    if me.has_passed_health_period(policy):
        reason = f"healthy for {round(policy.subtract_warm_up(me.warmed_s), 1):g} s"
        if policy.count_warm_up and me.warmed_s:
            reason += f" after a warm-up of {round(me.warmed_s, 1):g} s"
        return RolloutDecision(RolloutAction.DONE, reason)
    if is_overdue and not me.balancer_error:
        observed = f"healthy for only {me.served_s:.0f} s" if me.serving else "not serving"
        return RolloutDecision(
            RolloutAction.FAIL,
            f"the service did not pass its health-check period within {policy.deadline_s:g} "
            f"s: {me.wait_reason or observed}",
        )
    return RolloutDecision(RolloutAction.WAIT, _describe_health_progress(me, policy))


def _finish_rollback(me: MemberInputs) -> RolloutDecision:
    """Switch back to the base and wait until it serves or the deadline passes."""
    local_state = me.local_state
    policy = local_state.policy
    report = local_state.report
    if not local_state.base.matches(me.running_state):
        return RolloutDecision(RolloutAction.SWITCH_BACK, f"rolling back to {local_state.base}")
    final_action = (
        RolloutAction.FAILED if report.step is RolloutStep.FAILING else RolloutAction.REVERTED
    )
    if me.serving and me.served_s > 0:
        return RolloutDecision(
            final_action, report.reason or f"serving again with {local_state.base}"
        )
    was_broken = report.never_served or report.fails_with_base
    if me.active_s >= policy.deadline_s or (was_broken and me.failure_reason):
        return RolloutDecision(
            final_action,
            f"{report.reason}; rolled back to {local_state.base}, but the service is not "
            f"serving: {me.wait_reason or me.failure_reason or 'not ready'}",
        )
    return RolloutDecision(RolloutAction.WAIT, f"restarting with {local_state.base}")


def _describe_health_progress(me: MemberInputs, policy: Policy) -> str:
    if me.serving and not me.wait_reason:
        required_s = round(policy.subtract_warm_up(me.warmed_s), 1)
        text = f"healthy for {me.served_s:.0f} of {required_s:g} s"
        if me.passed_checks is not None and me.passed_checks < ROLLOUT_MIN_PASSED_CHECKS:
            text += f", {me.passed_checks} of {ROLLOUT_MIN_PASSED_CHECKS} health checks passed"
        return f"{text}, {me.traffic_wait}" if me.traffic_wait else text
    return f"not serving yet: {me.wait_reason}" if me.wait_reason else "not serving yet"


# Members outside the rollout


def _decide_outside_roster(rollout: Rollout, me: MemberInputs, view: View) -> RolloutDecision:
    """Decide for a member that takes no part in an open rollout.

    Its service starts with the last good state. A service that is already serving is left alone
    until the rollout ends.
    """
    needs_switch = (
        me.should_run and not me.opt_out_reason and not rollout.desired.matches(me.running_state)
    )
    if needs_switch and (not me.serving or _was_skipped_as_unreachable(rollout, me)):
        return _decide_convergence(
            rollout, me, f"{rollout.desired} is the last good state of {rollout.group}"
        )
    overdue = {
        member
        for member in view.stopped_supervisors
        if view.unreachable_s.get(member, 0.0) >= REBOOT_WAIT_S and not me.has_just_resumed
    }
    all_gone = all(view.has_departed(entry) or entry.id in overdue for entry in rollout.roster)
    if all_gone and rollout.position_of(me.id) is None:
        progress = RolloutProgress(rollout, me.id, me.local_state, view)
        if progress.must_close_as_rollback:
            return close_after_rollback(progress)
        if needs_switch and rollout.mode is Mode.PAUSED:
            # The pause would keep this member from the last good state indefinitely.
            return RolloutDecision(RolloutAction.CLOSE, NO_MEMBERS_LEFT, result=Result.ABORTED)
        if me.should_run:
            return RolloutDecision(RolloutAction.HAND_OVER, NO_MEMBERS_LEFT)
    return RolloutDecision(
        RolloutAction.WAIT,
        me.opt_out_reason
        or f"this host runs {me.running_state} and is not part of the rollout to {rollout.target}",
    )


def _decide_after_close(rollout: Rollout, me: MemberInputs) -> RolloutDecision:
    """Decide for a member after the rollout has ended.

    A member that is not in the desired state switches to it. If it receives traffic, it needs a
    turn of its own to do so.
    """
    if rollout.desired.matches(me.running_state):
        return RolloutDecision(
            RolloutAction.WAIT, f"the last rollout is {rollout.result}: {rollout.desired}"
        )
    has_failed_here = rollout.desired == rollout.target and any(
        outcome.id == me.id and outcome.step in (RolloutStep.FAILED, RolloutStep.FAILED_AFTERWARDS)
        for outcome in rollout.outcomes
    )
    if has_failed_here:
        return RolloutDecision(
            RolloutAction.WAIT,
            f"this host runs {me.running_state} because {rollout.desired} failed here",
        )
    if not me.should_run:
        return RolloutDecision(
            RolloutAction.WAIT, "the service is stopped or unloaded on this host"
        )
    if me.opt_out_reason:
        return RolloutDecision(RolloutAction.WAIT, me.opt_out_reason)
    return _decide_convergence(
        rollout, me, f"{rollout.desired} is the desired state of {rollout.group}"
    )


def _decide_convergence(rollout: Rollout, me: MemberInputs, reason: str) -> RolloutDecision:
    """Decide how to reach the desired state. The service keeps serving while it prepares."""
    if not me.serving and not me.out_of_rotation:
        return RolloutDecision(RolloutAction.CATCH_UP, reason)
    out_of_rotation = me.out_of_rotation
    if not out_of_rotation and _was_skipped_as_unreachable(rollout, me):
        out_of_rotation = rollout.open or not _has_rejoined_on_base(rollout, me)
    if out_of_rotation:
        reason = f"the rollout continued without this host; {reason}"
    else:
        reason = f"this host is serving {me.running_state}; {reason}"
    preparation = _decide_preparation(me, rollout.desired)
    if preparation is not None:
        return replace(
            preparation, reason=f"{reason}; {preparation.reason}", out_of_rotation=out_of_rotation
        )
    return RolloutDecision(
        RolloutAction.CATCH_UP if out_of_rotation else RolloutAction.FOLLOW_UP,
        reason,
        out_of_rotation=out_of_rotation,
    )


def _has_rejoined_on_base(rollout: Rollout, me: MemberInputs) -> bool:
    """Return whether the member returned during the rollout and has run its base since."""
    return (
        me.local_state.report.step is RolloutStep.WITHDRAWN
        and me.local_state.report.rollout_id == rollout.id
        and rollout.base.matches(me.running_state)
    )


def _was_skipped_as_unreachable(rollout: Rollout, me: MemberInputs) -> bool:
    return any(outcome.id == me.id and outcome.step == ABSENT for outcome in rollout.skipped)


def _decide_preparation(me: MemberInputs, state: RolloutTarget) -> RolloutDecision | None:
    """Return the next action needed to prepare a state, or None if it is prepared."""
    if me.requested_preparation != state:
        return RolloutDecision(RolloutAction.PREPARE, f"preparing {state}", state=state)
    if me.preparation_error:
        return RolloutDecision(RolloutAction.WAIT, me.preparation_error)
    if me.is_preparation_done:
        return None
    return RolloutDecision(
        RolloutAction.PREPARE, me.wait_reason or f"preparing {state}", state=state
    )


# Roster members without an active step


def _decide_forward(progress: RolloutProgress, position: int, me: MemberInputs) -> RolloutDecision:
    """Decide for a member that is waiting for or has had its turn, while moving forward."""
    rollout = progress.rollout
    report = me.local_state.report
    rollback = _decide_if_not_serving(rollout, me)
    if rollback is not None and not progress.has_no_healthy_base:
        return rollback
    if report.step is RolloutStep.PREPARING:
        preparation = _decide_preparation(me, rollout.target)
        if preparation is None:
            return RolloutDecision(RolloutAction.PREPARED, "ready to update")
        if preparation.action is RolloutAction.PREPARE:
            return preparation
        return RolloutDecision(RolloutAction.REFUSE, preparation.reason)
    if report.step is RolloutStep.DONE and me.failure_reason:
        return RolloutDecision(
            RolloutAction.FAIL_AFTERWARDS,
            f"failed after the update had finished: {me.failure_reason}",
        )
    if report.step is not RolloutStep.PREPARED:
        return RolloutDecision(RolloutAction.WAIT, f"this host's step is '{report.step}'")
    # A member that is not serving takes a normal turn, which reveals the failure.
    if rollout.target.matches(me.running_state) and me.serving and me.served_s > 0:
        has_passed = me.has_passed_health_period(rollout.policy)
        return RolloutDecision(
            RolloutAction.DONE if has_passed else RolloutAction.WAIT,
            f"already running the target; {_describe_health_progress(me, rollout.policy)}",
        )
    if blocker := find_turn_blocker(progress, position, me):
        return RolloutDecision(RolloutAction.WAIT, blocker)
    costs_capacity = me.carries_load and not _skips_turn(rollout, me)
    if costs_capacity and (shortage := describe_capacity_shortage(progress, me.id)):
        return _wait_for_capacity(progress, me.id, shortage)
    if me.turn_blocked_reason and not rollout.urgent:
        return RolloutDecision(RolloutAction.WAIT, me.turn_blocked_reason)
    if me.client_wait_reason and me.serving:
        return RolloutDecision(RolloutAction.WAIT, me.client_wait_reason)
    return RolloutDecision(
        RolloutAction.BEGIN, f"starting the update (host {position + 1} of {len(rollout.roster)})"
    )


def _skips_turn(rollout: Rollout, me: MemberInputs) -> bool:
    """Return whether the member's present instance would serve throughout its switch."""
    return rollout.is_overlapping and me.can_overlap and rollout.base.matches(me.running_state)


def _decide_if_not_serving(rollout: Rollout, me: MemberInputs) -> RolloutDecision | None:
    """Decide whether a member that is not serving must return to the base.

    This applies to a member that runs another state, either because of an earlier rollout or
    because its turn is over.
    """
    report = me.local_state.report
    base = me.local_state.base
    if me.serving or not me.is_base_installed or base.matches(me.running_state):
        return None
    if report.step is RolloutStep.FAILED_AFTERWARDS:
        return RolloutDecision(RolloutAction.FAIL, report.reason)
    if report.step not in (RolloutStep.PREPARING, RolloutStep.PREPARED):
        return None
    if me.failure_reason and rollout.includes_failed_update(me.running_state, base):
        return RolloutDecision(RolloutAction.FAIL, me.failure_reason)
    if rollout.target.matches(me.running_state):
        return None  # The service is starting, and its turn will reveal the result.
    if (
        me.failure_reason
        and report.earlier_failure is None
        and me.running_state.release not in (None, base.release)
    ):
        return RolloutDecision(RolloutAction.REPORT_FAILED_RELEASE, me.failure_reason)
    return RolloutDecision(
        RolloutAction.SWITCH_BACK, f"not serving with {me.running_state}: rolling back to {base}"
    )


def find_not_serving(progress: RolloutProgress, me: MemberId) -> PositionSet:
    """Return the positions of the other members that do not handle their share of load."""
    return progress.without(me, progress.where_not(RolloutProgress.is_serving))


def describe_capacity_shortage(progress: RolloutProgress, me: MemberId) -> str:
    """Describe the unavailable members that keep a serving member from beginning.

    Return an empty string if there is enough capacity.
    """
    unavailable = find_not_serving(progress, me)
    count = unavailable.bit_count()
    if count < progress.max_unavailable:
        return ""
    shown = islice(progress.entries(unavailable), ROLLOUT_MEMBERS_SHOWN)
    names = summarize_names([entry.name for entry in shown], count, limit=ROLLOUT_MEMBERS_SHOWN)
    verb = "is" if count == 1 else "are"
    return f"{names} {verb} not serving, and at most {progress.max_unavailable} may be unavailable"


def _format_names(progress: RolloutProgress, positions: PositionSet, limit: int) -> str:
    return ", ".join(entry.name for entry in islice(progress.entries(positions), limit))


def _wait_for_capacity(progress: RolloutProgress, me: MemberId, reason: str) -> RolloutDecision:
    """Move a member that is not serving to the front, or wait if there is none to move.

    That member's turn costs no capacity, and the target may fix it.
    """
    movable = (
        find_not_serving(progress, me)
        & progress.where(is_prepared)
        & progress.where(RolloutProgress.is_reachable)
    )
    entry = progress.first_entry(movable)
    if entry is not None:
        return RolloutDecision(
            RolloutAction.REORDER,
            f"updating {entry.name} first because it is not serving",
            member=entry.id,
        )
    return RolloutDecision(RolloutAction.WAIT, reason)


def find_turn_blocker(progress: RolloutProgress, position: int, me: MemberInputs) -> str:
    """Return what blocks a prepared member's turn, or an empty string if nothing does."""
    rollout = progress.rollout
    if rollout.mode is Mode.PAUSED:
        return f"paused: {rollout.command_reason}"
    if progress.exceeds_failure_budget:
        return f"{progress.describe_failure()}; auto-rollback is off"
    entry = progress.first_entry(progress.without(me.id, progress.where(is_unprepared)))
    if entry is not None:
        return _describe_unprepared(progress, entry)
    unfinished = progress.where_not(RolloutProgress.is_at_rest)
    # Every member that is `max_unavailable` or more positions earlier must have finished.
    earlier = unfinished & positions_before(position - progress.max_unavailable + 1)
    if _is_group_down(progress, me):
        earlier &= ~progress.where(is_switching)
    if (entry := progress.first_entry(earlier)) is not None and not _skips_turn(rollout, me):
        return f"waiting for {entry.name} ({progress.step(entry)})"
    # A member that has withdrawn verifies nothing, so the next one becomes a canary.
    canaries = list(
        islice(iter_positions(progress.where_not(has_withdrawn)), rollout.policy.canary)
    )
    if canaries and position > canaries[-1]:
        entry = progress.first_entry(unfinished & positions_before(canaries[-1] + 1))
        if entry is not None:
            return f"waiting for canary {entry.name} ({progress.step(entry)})"
    if me.has_migration_hooks and not progress.where(is_initialized):
        entry = progress.first_entry(unfinished & positions_before(position))
        if entry is not None:
            return (
                f"waiting for {entry.name} to run the new release's hooks first "
                f"({progress.step(entry)})"
            )
    return ""


def _is_group_down(progress: RolloutProgress, me: MemberInputs) -> bool:
    """Return whether this member fails with the base while no other member serves."""
    return (
        me.is_failing
        and me.local_state.report.fails_with_base
        and not progress.where(reports_serving)
    )


def _describe_unprepared(progress: RolloutProgress, entry: RosterEntry) -> str:
    report = progress.report(entry)
    if report is not None:
        detail = f": {report.reason}" if report.reason else ""
        return f"{entry.name} is preparing{detail}"
    if silence := progress.describe_unreachability(entry):
        return f"{entry.name} {silence}"
    older_report = progress.view.reports.get(entry.id)
    if older_report is not None:
        return (
            f"{entry.name} is still {older_report.step} under revision "
            f"{older_report.revision_id.revision}"
        )
    return f"waiting for {entry.name} to acknowledge"


def _decide_rollback(progress: RolloutProgress, position: int, me: MemberInputs) -> RolloutDecision:
    """Decide whether this member stops, reverts or waits while the rollout rolls back."""
    report = me.local_state.report
    reason = progress.describe_rollback_cause()
    if report.step in (RolloutStep.PREPARING, RolloutStep.PREPARED):
        return RolloutDecision(RolloutAction.STOP, reason)
    if report.running_state is RunningState.BASE or (
        report.step is RolloutStep.FAILED and progress.rollout.target == progress.rollout.base
    ):
        if report.step in (RolloutStep.DONE, RolloutStep.FAILED_AFTERWARDS):
            return RolloutDecision(RolloutAction.STOP, reason)
        return RolloutDecision(
            RolloutAction.WAIT, f"this host runs {me.running_state} ({report.step})"
        )
    if progress.keeps_failed_target:
        return RolloutDecision(
            RolloutAction.WAIT, f"keeping {me.running_state}: no earlier state has been healthy"
        )
    if not me.is_base_installed:
        preparation = _decide_preparation(me, progress.rollout.base)
        if preparation is not None:
            return preparation
    # An earlier member may still be moving forward, and a later one may be reverting.
    earlier = progress.where_not(RolloutProgress.is_at_rest) & positions_before(position)
    later = progress.where_not(RolloutProgress.is_settled) & ~positions_before(position + 1)
    possibly_active = (earlier | later) & ~progress.blocked_positions
    possibly_active |= progress.where(is_down_after_revert)
    if possibly_active.bit_count() < progress.max_unavailable or not me.serving:
        return RolloutDecision(RolloutAction.REVERT, reason)
    names = _format_names(progress, possibly_active, ROLLBACK_BLOCKERS_SHOWN)
    return RolloutDecision(RolloutAction.WAIT, f"waiting to roll back after {names}: {reason}")
