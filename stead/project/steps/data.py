"""Check where the application's data is stored before a project's hosts change."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from hart.runtime.local_files import describe_split
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.fleet_operations import ListDataFiles
from stead.hosts.host import map_concurrently
from stead.missing_lines import MissingLine
from stead.project import data_rules, desired_state
from stead.project.agent_protocol.operations import DescribePackage
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Host, Hosts
from steadlib.errors import NotFoundError


def list_files(hosts: Hosts, host: Host) -> list[str]:
    """Return some of the files in the application's data directory on a host."""
    return (
        host.call(ListDataFiles(hosts.project.service))
        if host.id in hosts.project_record.hosts
        else []
    )


def read_running_package(hosts: Hosts) -> Package:
    """Describe the most recently deployed release.

    If there is none, return an empty Package, which has no binds and no data.
    """
    if not hosts.project_record.deployments:
        return Package()
    for host in hosts.connected:
        with suppress(NotFoundError):
            return host.call(DescribePackage(hosts.project_record.deployments[-1].release))
    return Package()


def _list_all_files(hosts: Hosts) -> list[str]:
    files_per_host = map_concurrently(hosts.configured, lambda host: list_files(hosts, host))
    return [name for names in files_per_host for name in names]


def reject_unshared_data(hosts: Hosts, package: Package) -> None:
    """Raise ConflictError if the application has data that its hosts would not share."""
    if len(hosts.project.hosts) > 1:
        data_rules.reject_split_data(hosts.project, package, _list_all_files(hosts))


def find_backup_lines(hosts: Hosts, package: Package, *, is_growing: bool) -> Iterator[MissingLine]:
    """Yield a line if several hosts keep their own files, of which backups have only one host's.

    Data that has yet to be split, because the project `is_growing`, has its own refusal.
    """
    project, paths = hosts.project, []
    if len(project.hosts) == 1 or project.has_disposable_data:
        return
    if project.allows_separate_data:
        if project.backup_schedule == BACKUPS_DISABLED:
            return
        problem = "has separate data on each host"
    elif is_growing:
        return
    elif paths := data_rules.select_single_host_paths(project, package, _list_all_files(hosts)):
        problem = describe_split(paths, len(project.hosts))
    else:
        return
    yield MissingLine(
        line=data_rules.DISPOSABLE_LINE,
        condition="the files need no backup",
        reason=f"{project.service} {problem}, but only {hosts.data_host.label} is backed up",
        alternative="use one host, or a fleet file, which backs up each host; or "
        + data_rules.suggest_shared_store(project, paths),
    )


def has_data(hosts: Hosts, package: Package) -> bool:
    """Return whether the project has data that ties it to one host."""
    files = list_files(hosts, hosts.data_host)
    return bool(
        desired_state.list_needed_services(hosts.project, package)
        or data_rules.select_single_host_paths(hosts.project, package, files)
    )


def list_dropped_files(hosts: Hosts) -> dict[Host, list[str]]:
    """Return, for each departing host, the files that the project would lose."""
    if hosts.project.allows_separate_data:
        return {}
    leaving = [
        host
        for host in hosts.leaving
        if host.id in hosts.project_record.hosts
        and not hosts.project_record.hosts[host.id].departed
    ]
    return {host: names for host in leaving if (names := list_files(hosts, host))}
