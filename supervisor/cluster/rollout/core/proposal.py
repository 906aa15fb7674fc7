"""Build and validate a new rollout, including its roster, order and base.

The member that writes a new rollout document is called the proposer.
- The roster lists every known group member that has not left the ring. Unreachable members are
  included because they may still be running, but do not count towards the group size limit.
- Members that are not serving go first, because updating them costs no capacity. The rest follow
  zone by zone. The order within a zone is random, so that the canary is not always the same host.
  The leader goes last.
- The base is the group's last good state. If there is none yet, it is the state that all members
  share, or each member's own state where they differ.

Two members can write revisions with the same number. The ring's record ordering then picks one, and
the other has no effect. If both are operators' proposals, the loser gets an error. However, an
automatic revision, such as one that closes a rollout or follows the channel, must not override an
operator's request. The member that wrote the request therefore watches it for a while, and repeats
it until no other revision can replace it.

A proposal can also replace a rollout just as that rollout fails. For example, a configuration
change takes over a release that then turns out to be broken. Both changes are rolled back, and the
configuration change alone is proposed again on top of the last good state.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from hashlib import blake2b

from msgspec import Struct, structs

from hart.ident import Ident
from steadlib.errors import ConflictError, LimitError, NotFoundError
from steadlib.limits import ROLLOUT_MEMBERS_MAX, ROLLOUT_ROSTER_MAX, ROLLOUT_SUPERSEDED_MAX
from steadlib.version import is_too_old
from steadlib.version_check import build_too_old_error
from supervisor.cluster.rollout.core.document import (
    ROLLBACK_MODES,
    Mode,
    QuarantinedRelease,
    Result,
    Rollout,
    RosterEntry,
)
from supervisor.cluster.rollout.core.fleet_mark import RESULTS, FleetMark
from supervisor.cluster.rollout.core.progress import NO_MEMBER, RolloutProgress, View
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.capacity import REMOVE_HOSTS_HINT, suggest_group_split
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy


class PendingRequest(Struct, frozen=True):
    """A request that may have to be repeated if a concurrent write replaces it.

    The revision `written` was written over `previous`. `resubmit` repeats the request on top of the
    current revision. `expires_at` is a time on the host's monotonic clock.
    """

    written: Rollout
    previous: Rollout | None
    resubmit: Callable[[Rollout], Awaitable[Rollout]]
    expires_at: float
    has_ended: bool = False  # Whether this host has seen the rollout finish or be replaced.


def is_automatic(rollout: Rollout) -> bool:
    """Return whether Stead proposed a rollout. The author of any other one is USER@HOST."""
    return "@" not in rollout.author and rollout.author.startswith(("stead", "channel "))


def was_overwritten(written: Rollout, previous: Rollout | None, current: Rollout) -> bool:
    """Return whether a written revision lost to an automatic one that did not know of it."""
    previous_id = previous.id if previous is not None else ""
    if len({previous_id, written.id, current.id}) == 3:  # Both revisions belong to new rollouts.
        return (
            is_automatic(current)
            and not is_automatic(written)
            and written.id not in current.replaced_ids
            and written.target != current.base
        )
    if previous is None or current.id != previous.id or current.revision_id == written.revision_id:
        return False
    # The write was a proposal, and the previous rollout is continuing without it.
    if written.id != previous.id:
        return True
    # The write was a command. It has certainly lost only if another revision has the same number.
    # A higher revision may have been built on either of the two.
    return current.open and current.revision_id.revision == written.revision_id.revision


def has_only_inherited_failures(rollout: Rollout, view: View) -> bool:
    """Return whether a rollback was caused only by changes from a replaced rollout."""
    if not rollout.replaced_ids or rollout.forced_rollback_reason:
        return False
    failures = [
        report
        for report in view.reports.values()
        if report.failed and rollout.is_same_attempt(report)
    ]
    if not failures or not all(report.is_failure_inherited for report in failures):
        return False
    if rollout.open:
        return RolloutProgress(rollout, NO_MEMBER, LocalState(), view).is_rolling_back
    return rollout.result is Result.ROLLED_BACK


class RolloutCandidate(Struct, frozen=True, kw_only=True):
    """One member of the group as the proposer sees it."""

    id: MemberId
    name: str
    zone: str = ""
    serving: bool = True
    is_leader: bool = False
    health: MemberHealth = MemberHealth.ALIVE
    membership_epoch: int = 0
    running_state: RolloutTarget = ANY_STATE
    is_rolling: bool = True  # Whether only rollouts change its release.
    version: str = ""  # Its version of Stead, or empty if that is unknown.


def generate_rollout_id(
    group: ServiceGroup, revision: int, proposer: MemberId, nonce: bytes
) -> str:
    """Return a unique proposal ID of 16 hexadecimal digits."""
    return blake2b(
        b"|".join([str(group).encode(), str(revision).encode(), proposer, nonce]), digest_size=8
    ).hexdigest()


def build_roster(
    rollout_id: str, candidates: Iterable[RolloutCandidate]
) -> tuple[RosterEntry, ...]:
    """Return the roster in update order."""

    def shuffle_key(text: bytes) -> bytes:
        return blake2b(rollout_id.encode() + b"|" + text, digest_size=8).digest()

    members = [member for member in candidates if member.health is not MemberHealth.DEPARTED]
    members.sort(
        key=lambda member: (
            member.serving,
            member.is_leader,
            shuffle_key(member.zone.encode()),
            shuffle_key(member.id),
        )
    )
    return tuple(RosterEntry(member.id, member.name, member.membership_epoch) for member in members)


def choose_base(previous: Rollout | None, candidates: Iterable[RolloutCandidate]) -> RolloutTarget:
    """Return the last good state, filling in unspecified values that all members share."""
    members = list(candidates)
    states = [member.running_state for member in members]
    releases = {state.release for state in states}
    shared = _find_shared([replace(state, release=None) for state in states]) or ANY_STATE
    common = replace(shared, release=releases.pop() if len(releases) == 1 else None)
    if previous is None:
        return common
    return find_desired_state(previous, members).with_defaults(common)


def find_desired_state(rollout: Rollout, members: Iterable[RolloutCandidate]) -> RolloutTarget:
    """Return the state that a group should have now.

    The members of a fleet that are not `rolling` may change their release between rollouts. If
    those with the desired configuration agree on a release, it replaces that of the last rollout.
    """
    desired = rollout.desired
    if rollout.mark is None or rollout.open:
        return desired
    current = [member for member in members if desired.has_same_config(member.running_state)]
    if not current or any(member.is_rolling for member in current):
        return desired
    releases = {member.running_state.release for member in current}
    return replace(desired, release=releases.pop() if len(releases) == 1 else None)


def _find_shared(states: Sequence[RolloutTarget]) -> RolloutTarget | None:
    """Return the state that all of these are equal to, if there is one."""
    first = states[0].with_hash_from(states) if states else None
    return first if all(state == first for state in states) else None


def propose(
    group: ServiceGroup,
    target: RolloutTarget,
    *,
    before: Rollout | None,
    candidates: Iterable[RolloutCandidate],
    policy: Policy,
    change_id: str,
    by: str,
    why: str,
    at: float,
    despite: bool = False,
    going: RolloutTarget | None = None,
    settled: bool = False,
    head: Ident | None = None,
) -> Rollout:
    """Build the rollout document that replaces `before`, which may be in any state.

    - `despite` accepts a quarantined release and clears its quarantine.
    - `going` is the current rollout's target if that rollout is moving forward. A new release keeps
      that rollout's configuration, and a new configuration keeps its release. A configuration-only
      change also keeps its urgency.
    - `settled` means that all members already run the target, so there is nothing to roll back to.
    - `head` is the head of the group's channel, if known.

    A group that has had a rollout needs no members, because its next member takes the rollout over
    (see handover.py). Raise NotFoundError if any other group has no members, and LimitError if the
    group has too many. Raise ConflictError if the release is quarantined, the target is already
    being rolled out, or a member's version is too old.
    """
    members = list(candidates)
    roster = build_roster(change_id, members)
    if not roster and before is None:
        raise NotFoundError(
            f"group {group}",
            "has no members known to this host",
            next=f"stead svc load ORIGIN/{group.service}",
        )
    check_members_can_roll_out(group, members)
    base = target if settled else choose_base(before, members)
    quarantine = _carry_over_quarantine(before, head)
    if not despite and target.release != base.release:
        refuse_quarantined(group, target.release, quarantine)
    merged_target = _merge_target(target, going, base)
    if (
        before is not None
        and before.open
        and before.target == merged_target
        and before.quarantine == quarantine
    ):
        raise ConflictError(
            f"rollout to {merged_target}",
            "is already in progress",
            next=f"stead rollout status {group}",
            current=before.revision_id.revision,
        )
    mode = Mode.FORWARD
    command_reason = ""
    is_urgent = False
    if before is not None and going is not None and target.release is None:
        # A configuration-only change amends the current rollout, and keeps its pause and urgency.
        is_urgent = before.urgent
        if before.mode is Mode.PAUSED:
            mode = Mode.PAUSED
            command_reason = before.command_reason
    replaced: tuple[str, ...] = ()
    if before is not None and before.open:
        replaced = (before.id, *before.replaced_ids)[:ROLLOUT_SUPERSEDED_MAX]
    is_base_proven = before is not None and (before.base_proven or _has_proven_target(before))
    if before is not None and not roster and before.result is Result.ROLLED_BACK:
        # No member is left to report that the state to which the group returned was healthy.
        is_base_proven = True
    previous_head = before.handled_head if before is not None else None
    return Rollout(
        group=group,
        id=change_id,
        mode=mode,
        command_reason=command_reason,
        urgent=is_urgent,
        target=merged_target,
        base=base,
        roster=roster,
        policy=policy,
        quarantine=tuple(entry for entry in quarantine if entry.release != target.release),
        channel_head=head or previous_head or base.release,
        replaced_ids=replaced,
        base_proven=is_base_proven,
        author=by,
        proposal_reason=why,
        proposed_at=at,
        mark=_inherit_mark(before, merged_target, by) if before is not None else None,
    )


def _inherit_mark(before: Rollout, target: RolloutTarget, author: str) -> FleetMark | None:
    """Return the mark of a new rollout. A fleet's step has failed if this one backs out of it."""
    mark = before.settled_mark
    if mark is None or mark.state not in RESULTS:
        return mark
    is_earlier = (target.config or 0) < (before.target.config or 0)
    if target.release == before.target.release and not is_earlier:
        return mark
    _, failure = RESULTS[mark.state]
    reason = f"was replaced by a rollout of {author}"
    return structs.replace(mark, state=failure, reason=reason)


def _has_proven_target(rollout: Rollout) -> bool:
    """Return whether a rollout has succeeded. A fleet's step without members proves nothing."""
    is_without_members = rollout.mark is not None and not rollout.roster
    return rollout.result is Result.DONE and not is_without_members


def _carry_over_quarantine(
    previous_rollout: Rollout | None, channel_head: Ident | None
) -> tuple[QuarantinedRelease, ...]:
    """Return the previous quarantine, without a release that the channel has moved away from."""
    if previous_rollout is None:
        return ()
    if channel_head is None:
        return previous_rollout.quarantine
    return previous_rollout.with_channel_head(channel_head).quarantine


def _merge_target(
    requested: RolloutTarget, in_progress: RolloutTarget | None, base: RolloutTarget
) -> RolloutTarget:
    """Fill in what a request leaves open, from the target in progress and then from the base.

    A request to return to the base's release takes nothing from the target in progress.
    """
    if in_progress is not None and (requested.release is None or requested.release != base.release):
        return requested.with_defaults(in_progress).with_defaults(base)
    return requested.with_defaults(base)


def refuse_quarantined(
    group: ServiceGroup, release: Ident | None, quarantine: Iterable[QuarantinedRelease]
) -> None:
    """Raise ConflictError if the release is quarantined for this group."""
    for entry in quarantine:
        if entry.release == release:
            raise ConflictError(
                f"release {release}",
                f"is quarantined for {group}: {entry.reason}",
                next=(
                    f"if the problem is fixed: stead rollout start {group} --release {release} "
                    "--despite-quarantine"
                ),
            )


def refuse_to_cancel(current: Rollout, updated: Rollout) -> None:
    """Raise ConflictError if a command would cancel a rollback, which members rely on."""
    is_same_attempt = (
        updated.attempt == current.attempt and updated.alarm_reason == current.alarm_reason
    )
    leaves_rollback_mode = current.mode in ROLLBACK_MODES and updated.mode not in ROLLBACK_MODES
    if not is_same_attempt or leaves_rollback_mode:
        raise ConflictError(
            f"rollout of {current.group}",
            "is rolling back, and a rollback cannot be cancelled",
            next=(
                f"run `stead rollout status {current.group}`; a rollout started now is queued "
                "until the rollback finishes"
            ),
        )


class MemberTooOldError(ConflictError):
    """A member's version of Stead is too old. Unlike other conflicts, this one lasts."""


def check_members_can_roll_out(
    group: ServiceGroup, candidates: Collection[RolloutCandidate]
) -> None:
    """Raise LimitError or MemberTooOldError if the members cannot perform the rollout."""
    refuse_oversized_group(group, candidates)
    for member in candidates:
        if member.health <= MemberHealth.SUSPECT and is_too_old(member.version):
            error = build_too_old_error(f"host {member.name} of {group}", member.version)
            raise MemberTooOldError(
                error.thing, error.cause, next=error.next, error_code=error.error_code
            )


def refuse_oversized_group(
    group: ServiceGroup,
    candidates: Iterable[RolloutCandidate],
    *,
    reachable_max: int = ROLLOUT_MEMBERS_MAX,
) -> None:
    """Raise LimitError if the group has too many members."""
    members = [member for member in candidates if member.health is not MemberHealth.DEPARTED]
    unreachable = sum(member.health is MemberHealth.DEAD for member in members)
    if len(members) - unreachable > reachable_max:
        cause = (
            f"has {len(members) - unreachable:,} reachable members, but a rollout supports at most "
            f"{reachable_max:,}"
        )
        raise LimitError(f"group {group}", cause, next=suggest_group_split(group))
    if len(members) > ROLLOUT_ROSTER_MAX:
        cause = (
            f"has {len(members):,} members ({unreachable:,} unreachable), but a rollout can list "
            f"at most {ROLLOUT_ROSTER_MAX:,}"
        )
        raise LimitError(f"group {group}", cause, next=REMOVE_HOSTS_HINT)


def build_undo_rollout(
    previous: Rollout,
    last_good_state: RolloutTarget,
    *,
    candidates: Iterable[RolloutCandidate],
    change_id: str,
    by: str,
    why: str,
    proposed_at: float,
) -> Rollout:
    """Build a rollout that rolls back from the last target to `last_good_state`.

    The rollback rules apply from the start, so there is no health-check period, deployment window
    or canary. A member that fails to start `last_good_state` does not stop the others. A group that
    has outgrown its size limit can still roll back if it fits in the roster. Raise the same errors
    as `refuse_oversized_group`.
    """
    members = list(candidates)
    refuse_oversized_group(previous.group, members, reachable_max=ROLLOUT_ROSTER_MAX)
    return Rollout(
        group=previous.group,
        id=change_id,
        target=previous.desired,
        base=last_good_state,
        roster=build_roster(change_id, members),
        policy=previous.policy,
        mode=Mode.UNDO,
        urgent=True,
        base_proven=True,
        quarantine=tuple(
            entry for entry in previous.quarantine if entry.release != last_good_state.release
        ),
        channel_head=previous.channel_head,
        author=by,
        proposal_reason=why,
        proposed_at=proposed_at,
        command_reason=why,
        mark=previous.settled_mark,
    )


def find_last_good_state(
    revisions: Iterable[Rollout], desired: RolloutTarget
) -> RolloutTarget | None:
    """Return the state that preceded `desired` according to the stored revisions.

    Return None if that state is unknown or was never healthy.
    """
    matching = [
        revision
        for revision in revisions
        if revision.result is Result.DONE
        and revision.target == desired
        and revision.base != desired
    ]
    last = max(matching, key=lambda revision: revision.revision_id, default=None)
    return last.base if last is not None and not last.base_never_served else None


def find_common_state(
    rollout: Rollout, candidates: Iterable[RolloutCandidate], departed: Collection[MemberId]
) -> RolloutTarget | None:
    """Return the state that all members run, which may have been set outside a rollout.

    Return None if the members differ, or if a member of the last rollout is unreachable and might
    differ. The same applies if that rollout lost its whole roster, because the remaining members
    may have missed earlier rollouts.
    """
    if not rollout.roster and rollout.result is not Result.DONE:
        return None
    reachable = [
        member
        for member in candidates
        if member.health in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
    ]
    accounted_for = {member.id for member in reachable} | set(departed)
    expected = {entry.id for entry in rollout.roster} | {member.id for member in rollout.skipped}
    missing = expected - accounted_for
    shared = None if missing else _find_shared([member.running_state for member in reachable])
    if shared is not None and rollout.mark is not None:
        # The members of a fleet can only have missed a version of the configuration.
        return shared if shared.has_same_config(rollout.desired) else None
    return shared


def is_follow_up_urgent(rollout: Rollout, running: RolloutTarget) -> bool:
    """Return whether a member's move to the desired state ignores freezes and update windows.

    Leaving a quarantined release completes a rollback, and rollbacks never wait.
    """
    return rollout.find_quarantine_entry(running.release) is not None


def explain_spec_mismatch(spec: ServiceSpec, release: Ident | None) -> str:
    """Explain why a release does not match this host's spec, or return "" if it does."""
    if release is None or release.satisfies(spec.ident):
        return ""
    return (
        f"{release} does not match {spec.ident}, which is loaded on this host; on that host, run: "
        f"stead svc load {release.family} --force"
    )


def explain_opt_out(
    spec: ServiceSpec, desired: RolloutTarget, *, is_first_start: bool = False
) -> str:
    """Explain why a service does not automatically adopt its group's last good state.

    Return an empty string if it does. `is_first_start` means that the service has never been
    started, so it has no state to preserve.
    """
    adopts_at_first_start = is_first_start and spec.strategy is Strategy.NONE
    if spec.strategy is not Strategy.ROLLING and not adopts_at_first_start:
        return f"this host does not follow the group's rollouts: its strategy is {spec.strategy}"
    if spec.ident.is_full:
        return f"this host does not follow the group's rollouts: it is pinned to {spec.ident}"
    return explain_spec_mismatch(spec, desired.release)


def explain_fleet_opt_out(spec: ServiceSpec, desired: RolloutTarget, running: RolloutTarget) -> str:
    """Explain why a member of a fleet's group does not adopt the last good state, or return "".

    `spec` is the spec that the member would have in that state. Every member follows a new version
    of the configuration. Its strategy only decides whether it follows a new release alone.
    """
    if desired.has_same_config(running):
        return explain_opt_out(spec, desired)
    return explain_spec_mismatch(spec, desired.release)
