"""Show a project's logs, run a command beside its application, and open its dashboard.

`host` is the value of `--host`. Without it, a command prefers the host that has the data.
"""

from __future__ import annotations

from collections.abc import Sequence

from stead.cli.project.connecting import OpenProject, open_project
from stead.cli.project.running import (
    connect_reachable,
    find_data_entry,
    find_login,
    open_running_project,
)
from stead.clones import get_deployer_name
from stead.files.project_directory import ProjectDirectory
from stead.hosts.attached_commands import format_exec_command, run_attached
from stead.hosts.dashboard import forward_dashboard
from stead.hosts.host import HostConnection
from stead.hosts.logs import format_logs_command, show_merged_logs
from stead.hosts.operations import ReadLogs
from stead.hosts.options import show_equivalent_command
from steadlib.errors import NotFoundError


def show_logs(checkout: ProjectDirectory, host: str | None, request: ReadLogs) -> None:
    with open_running_project(checkout, is_quiet=host is not None) as opened:
        hosts = _list_running(opened, host)
        show_equivalent_command(format_logs_command(request), "each host")
        show_merged_logs(hosts, request)


def run_command(
    checkout: ProjectDirectory, host: str | None, command: Sequence[str], *, is_plain: bool
) -> int:
    project = checkout.project
    arguments = format_exec_command(project.service, command, is_plain=is_plain)
    with open_running_project(checkout, is_quiet=host is not None) as opened:
        return run_attached(_list_running(opened, host)[0].ssh, arguments, project.environment)


def open_dashboard(
    checkout: ProjectDirectory, host: str | None, *, opens_browser: bool, as_json: bool
) -> None:
    with open_project(checkout, is_quiet=host is not None) as opened:
        forward_dashboard(
            _connect(opened, host)[0],
            get_deployer_name(checkout.path),
            f"/projects/{checkout.project.service}",
            opens_browser=opens_browser,
            as_json=as_json,
        )


def _connect(opened: OpenProject, host: str | None) -> list[HostConnection]:
    """Return the named host, or else all reachable ones, starting with the data host."""
    if host is not None:
        named = opened.connections.open_member(find_login(opened.checkout.project, host).to_entry())
        named.refresh_services()
        return [named]
    reachable, data_entry = connect_reachable(opened.connections), find_data_entry(opened)
    return [reachable[entry] for entry in sorted(reachable, key=lambda key: key != data_entry)]


def _list_running(opened: OpenProject, host: str | None) -> list[HostConnection]:
    project = opened.checkout.project
    running = [item for item in _connect(opened, host) if project.service in item.services]
    if not running:
        cause = f"is not loaded on {host or 'any reachable host'}"
        raise NotFoundError(project.service, cause, next=project.format_command("status"))
    return running
