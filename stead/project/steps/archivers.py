"""Choose a project's copy host, and run the archiver on that host and on the data host."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterable
from typing import Final

import msgspec

from hart.runtime.backing_services import BACKING_SERVICES
from stead.hosts.host import map_concurrently
from stead.hosts.operations import ReadFile
from stead.project.agent_protocol.operations import SetBackupCredentials, SurveyCopy
from stead.project.differences import plan_archiver
from stead.project.hosts import Host, Hosts
from stead.project.steps import packages
from steadlib.cli.console import say, warn
from steadlib.errors import NotFoundError, SteadError
from steadlib.polling import poll_until
from supervisor.features.projects.copies import PORT_TAKEN_FILE
from supervisor.features.projects.services import get_archiver_name, has_foreign_archiver
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.copy_state import COPY_STATE_FILE, CopyState
from supervisor.model.messages.service import StartService, StopService
from supervisor.model.storage.project_paths import PROJECTS_DIR

COPY_WAIT_S: Final = 120.0
START_TIMEOUT_S: Final = 60


def set_up(hosts: Hosts, location: BackupPlace) -> None:
    """Record the roles of the hosts, equip the copy host, and load or unload the archivers."""
    project, record, source = hosts.project, hosts.project_record, hosts.data_host
    has_data = bool(record.data_host) or project.allows_separate_data
    if not has_data or is_name_taken(hosts):
        turn_off(hosts)
        return
    servers = list_server_releases(hosts)
    copy_host, port = choose_copy_host(hosts), 0
    if copy_host is not None:
        install_servers(hosts, copy_host, servers.values())
        if location.kind == "bucket":
            share_credentials(hosts, copy_host)
        if location.kind == "folder":
            is_taken = read_project_file(hosts, source, PORT_TAKEN_FILE) is not None
            port = record.copy_port if record.backup_host == source.id and not is_taken else 0
            port = port or source.call(SurveyCopy(project.service)).free_port
    copy_id = copy_host.id if copy_host else ""
    _apply(hosts, backup_host=source.id, copy_host=copy_id, copy_port=port, servers=servers)
    if copy_host is not None and copy_id != record.copy_host and (port or "postgresql" in servers):
        copy_host.say(f"keeps a copy of the data in {DEFAULT_LOCATION}")
    if port and port != record.copy_port and not hosts.uses_private_network:
        source.say(f"the project's other hosts must be able to connect to TCP port {port}")
    for former in hosts.configured:
        if former.id == record.copy_host and former is not source:
            if former is not copy_host:
                former.call(SetBackupCredentials(project.service, {}))
            if record.copy_port and (former is not copy_host or not port):
                former.say(f"{DEFAULT_LOCATION}/{project.service} is no longer updated or expired")


def is_name_taken(hosts: Hosts) -> bool:
    """Return whether a user's service or project has the archiver's name, and warn about that."""
    service = hosts.project.service
    name = get_archiver_name(service)
    for host, inventory in packages.fetch_inventories(hosts.configured).items():
        if has_foreign_archiver(service, host.services) or (
            name not in host.services and name in inventory.projects
        ):
            warn(
                f"the data of {service} gets no copy and no log archive, because {name} on "
                f"{host.label} is another service; next: rename or move that service"
            )
            return True
    return False


def turn_off(hosts: Hosts) -> None:
    """Unload the archivers. The existing copies stay where they are."""
    _apply(hosts, backup_host="", copy_host="", copy_port=0, servers={})


def _apply(hosts: Hosts, **roles: object) -> None:
    if any(getattr(hosts.project_record, name) != value for name, value in roles.items()):
        hosts.update_record(**roles)
    record, name = hosts.project_record, get_archiver_name(hosts.project.service)

    def update(host: Host) -> None:
        if not has_foreign_archiver(hosts.project.service, host.services):
            is_needed = record.hosts.get(host.id) in record.archiver_members
            host.apply(plan_archiver(name, host.services.get(name), is_needed=is_needed))

    map_concurrently(hosts.configured, update)


def list_server_releases(hosts: Hosts) -> dict[str, str]:
    """Return the release of each kind of server that runs on the data host."""
    hosts.data_host.refresh_services()
    services = hosts.data_host.services
    rows = {kind: services.get(f"{hosts.project.service}-{kind}") for kind in BACKING_SERVICES}
    return {
        kind: row.release
        for kind, row in rows.items()
        if row is not None and row.release and row.desired != "down"
    }


def choose_copy_host(hosts: Hosts) -> Host | None:
    """Return the current copy host while the copy fits, or else the first host with enough space.

    A host that could also restore the data is preferred to one that can only store the copy.
    """
    source, request = hosts.data_host, SurveyCopy(hosts.project.service)
    others = [host for host in hosts.configured if host is not source]
    if not others:
        return None
    demand, *surveys = map_concurrently([source, *others], lambda host: host.call(request))
    space = {host.id: survey.available_bytes for host, survey in zip(others, surveys, strict=True)}
    wanted_bytes = demand.needed_bytes + demand.data_bytes
    current = next((host for host in others if host.id == hosts.project_record.copy_host), None)
    chosen = max(
        (host for host in others if space[host.id] > demand.needed_bytes),
        key=lambda host: (host is current, space[host.id] > wanted_bytes),
        default=current,
    )
    for host in [chosen] if chosen else others:
        if space[host.id] <= wanted_bytes:
            action = "restore" if space[host.id] > demand.needed_bytes else "keep"
            warn(
                f"{host.label} cannot {action} a copy of the data: the copy and a restore need "
                f"{math.ceil(wanted_bytes / 10**6)} MB, but {DEFAULT_LOCATION} has "
                f"{space[host.id] // 10**6} MB; next: free some space, then run "
                f"{hosts.project.format_command('up')}"
            )
    return chosen


def install_servers(hosts: Hosts, copy_host: Host, releases: Iterable[str]) -> None:
    """Install the database packages, with which the copy host receives the log and restores."""
    for release in releases:
        try:
            inventories = packages.fetch_inventories(hosts.configured)
            packages.distribute_release(hosts, release, inventories, [copy_host])
        except SteadError as error:  # The backups can be copied nevertheless.
            warn(
                f"{release} cannot be installed on {copy_host.label}: {error}; next: "
                f"{error.next or hosts.project.format_command('up --refresh')}"
            )


def share_credentials(hosts: Hosts, copy_host: Host) -> None:
    """Let the copy host read the bucket, so that a restore needs no credentials from the user."""
    if content := read_project_file(hosts, hosts.data_host, "credentials.json"):
        copy_host.call(SetBackupCredentials(hosts.project.service, json.loads(content)))


def await_copy(hosts: Hosts, backup: BackupState) -> None:
    """Wait until the copy host has the last backup, or warn that it does not.

    The archivers of a project that is down run until the command finishes.
    """
    record, name = hosts.project_record, get_archiver_name(hosts.project.service)
    if not record.copy_port or record.copy_member is None:
        return
    copy_host = next((host for host in hosts.configured if host.id == record.copy_host), None)
    reason = "it is unreachable, or an archiver is not loaded"
    if copy_host is not None and all(
        name in host.services for host in (hosts.data_host, copy_host)
    ):
        for host in (hosts.data_host, copy_host):
            if host.services[name].desired == "down":
                hosts.callback(host.send, StopService(name=name))
                host.send(StartService(name=name, wait_s=START_TIMEOUT_S))
        say(f"copying the backup to {copy_host.label}")
        deadline = time.monotonic() + COPY_WAIT_S
        for _ in poll_until(deadline, 0.5):
            content = read_project_file(hosts, copy_host, COPY_STATE_FILE) or b"{}"
            copy = msgspec.json.decode(content, type=CopyState)
            has_arrived = copy.generation == backup.generation and copy.sequence >= backup.sequence
            if has_arrived and not copy.is_damaged:
                return
            reason = copy.problem or "the transfer has not finished"
    warn(
        f"the backup exists only on {hosts.data_host.label}, and has not reached "
        f"{record.copy_member.login}: {reason}; next: {hosts.project.format_command('status')}"
    )


def read_project_file(hosts: Hosts, host: Host, name: str) -> bytes | None:
    chunks: list[bytes] = []
    try:
        host.call(ReadFile(f"{PROJECTS_DIR}/{hosts.project.service}/{name}"), sink=chunks.append)
    except NotFoundError:
        return None
    return b"".join(chunks)
