"""The `stead status`, `logs`, `run` and `down` commands.

Each is a shortcut that runs lower-level commands on the hosts of the project in the current
directory. The project record holds the project's state and deployment history, and is stored on the
hosts. The data host is the one host that stores the project's data.
"""

from __future__ import annotations

import heapq
import json
import re
import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import click
from click import Context
from msgspec import Struct

from stead.project import site_rules
from stead.project.agent_protocol.operations import ReadLogs
from stead.project.cli.options import env_option, show_equivalent_command, yes_option
from stead.project.configuration import project_directory
from stead.project.configuration.project_file import BACKUPS_DISABLED, PROJECT_FILE, Login
from stead.project.confirmation import confirm_plan
from stead.project.hosts import Host, Hosts, map_concurrently
from stead.project.preflight import PROGRAM
from stead.project.ssh_transport.old_agent import format_logs_command
from stead.project.steps import (
    abandoned_hosts,
    application,
    backups,
    capabilities,
    health,
    operators,
    private_network,
    refresh,
    settings,
    states,
    web,
)
from steadlib.cli import declare
from steadlib.cli.console import (
    say,
    show_fields,
    show_json,
    show_lines,
    show_outcome,
    show_rows,
    warn,
)
from steadlib.cli.duration import describe_duration
from steadlib.cli.options import json_option
from steadlib.cli.text_layout import escape_controls
from steadlib.errors import EXIT_DIFFERS, NotFoundError, UsageError
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.base.duration import normalize_time
from supervisor.model.groups.web_routes import can_be_certified
from supervisor.model.messages.deploy import GetRollout, RolloutState
from supervisor.model.messages.service import StopService
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.projects.services import (
    WEB_SERVER,
    is_service_healthy,
    select_project_services,
)
from supervisor.monitoring.notifications import message

host_option = click.option("--host", metavar="HOST", help="Use only this host of the project.")


class StatusRow(Struct):
    host: str
    service: str
    state: str
    release: str | None = None
    because: str = ""  # The reason why the service is not healthy.
    well: bool = False  # Whether the service is healthy.


def reject_service_name(context: Context, _: object, name: str | None) -> None:
    """Reject a service name, as in `stead logs web`, and suggest the local `svc` command."""
    if name is not None:
        raise UsageError(
            context.command_path,
            "applies to the project in the current directory and does not take a service name",
            next=f"stead svc {context.info_name} {name}",
        )


no_service_argument = click.argument(
    "service", required=False, metavar="", expose_value=False, callback=reject_service_name
)


def connect_hosts(
    environment: str, local_command: str = "", host: str | None = None, *, is_quiet: bool = False
) -> Hosts:
    """Connect to the project's reachable hosts. Use the result as a context manager."""
    checkout = project_directory.find_project(environment, local_command=local_command)
    project = checkout.project
    if host is not None:
        chosen = tuple(login for login in project.hosts if login.label == Login.parse(host).label)
        if not chosen:
            suggestion = did_you_mean(host, [login.label for login in project.hosts])
            raise NotFoundError(f"host {host}", f"is not in {PROJECT_FILE}{suggestion}")
        project = replace(project, hosts=chosen)
    hosts = Hosts(project, checkout.path)
    try:
        hosts.connect(is_quiet=is_quiet)
    except BaseException:
        hosts.close()
        raise
    return hosts


@declare.command(
    "status", "Show the status of this project on all its hosts", section=declare.Section.DEPLOY
)
@no_service_argument
@env_option
@json_option
def status(environment: str, *, as_json: bool) -> int:
    """Show the release, the services on each host, the certificates and the last backup.

    The exit code is 12 if something needs attention, such as failing requests, repeated crashes, a
    full disk or a lost host. The problems are printed first, starting with the likely cause.
    Warnings, such as a limit that is not in force or a reboot that is due, do not affect the exit
    code.

    This is equivalent to running `stead svc status`, `rollout status` and `certificate list` on the
    hosts.
    """
    with connect_hosts(environment, "stead svc status", is_quiet=True) as hosts:
        project = hosts.project
        if not hosts.running:
            for error in hosts.unreachable.values():
                warn(str(error))
        host = hosts.choose_running_host()
        rows = build_service_rows(hosts)
        overview, other_problems = build_overview(hosts, host)
        # This comes first, because the other hosts take some seconds to notice the loss.
        problems = describe_missing_data_host(hosts)
        problems += private_network.list_problems(hosts)
        problems += health.list_host_problems(hosts)
        problems += [
            f"{row.service} on {row.host} is {'degraded' if row.state == 'ready' else row.state}"
            for row in rows
            if not row.well
        ]
        if "maintenance" not in overview:
            certificates = web.list_certificates(host) if project.domains else {}
            secure_domains = [name for name, row in certificates.items() if row.expires]
            problems += health.list_site_problems(hosts, secure_domains)
        is_failing = bool(problems) and not hosts.unreachable
        problems += other_problems
        overview = {"health": "needs attention" if problems else "healthy", **overview}
        warnings = capabilities.list_host_warnings(hosts) + operators.list_warnings(hosts)
        if not problems:  # The check can be slow, and must not delay the diagnosis of an outage.
            warnings += refresh.list_outdated_warnings(hosts)
        if as_json:
            show_json({**overview, "services": rows, "problems": problems, "warnings": warnings})
        else:
            for problem in (*problems, *warnings):
                warn(problem)
            show_equivalent_command(["svc", "status"], "each host")
            show_fields(overview, as_json=False)
            show_rows(
                rows,
                ("host", "service", "state", "release", "because"),
                as_json=False,
                empty_message="",
            )
            if is_failing:
                say(f"next: {project.format_command('logs')}")
    return EXIT_DIFFERS if problems else 0


def build_service_rows(hosts: Hosts) -> list[StatusRow]:
    service = hosts.project.service
    rows: list[StatusRow] = []
    shared = (WEB_SERVER, NETWORK_SERVICE) if hosts.uses_private_network else (WEB_SERVER,)
    for host in hosts.configured:
        names: list[str] = []
        if service in host.services:
            names.append(service)
        else:
            rows.append(StatusRow(host.label, service, "not loaded"))
        names += [
            name
            for name in (*select_project_services(service, host.services), *shared)
            if name in host.services and name != service
        ]
        for name in names:
            row = host.services[name]
            is_healthy = is_service_healthy(row)
            release = application.format_short_release(row.release) if row.release else None
            reason = "" if is_healthy else row.because
            rows.append(
                StatusRow(host.label, name, row.state, release, because=reason, well=is_healthy)
            )
    return rows + [
        StatusRow(login.label, service, "unreachable", because=error.cause)
        for login, error in hosts.unreachable.items()
    ]


def build_overview(hosts: Hosts, host: Host) -> tuple[dict[str, object], list[str]]:
    """Return the project-wide status fields by their displayed names, and a list of problems."""
    project = hosts.project
    problems = list_database_url_warnings(hosts, host)
    problems += filter(None, [hosts.describe_fork()])
    problems += describe_unlisted_hosts(hosts)
    problems += [
        f"{login.label} is back online and runs {project.service} with other data; "
        f"next: {project.format_command('up')}"
        for login in abandoned_hosts.list_running(hosts)
    ]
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
    if project.domains and web.read_rules(hosts).get(site_rules.MAINTENANCE_KEY):
        overview["maintenance"] = f"on; to end it: {project.format_command('maintenance off')}"
    overview["addresses"], certificate_problems = describe_domains(hosts, host)
    problems += certificate_problems
    if project.backup_schedule != BACKUPS_DISABLED and is_backup_host_connected(hosts):
        backup_fields, backup_problems = describe_backups(hosts)
        overview |= backup_fields
        problems += backup_problems
    has_webhook = message.URL_SECRET_NAME in host.list_secrets(message.SECRETS_GROUP)
    overview["notifications"] = (
        "sent to a webhook"
        if has_webhook
        else f"no webhook; to configure one: {project.format_command('notify')}"
    )
    return overview, problems


def is_backup_host_connected(hosts: Hosts) -> bool:
    """Return whether the one host that knows about the backups is reachable."""
    if data_host := hosts.project_record.data_host:
        return data_host == hosts.data_host.id
    return hosts.project.hosts[0] not in hosts.unreachable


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


def describe_missing_data_host(hosts: Hosts) -> list[str]:
    record = hosts.project_record
    member = record.hosts.get(record.data_host)
    if member is None or any(host.id == record.data_host for host in hosts.connected):
        return []
    if Login.parse(member.login) not in hosts.project.hosts:
        return []  # It is reported as an unlisted host.
    host_options = "".join(f" --host {host.ssh.login}" for host in hosts.configured)
    restore = f"{hosts.project.format_command('restore')}{host_options}"
    return [
        f"the host with the data, {member.login}, is missing; if it is permanently lost: {restore}"
    ]


def describe_unlisted_hosts(hosts: Hosts) -> list[str]:
    """Return a problem for each host that is in the project record but not in stead.toml."""
    configured_labels = {login.label for login in hosts.project.hosts}
    unconnected_logins = [
        member.login
        for host_id, member in hosts.project_record.hosts.items()
        if host_id not in {peer.id for peer in hosts.connected}
    ]
    return [
        f"{login} belongs to the project but is not listed in {PROJECT_FILE}; next: "
        f"{advise_unlisted_host(hosts, login)}"
        for login in unconnected_logins
        if Login.parse(login).label not in configured_labels
    ]


def describe_incomplete_rollout(hosts: Hosts, host: Host) -> str:
    """Describe the last rollout, or return "" if there is none or it has succeeded."""
    rollout = host.send(GetRollout(group=hosts.project.group))
    if not rollout.rollout_id or rollout.result == RolloutState.DONE:
        last_states = hosts.project_record.states[-1:]
        rollbacks = [state for state in last_states if state.command == "rollback"]
        return f"rolled back by {rollbacks[0].by}" if rollbacks else ""
    if rollout.is_manual_rollback:
        return f"rolled back by {rollout.by}"
    return f"{rollout.result}: {rollout.reason}"


def describe_backups(hosts: Hosts) -> tuple[dict[str, object], list[str]]:
    """Return the status fields `backup` and, if there are notes, `backup_notes`, and problems."""
    state, now_s = backups.read_backup_state(hosts)
    has_location = bool(state.place)
    fields: dict[str, object] = {"backup": state.summarize(now_s) if has_location else "not set up"}
    problems: list[str] = []
    if warning := backups.get_backup_warning(hosts, state, now_s):
        next_command = hosts.project.format_command("backup" if has_location else "up")
        problems.append(f"{warning}; next: {next_command}")
    if state.notes:
        fields["backup_notes"] = list(state.notes)
    return fields, problems


def describe_domains(hosts: Hosts, host: Host) -> tuple[list[str], list[str]]:
    """Return the URL of each of the project's domains, and the problems with their certificates."""
    project = hosts.project
    certificates = web.list_certificates(host) if project.domains else {}
    addresses: list[str] = []
    problems: list[str] = []
    for domain in project.domains:
        row = certificates.get(domain)
        if row and row.expires:  # The expiry date is None until a certificate is issued.
            addresses.append(f"https://{domain}, certificate expires {row.expires}")
        else:
            addresses.append(f"http://{domain}")
        if project.certificate_authority == "none":
            continue
        if row:
            if row.warning or not row.expires:
                reason = row.warning or row.state or "not issued"
                problems.append(f"certificate for {domain}: {reason}")
        elif can_be_certified(domain):
            problems.append(f"certificate for {domain}: not issued")
    return addresses, problems


def advise_unlisted_host(hosts: Hosts, login: str) -> str:
    project = hosts.project
    if any(
        member.login == login and member.departed for member in hosts.project_record.hosts.values()
    ):
        return (
            f"if the host is back online, run {project.format_command('up')} to stop it; "
            f"if it is permanently lost: {project.format_command('host remove')} --forget {login}"
        )
    return (
        hosts.project_record.unfinished_restore
        or f"git pull; or, to remove the host: {project.format_command('host remove')} {login}"
    )


@declare.command(
    "logs",
    "Show this project's logs from all its hosts",
    section=declare.Section.DEPLOY,
    synonyms="log",
)
@no_service_argument
@click.option("-f", "--follow", is_flag=True, help="Follow the log output.")
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(min=0),
    metavar="N",
    help="Show the last N lines from each host.",
)
@click.option(
    "--since",
    metavar="SPAN|TIME",
    help="Show logs since a relative time (10m) or a UTC timestamp (2026-01-31T23:00).",
)
@click.option("--failed", is_flag=True, help="Show the output of the last failed start.")
@click.option(
    "--process", metavar="NAME", help="Show only the logs of this process, such as worker."
)
@click.option("--web-server", is_flag=True, help="Show the access log of the reverse proxy.")
@host_option
@env_option
@json_option
def logs(
    environment: str, host: str | None, *, web_server: bool, as_json: bool, **options: Any
) -> None:
    """Show the application's logs from all hosts.

    This is equivalent to running `stead svc logs` on each host.

    Example:  stead logs -f
    """
    # Normalize the time here, because older versions of Stead on the hosts accept fewer formats.
    if options["since"]:
        options["since"] = normalize_time(
            options["since"], datetime.fromtimestamp(clock.wall(), UTC), option="--since"
        )
    with connect_hosts(environment, "stead svc logs NAME", host) as hosts:
        hosts.choose_running_host()  # This raises an error if the application is not loaded.
        request = ReadLogs(
            WEB_SERVER if web_server else hosts.project.service, json=as_json, **options
        )
        show_equivalent_command(format_logs_command(request), "each host")
        show_merged_logs(hosts, request)


def show_merged_logs(hosts: Hosts, request: ReadLogs) -> None:
    """Print the logs of all hosts, as lines arrive with `--follow` and otherwise sorted by time."""
    # The (sort key, formatted line) pairs of each host.
    lines_by_host = {source: list[tuple[str, str]]() for source in hosts.running}
    output_lock = threading.Lock()

    def handle_line(source: Host, line: str) -> None:
        with output_lock:
            formatted = add_host_label(
                source.label, line, as_json=request.json, is_only_host=len(hosts.running) == 1
            )
            if request.follow:
                show_lines([formatted])
            else:
                # An empty sort key keeps the output of each host's failed start together.
                sort_key = "" if request.failed else extract_timestamp(line)
                lines_by_host[source].append((sort_key, formatted))

    def read(log_host: Host) -> NotFoundError | None:
        try:
            log_host.call(request, sink=make_line_sink(lambda line: handle_line(log_host, line)))
        except NotFoundError as error:
            # With --failed, some hosts may have no failed start to show.
            return error
        return None

    errors = map_concurrently(hosts.running, read)
    if all(errors) and errors[0] is not None:
        raise errors[0]
    # Merging preserves the order of each host's lines.
    show_lines(
        formatted for _, formatted in heapq.merge(*lines_by_host.values(), key=lambda pair: pair[0])
    )


def extract_timestamp(line: str) -> str:
    """Return the timestamp of a text or JSON log line, or "" if it has none.

    Using only the timestamp as the sort key keeps simultaneous lines in order.
    """
    match = re.search(r"\d{4}-\d\d-\d\dT[\d:.]+", line)
    return match[0] if match else ""


def add_host_label(label: str, line: str, *, as_json: bool, is_only_host: bool) -> str:
    if as_json:
        return json.dumps({"host": label, **json.loads(line)})
    return escape_controls(line if is_only_host else f"{label} {line}")


def make_line_sink(on_line: Callable[[str], None]) -> Callable[[bytes], None]:
    """Return a function that accepts chunks of bytes and calls `on_line` for each whole line."""
    partial_line = bytearray()

    def feed(chunk: bytes) -> None:
        *lines, remainder = bytes(partial_line + chunk).split(b"\n")
        partial_line[:] = remainder
        for line in lines:
            on_line(line.decode(errors="replace"))

    return feed


@declare.command(
    "run",
    "Run a command on a host in the application's environment",
    section=declare.Section.DEPLOY,
    synonyms="shell console",
    forwards_arguments=True,
)
@host_option
@env_option
@click.argument("command", nargs=-1, required=True)
def run(command: tuple[str, ...], host: str | None, environment: str) -> int:
    """Run COMMAND on one host with the application's user, directory, variables and secrets.

    The exit code is that of COMMAND. Options for `stead` must come before COMMAND. This is
    equivalent to running `stead svc exec` on the host.

    Example:  stead run python manage.py shell
    """
    with connect_hosts(environment, "stead sup run", host) as hosts:
        target = hosts.choose_running_host()
        args = ["svc", "exec", hosts.project.service, *command]
        show_equivalent_command(args, target.label)
        return target.ssh.run_attached([PROGRAM, *args])


def list_database_url_warnings(hosts: Hosts, host: Host) -> list[str]:
    """Return a warning if the project has a database but DATABASE_URL is not set.

    Without the variable, the application may write to SQLite instead.
    """
    project = hosts.project
    if not hosts.project_record.database or not project.database:
        return []
    if "DATABASE_URL" in settings.read_applied_config(host, project.group).get("env", {}):
        return []
    return [
        (
            f"DATABASE_URL is not set, so {project.service} is not using its PostgreSQL database; "
            f"next: {project.format_command('up')}"
        )
    ]


@declare.command(
    "down",
    "Stop this project on all its hosts, keeping its data",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@env_option
@yes_option
@json_option
def down(environment: str, *, yes: bool, as_json: bool) -> None:
    """Stop the application, its databases and its backups on all hosts.

    They stay stopped after a reboot. Data and secrets are kept for the next `stead up`. This is
    equivalent to running `stead svc unload` on the hosts.
    """
    with connect_hosts(environment, "stead svc stop NAME") as hosts:
        project = hosts.project
        confirm_plan(
            [f"stop {project.service} on {', '.join(host.label for host in hosts.configured)}"],
            yes=yes,
        )
        hosts.lock("down")
        operators.require_key(hosts)  # Without it, the user could not start the project again.
        map_concurrently(hosts.configured, Host.refresh_services)
        show_equivalent_command(["svc", "unload", project.service], "each host")
        stopped = [host.label for host in hosts.running]
        states.record_state(hosts, command="")
        application.unload(hosts)  # Stop the application before the databases that it uses.
        for host in hosts.configured:
            for name in select_project_services(
                project.service, host.services.keys() - {project.service}
            ):
                host.send(StopService(name=name))
        hosts.require_all_connected(f"{project.service} may still be running on that host")
        show_outcome(
            {"stopped": stopped},
            f"{project.service} is stopped; to start it again: {project.format_command('up')}",
            as_json=as_json,
        )
