"""Decide when a member acts for its whole group, to skip other members or close the rollout.

decide.py states the rules and defines the terms.
"""

from __future__ import annotations

from typing import Final

from supervisor.cluster.rollout.core import alarms
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.positions import PositionSet, first_position, only_position
from supervisor.cluster.rollout.core.progress import RolloutProgress, has_withdrawn, is_at_risk
from supervisor.gossip.messages import MemberHealth, MemberId

REBOOT_WAIT_S: Final = 600.0  # How long a rollout waits for a host that was shut down cleanly.
NO_MEMBERS_LEFT: Final = "no members are left in the rollout"


# The following actions apply to the whole group. The first reachable member performs them. A member
# at risk of termination does so only if all members are at risk.


def decide_for_group(
    progress: RolloutProgress, me: MemberInputs, own_decision: RolloutDecision
) -> RolloutDecision:
    """Return an action to take for the whole group, or else this member's own decision."""
    rollout = progress.rollout
    if not _acts_for_group(progress, me.id):
        return own_decision
    reading = progress.view.alarm_reading
    if reading is not None and not rollout.alarm_reason and not progress.is_rolling_back:
        alarm = alarms.find_alarm_failure(reading, progress.first_turn_at)
        if alarm:
            return RolloutDecision(RolloutAction.ALARM, alarm)
    if (close_decision := _decide_close(progress)) is not None:
        return close_decision
    # After a stall, members may only seem unreachable, so none is skipped yet.
    return own_decision if me.has_just_resumed else _decide_skips(progress, me, own_decision)


def _acts_for_group(progress: RolloutProgress, member_id: MemberId) -> bool:
    """Return whether this is the first reachable member, preferring those not at risk."""
    position = progress.rollout.position_of(member_id)
    reachable = progress.where(RolloutProgress.is_reachable) | only_position(position)
    # A member that has left the rollout also counts, because its supervisor is still running.
    safe_members = reachable & ~progress.where(is_at_risk)
    return first_position(safe_members or reachable) == position


def _decide_close(progress: RolloutProgress) -> RolloutDecision | None:
    """Return the decision that closes or hands over the rollout, or None if it is in progress."""
    rollout = progress.rollout
    if progress.keeps_failed_target and not progress.where_not(RolloutProgress.is_at_rest):
        return RolloutDecision(
            RolloutAction.CLOSE, progress.describe_rollback_cause(), result=Result.FAILED
        )
    cannot_succeed = progress.is_rolling_back or progress.exceeds_failure_budget
    if cannot_succeed and not progress.where_not(RolloutProgress.is_settled):
        return close_after_rollback(progress)
    if not progress.all_done:
        return None
    if not progress.where_not(has_withdrawn):
        if progress.must_close_as_rollback:
            return close_after_rollback(progress)
        # All members have withdrawn, so none has verified the target.
        return RolloutDecision(RolloutAction.HAND_OVER, NO_MEMBERS_LEFT, result=Result.ABORTED)
    return RolloutDecision(
        RolloutAction.CLOSE, f"all {len(rollout.roster)} members are done", result=Result.DONE
    )


def close_after_rollback(progress: RolloutProgress) -> RolloutDecision:
    result = Result.ABORTED if progress.rollout.mode is Mode.BACK else Result.ROLLED_BACK
    return RolloutDecision(RolloutAction.CLOSE, progress.describe_rollback_cause(), result=result)


def _compute_skip_limits(
    progress: RolloutProgress, members: PositionSet
) -> tuple[int, float | None]:
    """Return how many members may be skipped, and after how many seconds (None means never)."""
    rollout = progress.rollout
    absent_policy = rollout.policy.absent
    total = members.bit_count() + sum(
        progress.view.health.get(outcome.id) is not MemberHealth.DEPARTED
        for outcome in rollout.skipped
    )
    # Always skip fewer than half of the members.
    max_skipped = (total - 1) // 2
    after_s = absent_policy.after_s
    if after_s is not None:
        share = absent_policy.share
        policy_limit = int(total * share.number / 100) if share.percent else share.number
        max_skipped = min(max_skipped, policy_limit)
    elif progress.is_rolling_back:
        after_s = 2 * rollout.policy.deadline_s  # Long enough for a turn and its reversal.
    return max_skipped, after_s


def _decide_skips(
    progress: RolloutProgress, me: MemberInputs, own_decision: RolloutDecision
) -> RolloutDecision:
    """Skip members that have been unreachable for too long, within the policy's limits.

    They are skipped in one revision, because every member must acknowledge each revision. During a
    rollback, members are skipped even if the policy says to wait. If a member reported that its
    supervisor was stopped, the others wait as long as a reboot may take.
    """
    rollout = progress.rollout
    members = progress.where_not(has_withdrawn)
    max_skipped, after_s = _compute_skip_limits(progress, members)
    unreachable_positions = members & progress.where_not(RolloutProgress.is_reachable)
    unreachable = list(progress.entries(progress.without(me.id, unreachable_positions)))
    stopped = [entry for entry in unreachable if entry.id in progress.view.stopped_supervisors]
    if after_s is None or len(unreachable) - len(stopped) + len(rollout.skipped) > max_skipped:
        # The policy allows no further skips, so only the members that were stopped are skipped.
        unreachable = stopped
        after_s = REBOOT_WAIT_S
    due_skips: list[tuple[MemberId, str]] = []
    for entry in unreachable:
        wait_s = (
            min(after_s, REBOOT_WAIT_S)
            if entry.id in progress.view.stopped_supervisors
            else after_s
        )
        unreachable_s = progress.view.unreachable_s.get(entry.id, 0.0)
        if unreachable_s >= wait_s and not progress.is_finished(entry):
            due_skips.append((entry.id, f"the host {progress.describe_unreachability(entry)}"))
    if not due_skips:
        return own_decision
    (member, reason), *others = due_skips
    return RolloutDecision(RolloutAction.SKIP, reason, member=member, also_skipped=tuple(others))
