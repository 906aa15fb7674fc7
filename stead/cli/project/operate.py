"""The `stead logs`, `run` and `down` commands.

Each is a shortcut that runs lower-level commands on the hosts of the project in the current
directory. The project record holds the project's state and deployment history, and is stored on the
hosts.
"""

from __future__ import annotations

from typing import Any

import click
from click import Context

from stead.cli.project import host_access
from stead.cli.project.options import env_option
from stead.files import project_directory
from stead.files.project_file import Project
from stead.hosts import running_jobs
from stead.hosts.logs import (
    log_options,
    normalize_since,
)
from stead.hosts.operations import ReadLogs
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import UsageError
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
    checkout = project_directory.find_project(environment, local_command="stead svc logs NAME")
    service = WEB_SERVER if web_server else checkout.project.service
    host_access.show_logs(checkout, host, ReadLogs(service, json=as_json, **options))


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
    checkout = project_directory.find_project(environment, local_command="stead sup run")
    return host_access.run_command(checkout, host, command, is_plain=plain)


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

    They stay stopped after a reboot. Data and secrets are kept for the next `stead up`.
    """
    checkout = project_directory.find_project(environment, local_command="stead svc stop NAME")
    show_stopped(checkout.project, *stop_project(checkout, wait_s, yes=yes), as_json=as_json)


def show_stopped(project: Project, hosts: list[str], kills: list[str], *, as_json: bool) -> None:
    show_outcome(
        {"stopped": hosts, "killed": kills},
        f"{project.service} is stopped; to start it again: {project.format_command('up')}",
        as_json=as_json,
    )
