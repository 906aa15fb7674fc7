"""The `stead logs`, `run` and `down` commands.

Each is a shortcut that runs lower-level commands on the hosts of the project in the current
directory. The project record holds the project's state and deployment history, and is stored on the
hosts.
"""

from __future__ import annotations

from typing import Any

import click
from click import Context
from msgspec.structs import replace

from stead.cli.project import host_access
from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.options import env_option
from stead.cli.project.running import find_login
from stead.environments import with_caller
from stead.files import project_directory
from stead.files.project_file import Project
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.killed_processes import KillReport
from stead.hosts.logs import (
    format_logs_command,
    log_options,
    normalize_since,
    show_merged_logs,
)
from stead.hosts.operations import ReadLogs
from stead.hosts.options import show_equivalent_command, yes_option
from stead.hosts.preflight import PROGRAM
from stead.project import job_scopes
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, operators, states
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import UsageError
from supervisor.features.projects.services import select_project_services
from supervisor.model.messages.service import StopService
from supervisor.model.reverse_proxy import WEB_SERVER
lazy from stead.cli.project.stopping import stop_project

host_option = click.option("--host", metavar="HOST", help="Use only this host of the project.")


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
        project = replace(project, hosts=(find_login(project, host),))
    hosts = Hosts(project, checkout.path)
    try:
        hosts.connect(is_quiet=is_quiet)
    except BaseException:
        hosts.close()
        raise
    return hosts


@declare.command(
    "logs",
    "Show this project's logs from all its hosts",
    section=declare.Section.DEPLOY,
    synonyms="log",
)
@no_service_argument
@log_options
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
    options["since"] = normalize_since(options["since"])
    if uses_fleet_engine():
        checkout = project_directory.find_project(environment, local_command="stead svc logs NAME")
        service = WEB_SERVER if web_server else checkout.project.service
        host_access.show_logs(checkout, host, ReadLogs(service, json=as_json, **options))
        return
    with connect_hosts(environment, "stead svc logs NAME", host) as hosts:
        hosts.choose_running_host()  # This raises an error if the application is not loaded.
        request = ReadLogs(
            WEB_SERVER if web_server else hosts.project.service, json=as_json, **options
        )
        show_equivalent_command(format_logs_command(request), "each host")
        show_merged_logs(hosts.running, request)


@declare.command(
    "run",
    "Run a command on a host in the application's environment",
    section=declare.Section.DEPLOY,
    synonyms="shell console",
    forwards_arguments=True,
)
@host_option
@env_option
@click.option("--plain", is_flag=True, help="Use only the package's variables, not its run hook's.")
@click.argument("command", nargs=-1, required=True)
def run(command: tuple[str, ...], host: str | None, environment: str, *, plain: bool) -> int:
    """Run COMMAND on one host with the application's user, directory, variables and secrets.

    The exit code is that of COMMAND. Options for `stead` must come before COMMAND. This is
    equivalent to running `stead svc exec` on the host.

    Example:  stead run python manage.py shell
    """
    if uses_fleet_engine():
        checkout = project_directory.find_project(environment, local_command="stead sup run")
        return host_access.run_command(checkout, host, command, is_plain=plain)
    with connect_hosts(environment, "stead sup run", host) as hosts:
        target = hosts.choose_running_host()
        args = ["svc", "exec", *(["--plain"] if plain else []), hosts.project.service, *command]
        show_equivalent_command(args, target.label)
        return target.ssh.run_attached(with_caller([PROGRAM, *args], environment))


@declare.command(
    "down",
    "Stop this project on all its hosts, keeping its data",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@running_jobs.wait_option
@env_option
@yes_option
@json_option
def down(wait_s: float, environment: str, *, yes: bool, as_json: bool) -> None:
    """Stop the application, its databases and its backups on all hosts.

    They stay stopped after a reboot. Data and secrets are kept for the next `stead up`. This is
    equivalent to running `stead svc unload` on the hosts.
    """
    if uses_fleet_engine():
        checkout = project_directory.find_project(environment, local_command="stead svc stop NAME")
        show_stopped(checkout.project, *stop_project(checkout, wait_s, yes=yes), as_json=as_json)
        return
    with connect_hosts(environment, "stead svc stop NAME") as hosts:
        hosts.refuse_if_in_fleet()  # Do not ask first.
        project, hosts.job_wait_s = hosts.project, wait_s
        jobs = job_scopes.select_project(hosts)
        stop = f"stop {project.service} on {', '.join(host.label for host in hosts.configured)}"
        confirm_plan([*running_jobs.plan(jobs), stop], yes=yes)
        hosts.lock("down")
        operators.require_key(hosts)  # Without it, the user could not start the project again.
        map_concurrently(hosts.configured, Host.refresh_services)
        show_equivalent_command(["svc", "unload", project.service], "each host")
        stopped = [host.label for host in hosts.running]
        running_jobs.finish(jobs)
        states.record_state(hosts, command="")
        kills = KillReport()
        application.unload(hosts)  # Stop the application before the databases that it uses.
        for host in hosts.configured:
            for name in select_project_services(project.service, host.services):
                if name != project.service:
                    host.send(StopService(name=name))
            kills.add_host(host)
        hosts.require_all_connected(f"{project.service} may still be running on that host")
        show_stopped(project, stopped, kills.lines, as_json=as_json)


def show_stopped(project: Project, hosts: list[str], kills: list[str], *, as_json: bool) -> None:
    show_outcome(
        {"stopped": hosts, "killed": kills},
        f"{project.service} is stopped; to start it again: {project.format_command('up')}",
        as_json=as_json,
    )
