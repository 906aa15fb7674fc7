"""Report the status of a rollout as this host sees it, and wait for it to finish.

The rules that determine the status are in rollout/core/status.py.

A rollout is *open* until it has a result. `host.proposer` starts rollouts, and queues the requests
that must wait for a rollback to finish. `host.census` lists each group's members on all hosts of
the ring.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from steadlib.errors import NotFoundError
from steadlib.limits import GROUP_REASON_MAX
from steadlib.listing import summarize_names
from supervisor.api.commands import update_view
from supervisor.api.host import Host
from supervisor.api.waiter import include_trial, wait_for_change, warn_about_unpermitted
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import Progress, warning
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core import alarms, status
from supervisor.cluster.rollout.core.document import Mode, Result, Rollout
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.model.groups.acknowledgements import Tally
from supervisor.model.groups.change_outcome import ROLLOUT_CODES, ChangeOutcome, ChangeState
from supervisor.model.messages.deploy import Quarantine, RolloutStatus, RolloutSummary
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts
from supervisor.model.verdict import PROCESS_FAILURES, judge_member
from supervisor.ring import permits

# Matches a number at the start of a word, as in "12 s left". Progress messages are compared without
# their numbers, so that a message is not repeated just because a timer in it has advanced.
NUMBER_PATTERN: Final = re.compile(r"(?<!\S)\d+")
JOIN_WAIT_S: Final = 3.0  # Hosts that are waiting for a release join its rollout within this time.
GROUP_NAME_HINT: Final = (
    "specify the group as SERVICE.GROUP; list groups with `stead rollout status`"
)
# A placeholder for looking up conditions that apply to every group.
ANY_GROUP: Final = ServiceGroup("-", "-")


def resolve_group(host: Host, text: str) -> ServiceGroup:
    """Resolve a group name or service name to a service group.

    A service name is sufficient if the service is loaded on this host or has only one group in the
    ring.
    """
    group = ServiceGroup.parse(text) if "." in text else find_service_group(host, text)
    if group is None:
        raise NotFoundError(f"group {text!r}", "does not exist in this ring", next=GROUP_NAME_HINT)
    return group


def resolve_config_group(host: Host, text: str) -> ServiceGroup:
    """Resolve a name like `resolve_group`, but also accept a group that has no members yet.

    Raise FormatError if the text is only a service name and that service is unknown.
    """
    if "." in text:
        return ServiceGroup.parse(text)
    is_installed = any(package.ident.name == text for package in host.installed_packages.list())
    return find_service_group(host, text) or ServiceGroup.parse(
        f"{text}.default" if is_installed else text
    )


def find_service_group(host: Host, name: str) -> ServiceGroup | None:
    """Return the group of a service, or None if it has no group.

    Raise NotFoundError if the service has several groups and this host belongs to none of them.
    """
    if (service := host.services.get(name)) is not None:
        return service.spec.service_group

    def list_matches(group_names: Iterable[str]) -> list[str]:
        return sorted(group for group in group_names if group.partition(".")[0] == name)

    running = {*host.census.groups, *host.rollouts.list_groups()}
    configured = host.group_configs.list_group_names()
    candidates = list_matches(running) or list_matches(configured)
    if len(candidates) > 1:
        raise NotFoundError(
            f"group {name!r}",
            f"is ambiguous: it matches {', '.join(candidates)}",
            next=GROUP_NAME_HINT,
        )
    return ServiceGroup.parse(candidates[0]) if candidates else None


def resolve_known_group(host: Host, text: str) -> ServiceGroup:
    """Resolve a name like `resolve_group`, but require a group that has or once had members."""
    group = resolve_group(host, text)
    require_known_group(host, group)
    return group


def require_known_group(host: Host, group: ServiceGroup) -> None:
    """Raise NotFoundError unless the group has a member, a rollout or a stranded local service."""
    if (
        not host.census.members(group)
        and str(group) not in host.rollouts.list_groups()
        and host.proposer.find_stranded_service(group, include_waiting=True) is None
    ):
        raise NotFoundError(
            f"group {group}",
            "has no service in this ring",
            next="list groups with `stead rollout status`",
        )


def redact_reason(host: Host, reason: str) -> str:
    """Redact local services' secrets from a reason that goes into the journal and history."""
    if not reason:
        return ""
    secrets = {
        text for service in host.services.values() for text in list_secret_texts(service.run)
    }
    cleaned: str = redact_secrets(reason[:GROUP_REASON_MAX], sorted(secrets, key=len, reverse=True))
    return cleaned


def build_summary(host: Host, group: ServiceGroup) -> RolloutSummary:
    rollout = host.rollouts.get_rollout(group)
    members = host.census.reachable_members(group)
    current_status = (
        update_view.build_status(host, group) if rollout is None else build_status(host, rollout)
    )
    delay_reason = ""
    if not current_status.is_unfinished:
        freeze_reason = freeze.describe_freeze(host.records, group, clock.wall())
        delay_reason = freeze_reason or get_channel_delay(host, group)
    return RolloutSummary(
        group=str(group),
        members=len(members),
        serving=sum(member.serving for member in members),
        result=current_status.result,
        to=current_status.to,
        blocked_by=current_status.blocked_by or None,
        can_skip=current_status.can_skip,
        reason=delay_reason or current_status.reason,
        available_release=update_view.get_available_release(host, group),
    )


def get_situation(host: Host, rollout: Rollout) -> status.RolloutSituation:
    view = host.rollouts.view(rollout.group)
    return status.assess_rollout(rollout, view, host.rollouts.seconds_since_progress(rollout, view))


def get_channel_delay(host: Host, group: ServiceGroup) -> str:
    """Return why the channel's newest release is not being rolled out.

    The member that polls the channel reports this reason.
    """
    return next(
        (
            member.update_blocked_reason
            for member in host.census.reachable_members(group)
            if member.update_blocked_reason
        ),
        "",
    )


def build_status(host: Host, rollout: Rollout) -> RolloutStatus:
    """Build the overall status of a rollout, without the rows for its members."""
    situation = get_situation(host, rollout)
    view = host.rollouts.view(rollout.group)
    return RolloutStatus(
        group=str(rollout.group),
        rollout_id=rollout.id,
        revision=rollout.revision_id.revision,
        attempt=rollout.attempt,
        result=situation.state,
        is_unfinished=rollout.open,
        reason=situation.reason,
        blocked_by=situation.blocking_host or None,
        can_skip=rollout.open and status.build_event(rollout, view, situation).can_skip,
        failure=status.find_failure(rollout, view) or UNSET,
        traffic=status.summarize_traffic(rollout, view) or UNSET,
        to=str(rollout.target),
        from_=str(rollout.base),
        desired=str(rollout.desired),
        policy=rollout.describe_policy(),
        by=rollout.author,
        operator_reason=rollout.proposal_reason,
        last_command_reason=rollout.command_reason,
        at=clock.format_timestamp(rollout.proposed_at) if rollout.proposed_at else None,
        ended=clock.format_timestamp(rollout.ended_at) if rollout.ended_at else None,
        quarantine=[
            Quarantine(
                str(entry.release),
                entry.reason,
                clock.format_timestamp(entry.quarantined_at) if entry.quarantined_at else "",
            )
            for entry in rollout.quarantine
        ],
        from_release=str(rollout.base.release or ""),
        desired_release=str(rollout.desired.release or ""),
        is_manual_rollback=rollout.mode is Mode.UNDO,
    )


def build_detailed_status(
    host: Host, group: ServiceGroup, rollout: Rollout | None
) -> RolloutStatus:
    """Build a group's rollout status, including a row for each member and what this host does."""
    local_service = host.services.get(group.service)
    participation = host.rollout_driver.local_members.get(group)
    reply = (
        update_view.build_status(host, group) if rollout is None else build_status(host, rollout)
    )
    freeze_reason = freeze.describe_freeze(host.records, group, clock.wall())
    alarm_states = None
    if rollout is not None:
        alarm_states = alarms.format_alarms(host.rollouts.get_alarm_reading(rollout))
    channel_delay = "" if reply.is_unfinished else get_channel_delay(host, group)
    local_decision = None
    if participation is not None and local_service is not None:
        local_decision = participation.decision.reason
    local_error = participation.last_error if participation is not None else None
    strategy = None
    if local_service is not None and local_service.spec.service_group == group:
        strategy = str(local_service.spec.strategy)
    return replace(
        reply,
        freeze_description=freeze_reason or None,
        alarms=alarm_states or None,
        channel_delay_reason=channel_delay or None,
        local_reason=local_decision,
        error=local_error or None,
        strategy=strategy,
        available_release=update_view.get_available_release(host, group),
        next=describe_queued_request(host, group),
        rows=(
            update_view.build_rows(host, group)
            if rollout is None
            else status.build_member_rows(rollout, host.rollouts.view(group))
        ),
    )


def describe_queued_request(host: Host, group: ServiceGroup) -> str | None:
    """Describe the queued request that will start once the group has rolled back, if any."""
    queued = host.proposer.queue.get_request(group)
    if queued is None:
        return None
    return f"{queued.target}, requested by {queued.author}: {queued.reason}"


async def wait_for_rollout(
    host: Host, rollout: Rollout, wait_s: float, say: ProgressCallback
) -> RolloutStatus:
    """Wait for a rollout to finish, reporting progress, and return its status.

    Return immediately if `wait_s` is zero. A queued request starts only after the current rollout
    has been rolled back. A rollout without members is awaited only briefly, because no host may
    ever join.
    """
    last_progress_key: tuple[object, ...] = ()
    reverting = host.rollouts.get_if_rolling_back(rollout.group)
    if reverting is not None and host.proposer.is_queued(rollout):
        say(
            f"queued: this rollout will start after {rollout.group} has rolled back from "
            f"{reverting.target} to {rollout.base}"
        )

    def report_progress(latest: Rollout) -> None:
        nonlocal last_progress_key
        situation = get_situation(host, latest)
        text = f"{situation.state}: {situation.reason}"
        event = status.build_event(latest, host.rollouts.view(latest.group), situation)
        progress_key = (
            event.host,
            event.in_health_check,
            event.can_skip,
            event.traffic.errors if event.traffic else 0,
            NUMBER_PATTERN.sub("", text),
        )
        if progress_key != last_progress_key:
            last_progress_key = progress_key
            say(Progress(text, event))

    join_deadline = clock.now() + min(wait_s, JOIN_WAIT_S)

    def observe() -> ChangeOutcome:
        outcome = observe_rollout(host, rollout, report_progress)
        if outcome.state is ChangeState.APPLIED:
            warn_about_left_out(host, rollout.group, say)
        if outcome.state is ChangeState.UNCONFIRMED and clock.now() < join_deadline:
            return replace(outcome, state=ChangeState.PENDING)
        return outcome

    if wait_s > 0:
        await wait_for_change(host, observe, wait_s, say, reports_progress=False)
    current = host.rollouts.get_rollout(rollout.group) or rollout
    return build_detailed_status(host, rollout.group, current)


async def watch_restored_members(host: Host, group: ServiceGroup, say: ProgressCallback) -> None:
    """Raise ServiceError if a member fails within the health-check period after a rollback."""
    serving = {member.sys.member_id for member in host.census.serving_members(group)}
    subject = f"rollback of {group}"

    def observe() -> ChangeOutcome:
        members = [item for item in host.census.members(group) if item.sys.member_id in serving]
        for member in members:
            if judge_member(member) in PROCESS_FAILURES:
                name = member.sys.hostname
                reason = f"is complete, but the service has failed again on {name}"
                hint = f"on {name}: stead why {group.service}"
                return ChangeOutcome(ChangeState.FAILED, subject, reason, hint, codes=ROLLOUT_CODES)
        tally = Tally(rendered=tuple(member.sys.hostname for member in members))
        return ChangeOutcome(ChangeState.APPLIED, subject, "is complete", tally=tally)

    await wait_for_change(host, include_trial(observe), 0, say)


def warn_about_left_out(host: Host, group: ServiceGroup, say: ProgressCallback) -> None:
    """Name the hosts that a group's successful rollout has not updated."""
    if (rollout := host.rollouts.get_rollout(group)) is None:
        return
    names = tuple(entry.name for entry in rollout.all_outcomes if entry.step != RolloutStep.DONE)
    if names:
        reason = get_situation(host, rollout).reason or summarize_names(names)
        say(warning(f"not every host was updated: {reason}", left_out=names))
    if set(permits.name_unpermitted(host.ring, str(group))).difference(names):
        warn_about_unpermitted(host, str(group), say)


def observe_rollout(
    host: Host, rollout: Rollout, on_progress: Callable[[Rollout], None]
) -> ChangeOutcome:
    """Return a rollout's outcome. While it runs, `on_progress` receives its latest revision."""
    group = rollout.group
    if (error := host.proposer.queue.rejections.get(rollout.id)) is not None:
        raise error
    stored = host.rollouts.get_rollout(group)
    latest = stored or rollout
    build_outcome = partial(
        ChangeOutcome,
        subject=f"rollout of {group} to {rollout.target}",
        next_step=f"stead rollout status {group}",
        codes=ROLLOUT_CODES,
    )
    reason = get_situation(host, latest).reason
    if host.proposer.is_queued(rollout):
        reason = f"waiting for {group} to roll back to {rollout.base}; {reason}"
        return build_outcome(ChangeState.PENDING, reason=reason)
    if not host.proposer.is_same_request(rollout, latest):
        reason = (
            f"was superseded by the rollout of {latest.target}, started by {latest.author}: "
            f"{latest.proposal_reason}"
        )
        if host.proposer.will_resubmit(latest):
            return build_outcome(ChangeState.PENDING, reason=reason)
        return build_outcome(ChangeState.SUPERSEDED, reason=reason, data={"superseded": True})
    if latest.open and not latest.roster:
        if names := permits.name_unpermitted(host.ring, str(group)):
            return build_outcome(
                ChangeState.UNCONFIRMED,
                reason=f"stays open until a host has a permit: {summarize_names(names)}",
                next_step=permits.suggest_permits(str(group)),
            )
        return build_outcome(
            ChangeState.UNCONFIRMED,
            reason="cannot proceed because the group has no members; "
            "it stays open for the next member",
            next_step=(
                f"start the service with `stead svc start {group.service}`, or cancel the rollout "
                f"with `stead rollout abort {group}`"
            ),
        )
    if latest.open:
        on_progress(latest)
        return build_outcome(
            ChangeState.PENDING if stored else ChangeState.UNCONFIRMED, reason=reason
        )
    if latest.result is Result.DONE:
        return build_outcome(ChangeState.APPLIED)
    is_rolled_back = latest.result in (Result.ABORTED, Result.ROLLED_BACK)
    return build_outcome(
        ChangeState.ROLLED_BACK if is_rolled_back else ChangeState.FAILED,
        reason=f"{latest.result}: {reason}",
        data={"result": str(latest.result)},
    )
