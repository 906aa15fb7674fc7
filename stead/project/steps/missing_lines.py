"""Refuse a command once, with all lines that stead.toml lacks. stead/missing_lines.py says why."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from stead.environments import PRODUCTION
from stead.files.project_file import Project
from stead.hosts.host import map_concurrently
from stead.missing_lines import MissingLine, refuse_missing_lines
from stead.project.agent_protocol.operations import GetInventory
from stead.project.data_rules import DISPOSABLE_LINE
from stead.project.hosts import Hosts
from stead.project_location import PROJECT_FILE
from supervisor.features.projects.data_marks import suggest_remedies
from supervisor.features.projects.services import list_possible_servers


def refuse(project: Project, lines: Iterable[MissingLine]) -> None:
    table = "" if project.environment == PRODUCTION else f"environments.{project.environment}"
    refuse_missing_lines(PROJECT_FILE, [replace(line, table=table) for line in lines])


def find_emptied_data(hosts: Hosts) -> Iterator[MissingLine]:
    """Yield a line for each service that has lost its files, and would not start again."""
    project = hosts.project
    guarded = list_possible_servers(project.service)
    if not project.has_disposable_data:
        guarded.append(project.service)
    inventories = map_concurrently(hosts.configured, lambda host: host.call(GetInventory()))
    for host, inventory in zip(hosts.configured, inventories, strict=True):
        for name in filter(guarded.__contains__, inventory.emptied_services):
            yield MissingLine(
                line=DISPOSABLE_LINE if name == project.service else "",
                condition="the files are only a cache",
                reason=f"{name} has lost or deleted its files on {host.label}",
                alternative=suggest_remedies(project.format_command, host.label, name),
            )


def require_data(hosts: Hosts) -> None:
    """Refuse a command other than a deployment, if a service that it restarts could not start."""
    refuse(hosts.project, find_emptied_data(hosts))
    if hosts.project.has_disposable_data:
        hosts.update_record(has_disposable_data=True)
