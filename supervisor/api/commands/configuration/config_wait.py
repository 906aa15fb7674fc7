"""Wait for a group's members to apply a configuration, and report the outcome."""

from __future__ import annotations

import dataclasses
from functools import partial
from typing import Final

from msgspec import structs

from steadlib.errors import ConflictError, ErrorCode
from supervisor.api.commands import update_view
from supervisor.api.commands.configuration.config_change import ConfigEdit, contains_edit
from supervisor.api.commands.deploy_view import wait_for_rollout
from supervisor.api.host import Host
from supervisor.api.waiter import include_trial, wait_for_change, warn_about_unpermitted
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.model.groups import acknowledgements
from supervisor.model.groups.change_outcome import (
    CONFIG_CODES,
    ChangeOutcome,
    ChangeState,
    judge_tally,
)
from supervisor.model.groups.config import NO_REVISION, ConfigDocument
from supervisor.model.messages.config import ConfigChange, ConfigResult
from supervisor.model.messages.deploy import RolloutStatus
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.core.restart_or_reload import FileAction
from supervisor.service.logs.query import suggest_log_command

RETRY_HINT: Final = "stead config history {}; then repeat the command"


async def wait_for_members(
    host: Host,
    edit: ConfigEdit,
    rollout: Rollout | None,
    result: ConfigResult,
    request: ConfigChange,
    say: ProgressCallback,
) -> ConfigResult:
    """Add the members' reports to the result, and the status of any rollout."""
    wait_s = request.wait_s
    if not result.changed:  # The command may be a repetition of one that timed out.
        rollout = find_rollout(host, edit.group, result.version, must_be_open=True)
    if rollout is not None:
        rollout_status = await wait_for_config_rollout(host, edit, rollout, wait_s, say)
        result = structs.replace(result, rollout=rollout_status)
        return _add_tally(result, observe_edit(host, edit, result.version)) if wait_s else result
    if wait_s > 0:
        if not host.census.reachable_members(edit.group):
            say(
                f"no service is running in {edit.group}; the configuration will be validated when "
                "a service starts"
            )
        observe = partial(observe_edit, host, edit, result.version)
        is_harmless = {effect.effect for effect in result.effects} == {FileAction.NOTHING}
        observe_outcome = (
            include_trial(observe) if request.awaits_trial and not is_harmless else observe
        )
        warn_about_unpermitted(host, str(edit.group), say)
        return _add_tally(result, await wait_for_change(host, observe_outcome, wait_s, say))
    return result


def _add_tally(result: ConfigResult, outcome: ChangeOutcome) -> ConfigResult:
    tally = outcome.tally
    return structs.replace(
        result,
        hosts=tally.host_count,
        accepted=len(tally.accepted),
        rendered=len(tally.rendered),
        failed=[],  # A failure would have raised an error.
        superseded=list(tally.superseded),
        awaited_members=list(tally.pending),
    )


async def wait_for_stored_config(
    host: Host, group: ServiceGroup, version: int | None, wait_s: float, say: ProgressCallback
) -> None:
    """Wait for the outcome of a version. For None, wait for a change that is still in progress."""
    latest = host.proposer.latest_config(group)
    document = host.group_configs.get_document(group, version) if version else latest
    if document is None:
        return
    edit = ConfigEdit(group=group, body=document.text.encode(), replaces_all=True)
    rollout = find_rollout(host, group, document.version, must_be_open=not version)
    if rollout is not None:
        await wait_for_config_rollout(host, edit, rollout, wait_s, say)
    elif version and document.uses_rollout:
        if not contains_edit(latest, edit):
            raise ConflictError(
                f"configuration {version} of {group}",
                "was superseded by a rollout that does not include your change",
                next=RETRY_HINT.format(group),
            )
        await wait_for_stored_config(host, group, None, wait_s, say)
    elif version or document.version == host.group_configs.current_version(group):
        observe = partial(observe_edit, host, edit, document.version)
        is_new = version is not None or observe().state is not ChangeState.APPLIED
        warn_about_unpermitted(host, str(group), say)
        await wait_for_change(host, include_trial(observe) if is_new else observe, wait_s, say)


def find_rollout(
    host: Host, group: ServiceGroup, version: int, *, must_be_open: bool
) -> Rollout | None:
    """Return the group's latest or queued rollout if it introduces this version."""
    if (rollout := host.rollouts.get_rollout(group)) is None:
        return None
    queued = host.proposer.queue.get_request(group)
    if queued is not None and queued.target.config == version:
        return dataclasses.replace(rollout, id=queued.id, target=queued.target)
    is_introduced = rollout.target.config == version and rollout.base.config != version
    return rollout if is_introduced and (rollout.open or not must_be_open) else None


async def wait_for_config_rollout(
    host: Host, edit: ConfigEdit, rollout: Rollout, wait_s: float, say: ProgressCallback
) -> RolloutStatus:
    """Wait for a rollout and return its status, like `wait_for_rollout`.

    If the rollout is superseded by one that also contains the requested values, wait for the new
    rollout instead.
    """
    if rollout.mode is Mode.PAUSED:
        wait_s = 0
    deadline = clock.now() + wait_s
    while True:
        try:
            return await wait_for_rollout(host, rollout, wait_s, say)
        except ConflictError as error:
            if error.error_code != ErrorCode.ROLLOUT_SUPERSEDED:
                raise
            successor = host.rollouts.get_rollout(edit.group)
            if successor is None:
                raise
            if not contains_edit(host.proposer.latest_config(edit.group), edit):
                raise ConflictError(
                    error.thing,
                    f"{error.cause}; the new rollout does not include your change",
                    next=RETRY_HINT.format(edit.group),
                ) from None
            say(
                f"your change is included in {successor.target}, which {successor.author} is "
                "rolling out instead"
            )
            rollout = successor
            wait_s = max(1, round(deadline - clock.now()))


def observe_edit(host: Host, edit: ConfigEdit, version: int) -> ChangeOutcome:
    """Return the outcome of a version, or of a successor that also has the requested values."""
    outcome = observe_config(host, edit.group, version)
    if outcome.state is ChangeState.SUPERSEDED:
        latest = host.proposer.latest_config(edit.group)
        if latest is not None and contains_edit(latest, edit):
            return observe_config(host, edit.group, latest.version)
    return outcome


def observe_config(host: Host, group: ServiceGroup, version: int) -> ChangeOutcome:
    """Return the outcome of a version that is applied without a rollout."""
    tally = acknowledgements.tally_acknowledgements(host.census.members(group), version)
    state, reason = judge_tally(tally), str(tally)
    hint = f"to see which hosts use this version: stead config history {group}"
    if (rollback := find_rollback(host, group, version)) is not None:
        failure, hook = rollback.failure or rollback.reason, rollback.failed_hook
        state, reason = (
            ChangeState.ROLLED_BACK,
            f"{failure}; rolled back as version {rollback.version}",
        )
        hint = get_failure_hint(host, group, rollback) or suggest_log_command(group.service, hook)
    elif tally.failed:
        working_version = find_last_working_version(host, group, version)
        undo = f"stead config revert {group} {working_version}, or " if working_version else ""
        reason, hint = f"{tally}; it was not rolled back", f"{undo}apply a corrected configuration"
    elif tally.superseded and host.group_configs.current_version(group) <= version:
        state = ChangeState.PENDING  # The newer version may be a rollback that has yet to arrive.
    elif tally.superseded:
        state = ChangeState.SUPERSEDED
        reason = f"was replaced by version {host.group_configs.current_version(group)}"
    data = {"version": version, "accepted": len(tally.accepted), "rendered": len(tally.rendered)}
    subject = f"configuration {version} of {group}"
    return ChangeOutcome(state, subject, reason, hint, tally, CONFIG_CODES, data)


def find_rollback(host: Host, group: ServiceGroup, version: int) -> ConfigDocument | None:
    """Return the document that rolled back the given version, if any."""
    for document in host.group_configs.documents(group):
        if version != NO_REVISION and document.reverted_version == version:
            return document
    return None


def get_failure_hint(host: Host, group: ServiceGroup, rollback: ConfigDocument) -> str:
    """Return the local service's troubleshooting hint if this host made the rollback."""
    service = update_view.find_local_service(host, group)
    if service is not None and rollback.author == f"stead@{host.sys.hostname}":
        return service.config_trial.suggested_command
    return ""


def find_last_working_version(host: Host, group: ServiceGroup, version: int) -> int | None:
    """Return the last earlier version that worked on this host, if it is still stored."""
    service = update_view.find_local_service(host, group)
    working_version = service.records.current.proven if service is not None else None
    if (
        working_version
        and working_version < version
        and working_version in host.group_configs.versions(group)
    ):
        return working_version
    return None
