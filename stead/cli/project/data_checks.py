"""Refuse the changes of a project's hosts that would split its data or leave it behind.

The ring notices an application's files only after a while, so the hosts are asked directly. The
data of a server needs no refusal while a reachable host has it, because the deployment moves it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from hart.runtime.local_files import SQLITE_FILE, describe_split, select_used_paths
from stead.files.project_file import Project
from stead.hosts.fleet_operations import ListDataFiles
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.plan.ring_state import RingState
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError, NotFoundError, SteadError
from steadlib.listing import summarize_names


def refuse_split_data(project: Project, connections: Connections, state: RingState) -> None:
    """Raise ConflictError if each of several hosts would have its own files."""
    declaration = state.fleet.declaration
    if len(project.hosts) < 2 or project.allows_separate_data:
        return
    needs = declaration.needs.get(project.service)
    is_growing = len(declaration.hosts) == 1
    paths = list(needs.local_files) if needs is not None and is_growing else []
    entries = [entry for entry in connections.usable if entry in declaration.hosts]
    for files in map_concurrently(entries, lambda entry: _list_files(project, connections, entry)):
        paths += files
    if not (paths := select_used_paths(paths, _list_server_kinds(project, state))):
        return
    remedy = (
        "store the files in an object store; or, if they are only a cache, set "
        f"disposable-data = true in {PROJECT_FILE}"
    )
    if all(map(SQLITE_FILE.search, paths)):
        remedy = (
            "make the application read DATABASE_URL and add PostgreSQL: "
            f"{project.format_command('up')} --database postgresql"
        )
    cause = describe_split(paths, len(project.hosts))
    raise ConflictError(project.service, cause, next=f"use one host; or {remedy}")


def refuse_shared_memcached(project: Project, binds: Collection[str]) -> None:
    if len(project.hosts) > 1 and "memcached" in binds:
        raise ConflictError(
            project.service,
            "needs Memcached, which has no authentication and is therefore limited to one host",
            next="use a single host, or switch to Redis",
        )


def refuse_reverted_data(project: Project, connections: Connections, state: RingState) -> None:
    """Raise ConflictError if a data host is a new member, and another host has a copy of its data.

    A host whose disk returns to a snapshot joins as a new member. A deployment would continue with
    its outdated data, which would then become the newest backup.
    """
    declared = state.fleet.declaration.hosts
    for entry in filter(declared.__contains__, connections.usable):
        former_id = declared[entry].member_id
        names = list_sole_data(state, former_id, [former_id])
        if not names or state.is_reachable(former_id):
            continue
        keepers = {
            member_id
            for status in state.fleet.data
            for member_id, copy in status.copies.items()
            if status.service in names and copy.saved and state.is_reachable(member_id)
        }
        if not keepers or read_member_id(connections, entry) == former_id:
            continue
        others = sorted(declared, key=lambda key: declared[key].member_id not in keepers)
        options = "".join(f" --host {Login.parse(key)}" for key in others if key != entry)
        raise ConflictError(
            str(Login.parse(entry)),
            f"has a new identity, so its data of {summarize_names(names)} may be outdated or gone",
            next=f"remove it from DNS, and run: {project.format_command('restore')}{options}",
        )


def read_member_id(connections: Connections, entry: str) -> str:
    try:
        return connections.open_member(entry).member_id
    except SteadError:
        return ""


def refuse_data_loss(
    project: Project,
    connections: Connections,
    state: RingState,
    leaving: Mapping[str, str],
    lost_entries: Collection[str],
    *,
    may_leave_data: bool,
) -> list[str]:
    """Return a plan line for each host whose data the project gives up, if that is allowed.

    `leaving` has the member IDs of the leaving hosts, by entry.
    """
    lines = []
    for entry, member_id in leaving.items():
        login = Login.parse(entry)
        if entry in lost_entries:
            names = list_sole_data(state, member_id, leaving.values())
            hosts = "".join(f" --host {host}" for host in project.hosts)
            remedy = f"restore it with {project.format_command('restore')}{hosts}; or"
        else:
            names = _list_files(project, connections, entry)
            remedy = f"copy what you need from /hab/svc/{project.service}/data, then"
        if not names or (project.has_disposable_data and entry not in lost_entries):
            continue
        is_accepted = project.allows_separate_data and entry not in lost_entries
        if not (may_leave_data or is_accepted):
            raise ConflictError(
                str(login),
                f"cannot be removed because it stores data for {project.service} "
                f"({summarize_names(names)})",
                next=f"{remedy} run the command again with --leave-data",
            )
        lines.append(f"the data of {project.service} on {login} will no longer be used")
    return lines


def _list_files(project: Project, connections: Connections, entry: str) -> list[str]:
    try:
        host = connections.open_agent(entry)
    except NotFoundError:  # The host has been reinstalled.
        return []
    return host.call(ListDataFiles(project.service))


def _list_server_kinds(project: Project, state: RingState) -> list[str]:
    prefix = f"{project.service}-"
    declared = (name.removeprefix(prefix) for name in state.fleet.declaration.services)
    return [*declared, project.database]


def list_sole_data(state: RingState, member_id: str, leaving_ids: Iterable[str]) -> list[str]:
    """Return the services whose data a member has, and no host that stays."""
    leaving = set(leaving_ids)
    return [
        status.service
        for status in state.fleet.data
        if status.has_data and member_id in status.holders and leaving.issuperset(status.holders)
    ]
