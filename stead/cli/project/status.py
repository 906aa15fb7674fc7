"""The `stead status` command."""

from __future__ import annotations

from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts, no_service_argument
from stead.cli.project.options import env_option
from stead.cli.project.status_report import StatusReport, StatusRow, show_report
from stead.files import project_directory
from stead.project.health.examination import (
    Examination,
    examine,
    is_backup_host_connected,
    list_service_names,
)
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, refresh, web
from steadlib.cli import declare
from steadlib.cli.console import warn
from steadlib.cli.duration import describe_duration
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError
from supervisor.base import clock
from supervisor.features.projects.checks import (
    CheckKind,
    judge_project,
)
from supervisor.features.projects.services import is_service_healthy
from supervisor.model.messages.deploy import GetRollout, RolloutState
from supervisor.model.reverse_proxy import MAINTENANCE_KEY
from supervisor.model.secrets import webhook
from supervisor.model.verdict import Level
lazy from stead.cli.project.status_gathering import fetch_report


@declare.command(
    "status", "Show the status of this project on all its hosts", section=declare.Section.DEPLOY
)
@no_service_argument
@env_option
@json_option
def status(environment: str, *, as_json: bool) -> int:
    """Check the project, and show its release, services, certificates and last backup.

    The hosts check themselves, and this machine requests the site from each of them. The exit code
    is 12 if a check fails, for example because of failing requests, a closed port, a full disk or a
    lost host. Each cause is printed first, with its symptoms and its remedy. A project that is "at
    risk" or "unverified" does not affect the exit code.

    This is equivalent to running `stead svc status`, `rollout status` and `certificate list` on the
    hosts.
    """
    if uses_fleet_engine():
        checkout = project_directory.find_project(environment, local_command="stead svc status")
        return show_report(fetch_report(checkout), as_json=as_json)
    with connect_hosts(environment, "stead svc status", is_quiet=True) as hosts:
        hosts.refuse_if_in_fleet("beside its fleet file, run stead --env fleet.toml status")
        if not hosts.running:
            for error in hosts.unreachable.values():
                warn(str(error))
        host = hosts.choose_running_host()
        examination = examine(hosts, host)
        # This check can be slow, and must not delay the diagnosis of an outage.
        has_failed = judge_project(examination.checks) is Level.FAILED
        report = StatusReport(
            checks=examination.checks,
            overview=build_overview(hosts, host, examination),
            rows=build_service_rows(hosts),
            losses=examination.losses,
            updates=[] if has_failed else refresh.list_outdated_warnings(hosts),
        )
        return show_report(report, as_json=as_json)


def build_service_rows(hosts: Hosts) -> list[StatusRow]:
    rows: list[StatusRow] = []
    for host in hosts.configured:
        for name in list_service_names(hosts, host):
            if (row := host.services.get(name)) is None:
                rows.append(StatusRow(host.label, name, "not loaded"))
                continue
            is_healthy = is_service_healthy(row)
            release = application.format_short_release(row.release) if row.release else None
            reason = "" if is_healthy else row.because
            rows.append(
                StatusRow(host.label, name, row.state, release, because=reason, well=is_healthy)
            )
    return rows + [
        StatusRow(login.label, hosts.project.service, "unreachable", because=error.cause)
        for login, error in hosts.unreachable.items()
    ]


def build_overview(hosts: Hosts, host: Host, examination: Examination) -> dict[str, object]:
    """Return the project-wide status fields by their displayed names."""
    project = hosts.project
    release = host.services[project.service].release
    overview: dict[str, object] = {
        "project": f"{project.name}, {project.environment}",
        "release": release,
    }
    if (deployment := hosts.project_record.find_deployment(release)) is not None:
        age = describe_duration(max(0, round(clock.wall() - deployment.at)))
        overview["deployed"] = f"{deployment.source} by {deployment.by}, {age} ago"
    if restore_summary := describe_restore(hosts):
        overview["restore"] = restore_summary
    if rollout_summary := describe_incomplete_rollout(hosts, host):
        overview["rollout"] = rollout_summary
    if project.domains and web.read_rules(hosts).get(MAINTENANCE_KEY):
        overview["maintenance"] = f"on; to end it: {project.format_command('maintenance off')}"
    overview["addresses"] = [
        f"{endpoint}, certificate expires {examination.certificates[endpoint.name].expires}"
        if endpoint.has_tls
        else str(endpoint)
        for endpoint in examination.endpoints
    ]
    passed = [check for check in examination.checks if check.result is Level.PASSED]
    if visits := [check.saw for check in passed if check.kind == CheckKind.SITE]:
        overview["visits"] = visits
    if (backup := examination.backup) is not None:
        absent = "not set up" if is_backup_host_connected(hosts) else "unknown"
        overview["backup"] = (
            backup.summarize(examination.backup_read_at) if backup.place else absent
        )
        if backup.notes:
            overview["backup_notes"] = list(backup.notes)
    if examination.losses:
        overview["data_at_risk"] = [loss.summary for loss in examination.losses]
    has_webhook = webhook.URL_SECRET_NAME in host.list_secrets(webhook.SECRETS_GROUP)
    overview["notifications"] = (
        "sent to a webhook"
        if has_webhook
        else f"no webhook; to configure one: {project.format_command('notify')}"
    )
    return overview


def describe_restore(hosts: Hosts) -> str:
    """Describe the last restore if it was rolled back or is unfinished, and otherwise return ""."""
    record = hosts.project_record
    if (failed := record.rolled_back_restore) is not None:
        return (
            f"the restore of backup {failed.backup} by {failed.by} at "
            f"{clock.format_timestamp(failed.at)} was rolled back"
        )
    if record.unfinished_restore:
        return (
            f"backup {record.restored_backup} was restored; "
            f"to finish the remaining steps, run: {hosts.project.format_command('up')}"
        )
    return ""


def describe_incomplete_rollout(hosts: Hosts, host: Host) -> str:
    """Describe the last rollout, or return "" if there is none or it has succeeded."""
    try:
        rollout = host.send(GetRollout(group=hosts.project.group))
    except NotFoundError:  # The application is stopped, and has never had a rollout.
        return ""
    if not rollout.rollout_id or rollout.result == RolloutState.DONE:
        last_states = hosts.project_record.states[-1:]
        rollbacks = [state for state in last_states if state.command == "rollback"]
        return f"rolled back by {rollbacks[0].by}" if rollbacks else ""
    if rollout.is_manual_rollback:
        return f"rolled back by {rollout.by}"
    return f"{rollout.result}: {rollout.reason}"
