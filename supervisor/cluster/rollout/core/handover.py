"""Continue a rollout after all members in its roster are gone.

A rollout belongs to its group, not to the hosts that were members when it was proposed. If those
hosts are replaced, the group's current members become the roster of a new attempt. The rollout
keeps its ID, target, base, policy and pause, like a retry.

An open rollout with an empty roster is waiting for the group's next member.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from supervisor.cluster.rollout.core.document import (
    ROLLBACK_MODES,
    Mode,
    QuarantinedRelease,
    Result,
    Rollout,
)
from supervisor.cluster.rollout.core.proposal import (
    RolloutCandidate,
    build_roster,
    refuse_oversized_group,
)
from supervisor.gossip.messages import MemberHealth, MemberId


def hand_over(
    rollout: Rollout, candidates: Collection[RolloutCandidate], *, has_no_healthy_base: bool = False
) -> Rollout | None:
    """Return the next attempt of a rollout, with the group's current members as its roster.

    Return None unless a reachable member is new or has rejoined the ring, because the members that
    withdrew from this attempt would withdraw again. Raise the errors of `refuse_oversized_group`.
    `has_no_healthy_base` means that the base was never healthy on the previous members.
    """
    epochs = {entry.id: entry.membership_epoch for entry in rollout.roster}
    successors = {
        member.id
        for member in candidates
        if member.health <= MemberHealth.SUSPECT
        and member.membership_epoch > epochs.get(member.id, -1)
    }
    if not successors:
        return None
    refuse_oversized_group(rollout.group, candidates)
    skipped = tuple(outcome for outcome in rollout.skipped if outcome.id not in successors)
    skipped_ids = {outcome.id for outcome in skipped}
    members = [member for member in candidates if member.id not in skipped_ids]
    reason = "the group's current members took over the rollout"
    return replace(
        rollout,
        attempt=rollout.attempt + 1,
        roster=build_roster(rollout.id, members),
        skipped=skipped,
        # New members have never served, which must not be mistaken for a broken base.
        base_proven=not has_no_healthy_base,
        command_reason=rollout.command_reason if rollout.mode is Mode.PAUSED else reason,
    )


def vacate_if_orphaned(
    rollout: Rollout, ring_members: Collection[MemberId], now_s: float
) -> Rollout | None:
    """Empty the roster of an open rollout whose hosts the ring does not know, or return None.

    A rollback has nothing left to do, so it is closed instead. The members' reports are lost with
    their hosts, so their failures are forgotten and the base is assumed to have been healthy.
    """
    if not rollout.open or any(entry.id in ring_members for entry in rollout.roster):
        return None
    if rollout.forced_rollback_reason:
        return abort_without_members(rollout, now_s)
    return replace(rollout, roster=(), base_proven=True) if rollout.roster else None


def abort_without_members(rollout: Rollout, now_s: float) -> Rollout:
    """Close a rollout that has no members left. The last good state remains the desired state."""
    release = rollout.target.release
    quarantine_entry = None
    if rollout.forced_rollback_reason and release is not None and release != rollout.base.release:
        quarantine_entry = QuarantinedRelease(
            release,
            rollout.forced_rollback_reason,
            now_s,
            by_command=rollout.mode in ROLLBACK_MODES,
        )
    if rollout.roster:
        rollout = rollout.with_command("all hosts in the rollout were replaced")
    aborted = rollout.with_result(Result.ABORTED, outcomes=(), bad=quarantine_entry)
    return replace(aborted, ended_at=now_s)
