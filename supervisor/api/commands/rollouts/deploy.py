"""Handle the `stead rollout` commands, which show, start and control rollouts.

A rollout updates a service group from its `base` to its `target`, each of which is a release and a
configuration version. It is *open* until it has a result, and its *roster* lists the participating
members. `host.proposer` writes rollouts to the ring, and `host.census` lists each group's members.
A *revision* is one stored state of the rollout itself, and is unrelated to configuration versions.
A release is *quarantined* after its rollout has been rolled back.

Any member of the ring can handle these commands, and the general rules in table.py apply. A command
writes a new revision of the group's rollout by compare-and-set. If it fails because of a conflict,
nothing has changed. A command that waits does so only until its own rollout finishes, and any
result other than `done` is an error.
"""

from __future__ import annotations

from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from msgspec import UNSET

from hart.ident import Ident
from steadlib.errors import ConflictError, ErrorCode, FormatError, NotFoundError, ServiceError
from steadlib.limits import ROLLOUT_MEMBERS_SHOWN
from supervisor.api.commands.configuration.config import format_author, resolve_policy
from supervisor.api.commands.configuration.config_store import install_for_check
from supervisor.api.commands.deploy_view import (
    ANY_GROUP,
    build_detailed_status,
    build_summary,
    redact_reason,
    require_known_group,
    resolve_group,
    resolve_known_group,
    wait_for_rollout,
    watch_restored_members,
)
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rollouts.deploy_request import (
    build_config_edit,
    find_other_quarantines,
    refuse_new_secret_references,
    requests_channel_head,
    resolve_config_version,
    resolve_release,
)
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import warning
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core import status
from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.document import (
    DEFAULT_REASON,
    ROLLBACK_MODES,
    Mode,
    Result,
    Rollout,
)
from supervisor.cluster.rollout.core.handover import abort_without_members, hand_over
from supervisor.cluster.rollout.core.proposal import find_last_good_state
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.messages.deploy import (
    AbortRollout,
    FreezeRollouts,
    FreezeStatus,
    GetRollout,
    GetRolloutHistory,
    IgnoreLostMembers,
    ListRollouts,
    PauseRollout,
    ResumeRollout,
    RetryRollout,
    RollBack,
    RolloutCommand,
    RolloutHistory,
    RolloutList,
    RolloutState,
    RolloutStatus,
    SkipHost,
    StartRollout,
    UnfreezeRollouts,
)
from supervisor.model.spec import update_policy
from supervisor.model.spec.spec import ServiceGroup, Strategy
from supervisor.model.spec.update_policy import Policy
from supervisor.ring.write_retry import retry_on_stale_write

ID_PREFIX_MIN: Final = 4  # Shorter text is never taken for the start of a member ID.


def require_rollout(host: Host, group: ServiceGroup) -> Rollout:
    rollout = host.rollouts.get_rollout(group)
    if rollout is None:
        if (kept_state := host.rollouts.find_kept_state(group)) is not None:
            raise NotFoundError(
                f"rollout of {group}",
                host.rollouts.describe_outdated(group),
                next=(
                    "reconnect a host that has the later rollouts, or run "
                    f"stead rollout start {group} --release {kept_state.release}"
                ),
            )
        require_known_group(host, group)
        service = host.services.get(group.service)
        rollback_hint = ""
        if service is not None and service.spec.service_group == group:
            previous_release = service.records.current.previous
            if previous_release is not None:
                rollback_hint = (
                    "; to load the previous release on this host: "
                    f"stead svc load {previous_release} --force"
                )
        raise NotFoundError(
            f"rollout of {group}",
            "no rollout has been started",
            next=(
                f"stead rollout start {group} --release RELEASE; to see the updates of this host: "
                f"stead why {group.service}{rollback_hint}"
            ),
        )
    return rollout


def require_open_rollout(host: Host, group: ServiceGroup) -> Rollout:
    rollout = require_rollout(host, group)
    if not rollout.open:
        raise ConflictError(
            f"rollout of {group}",
            f"has already finished: {rollout.result}",
            next=f"stead rollout status {group}",
        )
    return rollout


def refuse_unexpected_rollout(
    host: Host, group: ServiceGroup, request: RolloutCommand[RolloutStatus]
) -> None:
    """Raise ConflictError if the request was confirmed for another rollout than the last one."""
    rollout = host.rollouts.get_rollout(group)
    if request.expected_rollout in (UNSET, rollout.id if rollout is not None else ""):
        return
    author = f" by {rollout.author}" if rollout is not None else ""
    raise ConflictError(
        str(group),
        f"was changed{author} in the meantime; nothing was done",
        next=f"stead rollout status {group}",
    )


# Showing rollouts


@handler()
async def list_rollouts(host: Host, request: ListRollouts, _: ProgressCallback) -> RolloutList:
    groups = [
        ServiceGroup.parse(name)
        for name in sorted({*host.rollouts.list_groups(), *host.census.groups})
    ]
    return RolloutList(
        [build_summary(host, group) for group in groups],
        describe_freeze(host.records, ANY_GROUP, clock.wall()),
    )


@handler()
async def show(host: Host, request: GetRollout, _: ProgressCallback) -> RolloutStatus:
    group = resolve_group(host, request.group)
    rollout = host.rollouts.get_rollout(group)
    if rollout is None and group not in [ServiceGroup.parse(name) for name in host.census.groups]:
        require_rollout(host, group)  # This raises the appropriate NotFoundError.
    return build_detailed_status(host, group, rollout)


@handler()
async def history(host: Host, request: GetRolloutHistory, _: ProgressCallback) -> RolloutHistory:
    group = resolve_group(host, request.group)
    require_rollout(host, group)
    return RolloutHistory(
        str(group), status.build_history(host.rollouts.revisions(group), clock.format_timestamp)
    )


# Starting rollouts


@handler()
async def start(host: Host, request: StartRollout, say: ProgressCallback) -> RolloutStatus:
    """Roll out a release, a configuration version, or both.

    If the request names neither, roll out the newest release in the service's channel.
    """
    group = resolve_known_group(host, request.group)
    refuse_at_once(host, group)
    release = await resolve_release(host, group, request, say)
    policy = resolve_policy(host, group, request.policy) if request.policy is not None else None
    host.proposer.check_members_can_roll_out(group)
    has_config = request.config is not None or request.body is not None
    if has_config:
        if not host.proposer.uses_rolling_strategy(group):
            raise ConflictError(
                f"configuration of {group}",
                "cannot be rolled out, because no member uses the rolling strategy",
                next=f"stead svc load ORIGIN/{group.service} --force --strategy rolling",
            )
        if (edit := build_config_edit(host, group, request, request.config)) is not None:
            await install_for_check(host, edit, release)
    async with host.proposer.config_lock(group) if has_config else nullcontext():
        rollout = await propose_rollout(host, group, release, policy, request, say)
    return await wait_for_rollout(host, rollout, request.wait_s, say)


async def propose_rollout(
    host: Host,
    group: ServiceGroup,
    release: Ident | None,
    policy: Policy | None,
    request: StartRollout,
    say: ProgressCallback,
) -> Rollout:
    """Store the configuration and propose the rollout.

    If the request is urgent and a rollout to the same target is in progress, expedite that rollout
    instead.
    """
    refuse_unexpected_rollout(host, group, request)
    config = request.config
    # A callback that stores the submitted values again and returns their version.
    store_again = None
    if config is not None or request.body is not None:
        if config is None:
            store_again = partial(
                resolve_config_version, host, group, release, request, version=None
            )
        config = await resolve_config_version(host, group, release, request, config)
    target = RolloutTarget(release, config)
    urgent = request.now
    if urgent and (expedited := await expedite(host, group, target, request)) is not None:
        return expedited
    _report_target_notes(host, group, target, say)
    rollout = await retry_on_stale_write(host.proposer.propose)(
        group,
        target,
        by=format_author(host, request),
        why=redact_reason(host, request.why) or DEFAULT_REASON,
        policy=policy,
        head=release if requests_channel_head(request) else None,
        despite=request.despite,
        settled=request.settled,
        urgent=urgent,
        renew=store_again,
    )
    if not rollout.roster:
        say(f"{group} has no members now; its next host will run the rollout to {rollout.target}")
    elif not host.proposer.is_queued(rollout):
        say(
            f"started the rollout of {group} to {rollout.target} on {len(rollout.roster)} members: "
            f"{rollout.policy.describe()}"
        )
    if not rollout.urgent and (freeze_reason := describe_freeze(host.records, group, clock.wall())):
        say(f"the rollout is waiting: {freeze_reason}; use --now to start it anyway")
    return rollout


def _report_target_notes(
    host: Host, group: ServiceGroup, target: RolloutTarget, say: ProgressCallback
) -> None:
    """Tell the user if the target already runs, has failed elsewhere, or will skip some hosts."""
    current = host.rollouts.get_rollout(group)
    if (
        current is not None
        and not current.open
        and target.with_defaults(current.desired) == current.desired
    ):
        say(f"{group} already runs this target; its members only repeat their health checks")
    for other_group, reason in find_other_quarantines(host, group, target.release):
        say(warning(f"{target.release} is quarantined in {other_group}: {reason}"))
    if departed_hosts := [
        member.sys.hostname
        for member in host.census.members(group)
        if member.host_health is MemberHealth.DEPARTED
    ]:
        say(
            f"skipping {', '.join(departed_hosts)} (stopped or removed); "
            "a host that returns is updated then"
        )


@retry_on_stale_write
async def expedite(
    host: Host, group: ServiceGroup, target: RolloutTarget, request: StartRollout
) -> Rollout | None:
    """Mark the ongoing rollout to this target as urgent, or return None if there is none."""
    rollout = host.rollouts.get_rollout(group)
    ongoing_target = host.rollouts.get_active_target(group)
    if (
        rollout is None
        or ongoing_target is None
        or rollout.urgent
        or target.with_defaults(ongoing_target) != ongoing_target
    ):
        return None
    return await write_command(host, request, "expedited", urgent=True)


@handler()
async def ignore_lost_members(host: Host, request: IgnoreLostMembers, _: ProgressCallback) -> None:
    for group in request.groups:
        host.proposer.ignore_lost_members(ServiceGroup.parse(group), request.members)


def refuse_at_once(host: Host, group: ServiceGroup) -> None:
    at_once = [
        member
        for member in host.census.reachable_members(group)
        if member.strategy == Strategy.AT_ONCE
    ]
    if at_once:
        raise ConflictError(
            f"group {group}",
            f"uses the at-once strategy on {at_once[0].sys.hostname}, so each host follows its "
            "channel independently",
            next=f"stead svc load ORIGIN/{group.service} --force --strategy rolling, on each host",
        )


# Controlling rollouts


async def write_command(
    host: Host, request: RolloutCommand[RolloutStatus], verb: str, **changes: Any
) -> Rollout:
    """Write a new revision of an open rollout."""
    group = resolve_group(host, request.group)
    rollout = require_open_rollout(host, group)
    refuse_unexpected_rollout(host, group, request)
    message = append_reason(host, f"{verb} by {format_author(host, request)}", request.why)
    updated = await host.proposer.write_command(
        rollout, lambda latest: latest.with_command(message, **changes)
    )
    # The journal's stored word for a rollout is "change".
    host.journal.write("change", group.service, message, group=str(group), change=rollout.id)
    return updated


def append_reason(host: Host, text: str, reason: str) -> str:
    """Append the operator's reason, if there is one, in parentheses and with secrets redacted."""
    redacted = redact_reason(host, reason)
    return f"{text} ({redacted})" if redacted else text


@handler()
@retry_on_stale_write
async def pause(host: Host, request: PauseRollout, _: ProgressCallback) -> RolloutStatus:
    rollout = require_open_rollout(host, resolve_group(host, request.group))
    if rollout.mode is not Mode.FORWARD:
        raise ConflictError(
            f"rollout of {rollout.group}", f"is already {rollout.mode}: {rollout.command_reason}"
        )
    return build_status(host, await write_command(host, request, "paused", mode=Mode.PAUSED))


@handler()
@retry_on_stale_write
async def resume(host: Host, request: ResumeRollout, _: ProgressCallback) -> RolloutStatus:
    rollout = require_open_rollout(host, resolve_group(host, request.group))
    if rollout.mode is not Mode.PAUSED:
        raise ConflictError(
            f"rollout of {rollout.group}",
            "is not paused",
            next=f"stead rollout status {rollout.group}",
        )
    return build_status(host, await write_command(host, request, "resumed", mode=Mode.FORWARD))


@handler()
@retry_on_stale_write
async def abort(host: Host, request: AbortRollout, say: ProgressCallback) -> RolloutStatus:
    return await cancel(host, request, say)


async def cancel(
    host: Host, request: RolloutCommand[RolloutStatus], say: ProgressCallback
) -> RolloutStatus:
    """Cancel a rollout and return the group to the state it started from.

    Retrying after a conflict is left to the caller, so that `rollback` can undo a rollout that has
    finished in the meantime.
    """
    group = resolve_group(host, request.group)
    await host.proposer.wait_for_concurrent_close(group, if_done=True)
    rollout = require_open_rollout(host, group)
    refuse_unexpected_rollout(host, group, request)
    if (queued_request := await host.proposer.queue.drop(group)) is not None:
        say(
            f"also cancelled the queued rollout of {queued_request.target} by "
            f"{queued_request.author}"
        )
    if rollout.mode in ROLLBACK_MODES:
        say(f"the rollout is already rolling back: {rollout.command_reason}")
        return await wait_for_rollback(host, rollout, request, say)
    aborted = await write_command(host, request, "aborted", mode=Mode.BACK)
    return await wait_for_rollback(host, aborted, request, say)


async def wait_for_rollback(
    host: Host, rollout: Rollout, request: RolloutCommand[RolloutStatus], say: ProgressCallback
) -> RolloutStatus:
    """Wait for a rollout like `wait_for_rollout`, but treat a rollback as success."""
    if not rollout.roster:
        with suppress(ConflictError):  # A new member has closed the rollout.
            await host.proposer.write(abort_without_members(rollout, clock.wall()), over=rollout)
    try:
        reply = await wait_for_rollout(host, rollout, request.wait_s, say)
    except ServiceError as error:
        if error.error_code != ErrorCode.ROLLOUT_ROLLED_BACK:
            raise
        reply = build_status(host, host.rollouts.get_rollout(rollout.group) or rollout)
        if request.awaits_trial:
            await watch_restored_members(host, rollout.group, say)
        return reply
    if reply.result == RolloutState.DONE:
        raise ConflictError(
            f"rollout of {rollout.group}",
            "finished before it could be rolled back",
            next=f"stead rollout rollback {rollout.group}",
        )
    return reply


def build_status(host: Host, rollout: Rollout) -> RolloutStatus:
    return build_detailed_status(host, rollout.group, rollout)


@handler()
@retry_on_stale_write
async def rollback(host: Host, request: RollBack, say: ProgressCallback) -> RolloutStatus:
    """Roll back an open rollout, or undo a completed one under the same rollback rules."""
    group = resolve_group(host, request.group)
    await host.proposer.wait_for_concurrent_close(group, if_done=True)
    rollout = require_rollout(host, group)
    refuse_unexpected_rollout(host, group, request)
    if rollout.open:
        return await cancel(host, request, say)
    last_good_state = _require_state_to_restore(host, group, rollout)
    refuse_new_secret_references(host, group, last_good_state.config_id, request)
    author = format_author(host, request)
    reason = append_reason(host, f"rollback by {author}", request.why)
    # A fleet's step may have had a policy of its own, such as one batch for a database's upgrade.
    policy = host.proposer.policy_of(group) if rollout.mark is not None else rollout.policy
    if request.policy is not None:
        policy = update_policy.read(request.policy, "policy", policy)
    undo_rollout = await host.proposer.undo(
        replace(rollout, policy=policy), last_good_state, by=author, why=reason
    )
    say(
        f"{len(undo_rollout.roster)} members are rolling back from {undo_rollout.target} to "
        f"{undo_rollout.base}"
    )
    return await wait_for_rollback(host, undo_rollout, request, say)


def _require_state_to_restore(host: Host, group: ServiceGroup, rollout: Rollout) -> RolloutTarget:
    """Return the state that ran before a finished rollout, or raise ConflictError."""
    if rollout.base_never_served:
        raise ConflictError(
            f"rollback of {group}",
            f"is not possible: no state before {rollout.desired} has been healthy",
            next=f"to run another release: stead rollout start {group} --release RELEASE",
        )
    if rollout.result is not Result.DONE:
        raise ConflictError(
            f"rollout of {group}",
            f"is already {rollout.result}; the group runs {rollout.desired}",
            next=f"to run another release: stead rollout start {group} --release RELEASE",
        )
    last_good_state = find_last_good_state(host.rollouts.revisions(group), rollout.desired)
    if last_good_state is None:
        raise ConflictError(
            f"rollback of {group}",
            f"the release that ran before {rollout.desired} is not known",
            next=f"stead rollout start {group} --release RELEASE",
        )
    return last_good_state


@handler()
@retry_on_stale_write
async def retry(host: Host, request: RetryRollout, say: ProgressCallback) -> RolloutStatus:
    """Start a new attempt of an open rollout.

    A rollout that was rolled back is proposed again, and its release is removed from quarantine.
    """
    group = resolve_group(host, request.group)
    rollout = require_rollout(host, group)
    refuse_unexpected_rollout(host, group, request)
    refuse_new_secret_references(host, group, rollout.target.config_id, request)
    if rollout.open and host.rollouts.get_if_rolling_back(group) is None:
        retried = await write_command(
            host,
            request,
            "retried",
            attempt=rollout.attempt + 1,
            mode=Mode.FORWARD,
            alarm_reason="",
        )
        return await wait_for_rollout(host, retried, request.wait_s, say)
    if rollout.result is Result.DONE:
        raise ConflictError(
            f"rollout of {group}",
            f"has already succeeded; the group runs {rollout.desired}",
            next=f"stead rollout start {group}",
        )
    retried = await host.proposer.propose(
        group,
        rollout.target,
        by=format_author(host, request),
        why=redact_reason(host, request.why) or "stead rollout retry",
        policy=rollout.policy,
        despite=True,  # Proceed although the release is quarantined.
        urgent=rollout.urgent and rollout.mode is not Mode.UNDO,
    )
    return await wait_for_rollout(host, retried, request.wait_s, say)


@handler()
@retry_on_stale_write
async def skip(host: Host, request: SkipHost, _: ProgressCallback) -> RolloutStatus:
    """Continue a rollout without one of its members.

    When the member returns, it is updated before it receives traffic.
    """
    group = resolve_group(host, request.group)
    rollout = require_open_rollout(host, group)
    refuse_unexpected_rollout(host, group, request)
    member = find_member(rollout, request.host)
    reason = append_reason(host, f"by {format_author(host, request)}", request.why)
    if len(rollout.roster) == 1:
        revision = _skip_only_member(host, rollout, member, reason)
        return build_status(host, await host.proposer.write(revision, over=rollout, requested=True))

    def remove_member(latest: Rollout) -> Rollout:
        if latest.position_of(member) is None:
            raise ConflictError(
                f"host {request.host}", f"is no longer part of the rollout of {latest.group}"
            )
        return latest.with_member_skipped(
            member, reason, absent=not is_member_reachable(host, member)
        )

    updated = await host.proposer.write_command(rollout, remove_member)
    host.journal.write(
        "change", group.service, updated.command_reason, group=str(group), change=rollout.id
    )
    return build_status(host, updated)


def _skip_only_member(host: Host, rollout: Rollout, member: MemberId, reason: str) -> Rollout:
    """Hand the rollout over to the group's other members, or close it if that is impossible."""
    progress = host.rollouts.progress(rollout)
    is_reachable = is_member_reachable(host, member)
    if not is_reachable and rollout.mode not in ROLLBACK_MODES and progress.must_close_as_rollback:
        return predict_rollback_result(rollout, progress.view, wall_s=clock.wall())
    if not progress.is_attempt_rolling_back:
        remaining = rollout.with_member_skipped(member, reason, absent=not is_reachable)
        others = [peer for peer in host.proposer.candidates(rollout.group) if peer.id != member]
        revision = hand_over(remaining, others, has_no_healthy_base=progress.has_no_healthy_base)
        if revision is not None:
            return revision
    if is_reachable:
        raise ConflictError(
            f"rollout of {rollout.group}",
            "has no other member to continue with",
            next=f"stead rollout abort {rollout.group}",
        )
    return abort_without_members(rollout, clock.wall())


def is_member_reachable(host: Host, member: MemberId) -> bool:
    return host.ring.get_member_health(member) in (MemberHealth.ALIVE, MemberHealth.SUSPECT)


def find_member(rollout: Rollout, text: str) -> MemberId:
    """Find a member of a rollout by name or ID prefix."""
    matches = [
        member
        for member in rollout.roster
        if text == member.name or (len(text) >= ID_PREFIX_MIN and member.id.hex().startswith(text))
    ]
    if len(matches) == 1:
        return matches[0].id
    listed = matches or rollout.roster
    names = ", ".join(member.name for member in listed[:ROLLOUT_MEMBERS_SHOWN])
    if len(listed) > ROLLOUT_MEMBERS_SHOWN:
        names += " …"
    cause = "is ambiguous" if matches else "is not part of the rollout"
    raise NotFoundError(
        f"host {text!r}",
        f"{cause}; the rollout of {rollout.group} includes {names}",
        next="stead rollout status lists the hosts",
    )


# Freezing rollouts


@handler()
async def freeze_rollouts(host: Host, request: FreezeRollouts, _: ProgressCallback) -> FreezeStatus:
    """Freeze rollouts in one group or in all groups.

    No member starts updating until the freeze expires or is lifted.
    """
    group = resolve_known_group(host, request.group) if request.group is not None else None
    if 0 < request.until <= clock.wall():
        raise FormatError(f"--until {clock.format_timestamp(request.until)}", "is in the past")
    new_freeze = freeze.Freeze(
        until=float(request.until),
        author=format_author(host, request),
        reason=redact_reason(host, request.operator_reason),
    )
    await host.ring.put(freeze.key_of(group), new_freeze.body(), expect=None, requested=True)
    message = f"frozen by {new_freeze.author}"
    if new_freeze.reason:
        message += f": {new_freeze.reason}"
    host.journal.write("change", str(group or "ring"), message)
    host.rollout_wakeup.set()
    return FreezeStatus(
        group=str(group) if group else None,
        frozen=describe_freeze(host.records, group or ANY_GROUP, clock.wall()),
    )


@handler()
async def unfreeze_rollouts(
    host: Host, request: UnfreezeRollouts, _: ProgressCallback
) -> FreezeStatus:
    """Lift a rollout freeze."""
    group = resolve_group(host, request.group) if request.group is not None else None
    key = freeze.key_of(group)
    if freeze.read(host.records.get(key)) is None:
        ring_freeze_hint = ""
        if group and freeze.read(host.records.get(freeze.RING_FREEZE_KEY)):
            ring_freeze_hint = ", but the whole ring is (stead rollout unfreeze)"
        raise NotFoundError(
            f"{group or 'the ring'}",
            f"is not frozen{ring_freeze_hint}",
            next="stead rollout status",
        )
    current_freeze = describe_freeze(host.records, group or ANY_GROUP, clock.wall())
    if request.expected_freeze not in (UNSET, current_freeze):
        raise ConflictError(
            f"the freeze of {group or 'the ring'}",
            "was changed in the meantime; nothing was done",
            next="stead rollout status",
        )
    await host.ring.put(key, None, expect=None, requested=True)
    host.journal.write(
        "change", str(group or "ring"), f"freeze lifted by {format_author(host, request)}"
    )
    host.rollout_wakeup.set()
    return FreezeStatus(
        group=str(group) if group else None,
        frozen=describe_freeze(host.records, group or ANY_GROUP, clock.wall()) or None,
    )
