"""The `stead releases` and `stead rollback` commands, which show and revert a project's changes."""

from __future__ import annotations

from typing import Any

import click

from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.cli.project.release_history import ReleaseRow, run_releases, run_rollback
from stead.files import variables
from stead.hosts.certificates import list_certificates
from stead.hosts.host import map_concurrently
from stead.hosts.options import show_equivalent_command
from stead.hosts.ring import encode_config
from stead.project import history
from stead.project.agent_protocol.operations import GetInventory
from stead.project.health.examination import check_database_url, check_site, list_endpoints
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, claims, missing_lines, settings, states
from stead.project.steps.rollout_progress import follow_rollout
from steadlib.cli import declare
from steadlib.cli.console import show_outcome, show_rows, warn
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.fleet.core.project_record import Record, State
from supervisor.model.messages.deploy import (
    GetRollout,
    RollBack,
    RolloutState,
    RolloutStatus,
    StartRollout,
)
from supervisor.model.verdict import Level


def build_rows(record: Record, *, nests_failures: bool) -> list[ReleaseRow]:
    """Return the history, starting with the newest entry.

    Scripts rely on the first row being the current state, so they get the failures nested.
    """
    states_by_number = {state.number: state for state in record.states}
    rows: list[ReleaseRow] = []
    failures: list[ReleaseRow] = []
    for entry in record.list_history():
        row = ReleaseRow(
            number=None,
            at=clock.format_timestamp(entry.at),
            by=entry.by,
            command=entry.command or "found on the hosts",
            commit=entry.deployment.commit[:7] + ("+" if entry.deployment.dirty else ""),
            release=application.format_short_release(entry.deployment.release),
            changed="failed",
        )
        if isinstance(entry, State):
            row.number = entry.number
            row.changed = history.describe_change(entry, states_by_number.get(entry.number - 1))
            row.failed_after, failures = failures, []
        (failures if nests_failures and row.number is None else rows).append(row)
    return rows


@declare.command(
    "releases", "List the deployments and changes of this project", section=declare.Section.DEPLOY
)
@env_option
@json_option
def releases(environment: str, *, as_json: bool) -> None:
    """List the project's last 20 states, starting with the current one.

    Each deployment and each change of the variables or hosts adds a state. Pass its number to
    `stead rollback` to return to it. Failed deployments are listed without a number.

    Example:  stead releases
    """
    if uses_fleet_engine():
        run_releases(environment, as_json=as_json)
        return
    with connect_hosts(environment, "stead rollout history GROUP") as hosts:
        if fork := hosts.describe_fork():
            warn(fork)
        entries = hosts.project_record.states
        running = {host.services[hosts.project.service].release for host in hosts.running}
        if entries and running and entries[-1].deployment.release not in running:
            warn(
                "the running release is not the latest in this list, because a change is in "
                f"progress or was interrupted; next: {hosts.project.format_command('status')}"
            )
        show_rows(
            build_rows(hosts.project_record, nests_failures=as_json),
            ("number", "at", "by", "command", "commit", "release", "changed"),
            as_json=as_json,
            empty_message=f"the history begins with the next {hosts.project.format_command('up')}",
        )


@declare.command(
    "rollback",
    "Roll back this project's last deployment or configuration change",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@click.argument("number", type=click.IntRange(min=1), required=False)
@env_option
@json_option
def rollback(number: int | None, environment: str, *, as_json: bool) -> None:
    """Return to the code and variables that `stead releases` lists as NUMBER.

    Without NUMBER, roll back the last deployment or `stead set`, even if it is still rolling out.
    The hosts and the data are not changed.

    \b
    Examples:
      stead rollback
      stead rollback 12
    """
    if uses_fleet_engine():
        run_rollback(environment, number, as_json=as_json)
        return
    with connect_hosts(environment, "stead rollout rollback GROUP") as hosts:
        host = hosts.choose_running_host()
        application.require_adopted_release(hosts)
        request = lock_and_choose_request(hosts, host, number)
        action = "rollback" if isinstance(request, RollBack) else "start"
        show_equivalent_command(["rollout", action, hosts.project.group], host.label)
        old_config = settings.read_applied_config(host, hosts.project.group)
        if request is not None:
            with (
                application.explain_failure(hosts),
                application.report_interrupt(hosts.project, is_rollback=True),
                follow_rollout(hosts, host) as on_progress,
            ):
                host.send(request, told=on_progress)
        if hosts.is_locked:
            states.record_state(hosts, "rollback")
        show_rollback_result(hosts, host, old_config, as_json=as_json)


def lock_and_choose_request(
    hosts: Hosts, host: Host, number: int | None
) -> RollBack | StartRollout | None:
    """Return the request that performs the rollback, or None if there is nothing to change.

    A rollout in progress is reverted without the lock. The command that started it holds the lock
    and will notice the rollback.
    """
    project = hosts.project
    rollout = host.send(GetRollout(group=project.group))
    if rollout.is_unfinished and number is None:
        return build_rollout_rollback(hosts)
    hosts.lock("rollback")
    application.await_rollout(hosts)
    missing_lines.require_data(hosts)
    latest = host.send(GetRollout(group=project.group))
    if latest.rollout_id != rollout.rollout_id and number is None:
        cause = f"was changed by {latest.by} in the meantime; nothing was rolled back"
        raise ConflictError(project.service, cause, next=project.format_command("status"))
    states.record_state(hosts, command="")
    entries = hosts.project_record.states
    if number is None:
        reject_failed_rollout(hosts, rollout)
    was_adopted = not entries or not entries[0].command
    if number is None and was_adopted and history.find_last_change(entries) is None:
        # An older version of Stead made the last change, so only its rollout is known.
        if rollout.from_release:
            application.require_same_binds(hosts, host, rollout.from_release)
        return build_rollout_rollback(hosts)
    target = history.choose_rollback_target(project, entries, number)
    return build_return_request(hosts, host, target, is_rollout_open=latest.is_unfinished)


def reject_failed_rollout(hosts: Hosts, rollout: RolloutStatus) -> None:
    """Raise ConflictError if the last change was a rollout that never took effect."""
    project = hosts.project
    if any(
        state.command in ("up", "set", "rollback", "restore")
        and state.rollout_id == rollout.rollout_id
        for state in hosts.project_record.states
    ):
        return  # A later change needed no rollout.
    if rollout.result in (RolloutState.ROLLED_BACK, RolloutState.ABORTED):
        raise ConflictError(
            project.service,
            "the last rollout has already been rolled back",
            next=f"to go back further, pass a number from {project.format_command('releases')}",
        )
    if rollout.result == RolloutState.FAILED:
        next_step = f"{project.format_command('logs')} --failed"
        raise ConflictError(
            project.service, "has no previous healthy state to roll back to", next=next_step
        )


def build_rollout_rollback(hosts: Hosts) -> RollBack:
    return RollBack(
        group=hosts.project.group,
        policy=application.choose_rollback_policy(hosts),
        by=hosts.user_name,
        wait_s=settings.compute_rollout_timeout_s(hosts),
    )


def build_return_request(
    hosts: Hosts, host: Host, target: State, *, is_rollout_open: bool
) -> StartRollout | None:
    """Return the rollout to an earlier state, or None if the hosts already run it."""
    project, release = hosts.project, target.deployment.release
    table = history.build_rollback_config(hosts.project_record.states, target)
    changes_config = table != settings.read_applied_config(host, project.group)
    releases = {other.services[project.service].release for other in hosts.running}
    if releases == {release} and not changes_config and not is_rollout_open:
        return None
    stored_secrets = host.list_secrets(project.group)
    for key, name in variables.map_keys_to_secret_names(table).items():
        if name not in stored_secrets and key.partition(".")[0] == "env":
            raise ConflictError(
                f"release {target.number}",
                f"needs a value of {key.removeprefix('env.')} that is no longer stored",
                next=history.suggest_redeployment(project, target),
            )
    inventories = map_concurrently(hosts.running, lambda other: other.call(GetInventory()))
    if any(release not in inventory.installed for inventory in inventories):
        raise ConflictError(
            f"release {target.number}",
            "is no longer installed on all hosts",
            next=history.suggest_redeployment(project, target),
        )
    application.require_same_binds(hosts, host, release)
    claims.reject_foreign_port(hosts, claims.read_claims(hosts), table.get("port"))
    return StartRollout(
        group=project.group,
        release=release,
        body=encode_config(project.group, table) if changes_config else None,
        replace=changes_config,
        config=None if changes_config else host.services[project.service].config or None,
        policy=application.choose_rollback_policy(hosts),
        despite=True,
        now=True,
        why=f"rollback to release {target.number} by {hosts.user_name}",
        by=hosts.user_name,
        wait_s=settings.compute_rollout_timeout_s(hosts),
    )


def show_rollback_result(
    hosts: Hosts, host: Host, old_config: dict[str, Any], *, as_json: bool
) -> None:
    """Show the release that now runs, the reverted settings, and what is still broken."""
    host.refresh_services()
    release = host.services[hosts.project.service].release
    deployment = hosts.project_record.find_deployment(release)
    source = f" ({deployment.source})" if deployment is not None and deployment.commit else ""
    reverted_keys = variables.list_changed_keys(
        old_config, settings.read_applied_config(host, hosts.project.group)
    )
    text = (
        f"{hosts.project.service} is running "
        f"{application.format_short_release(release or '')}{source}"
    )
    if reverted_keys:
        text += f"; reverted: {', '.join(reverted_keys)}"
    show_outcome({"release": release, "changed": reverted_keys}, text, as_json=as_json)
    certificates = list_certificates(host) if hosts.project.domains else {}
    endpoints = list_endpoints(hosts, certificates)
    for check in (*check_database_url(hosts, host), *check_site(hosts, endpoints)):
        if check.result is Level.FAILED:
            warn(check.summary)
