"""Check where the application's data is stored before a project's hosts change."""

from __future__ import annotations

from contextlib import suppress

from stead.hosts.host import map_concurrently
from stead.project import data_rules, desired_state
from stead.project.agent_protocol.operations import DescribePackage, ListDataFiles
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Host, Hosts
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, ErrorCode, NotFoundError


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


def reject_unshared_data(hosts: Hosts, package: Package) -> None:
    """Raise ConflictError if the application has data that new hosts would not share."""
    if len(hosts.project.hosts) == 1:
        return
    files_per_host = map_concurrently(hosts.configured, lambda host: list_files(hosts, host))
    files = [name for names in files_per_host for name in names]
    data_rules.reject_split_data(hosts.project, package, files)


def check_data_split(hosts: Hosts, package: Package, *, is_growing: bool) -> None:
    """Reject a deployment that would split the data, or warn if it is already split."""
    if is_growing:
        reject_unshared_data(hosts, package)
        return
    try:
        reject_unshared_data(hosts, package)
    except ConflictError as error:
        if error.error_code != ErrorCode.UNKNOWN_COMMAND:  # Older hosts cannot list their files.
            warn(
                f"{error}; only the files on {hosts.data_host.label} are backed up; next: "
                f"{error.next}"
            )


def has_data(hosts: Hosts, package: Package) -> bool:
    """Return whether the project has data that ties it to one host."""
    try:
        files = list_files(hosts, hosts.data_host)
    except ConflictError:  # Older hosts lack this operation, so rely on the plan alone.
        files = []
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
