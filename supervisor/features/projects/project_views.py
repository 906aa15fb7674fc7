"""Combine the stored projects of this host with what the ring says about their other hosts.

Each host with projects publishes the record `member/<id>/projects`, so that the others can advise
an operator while it is unreachable.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from steadlib.limits import RING_FACT_MAX
from supervisor.base import clock
from supervisor.features.projects.archive_checks import (
    Archives,
    describe_own_copy,
    is_log_left_to_fleet,
    load_archives,
)
from supervisor.features.projects.copies import Copy, estimate_losses
from supervisor.features.projects.core.verdict import ProjectView
from supervisor.features.projects.messages import ArchiverView
from supervisor.features.projects.project_checks import StoredProject, load_projects
from supervisor.features.projects.services import get_archiver_name
from supervisor.fleet.core.project_record import Record
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.fact_view import read_host_fact

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

FACT_NAME: Final = "projects"


class ProjectsFact(msgspec.Struct, omit_defaults=True):
    firewall: str = ""
    # For each project, the backup location and the times of the last backup and restore test.
    backups: dict[str, tuple[str, float, float]] = {}
    copies: dict[str, Copy] = {}


def encode_fact(
    projects: Sequence[StoredProject], firewall: str, copies: Mapping[str, Copy]
) -> bytes:
    backups = {
        service: (backup.place, backup.saved, backup.tested)
        for service, _, backup in projects
        if backup.place
    }
    steady = {service: copy.without_progress() for service, copy in copies.items()}
    fact = ProjectsFact(firewall, backups, steady)
    while len(body := msgspec.msgpack.encode(fact)) > RING_FACT_MAX:
        (backups or steady).popitem()
    return body


def list_own_copies(
    host: HostPort, projects: Sequence[StoredProject], archives: Archives
) -> dict[str, Copy]:
    return {
        service: copy
        for service, record, backup in projects
        if (copy := describe_own_copy(host.sys.member_id, record, backup, archives[service]))
    }


def read_fact(host: HostPort, member_id: MemberId) -> ProjectsFact:
    record = read_host_fact(host.records, member_id, FACT_NAME)
    if record is not None and record.body is not None:
        with suppress(msgspec.DecodeError, UnicodeError):
            return msgspec.msgpack.decode(record.body, type=ProjectsFact)
    return ProjectsFact()


async def view_projects(host: HostPort) -> dict[str, ProjectView]:
    projects = await load_projects(host)
    copies = list_own_copies(host, projects, await load_archives(host, projects))
    return {
        service: build_view(host, service, record, backup, copies.get(service))
        for service, record, backup in projects
    }


def build_view(
    host: HostPort, service: str, record: Record, backup: BackupState, own_copy: Copy | None = None
) -> ProjectView:
    member_ids = {entry.member_id for entry in record.hosts.values()}
    members = {peer.id.hex(): peer for peer in host.ring.members if peer.id.hex() in member_ids}
    facts = {member_id: read_fact(host, peer.id) for member_id, peer in members.items()}
    if not record.is_data_host(host.sys.member_id):
        published = [
            fact.backups[service]
            for member_id, fact in facts.items()
            if service in fact.backups and (record.is_data_host(member_id) or not record.data_host)
        ]
        if published:
            place, saved, tested = max(published, key=lambda entry: entry[1])
            backup = BackupState(place=place, saved=saved, tested=tested)
        elif record.data_host:
            backup = BackupState()  # This host's own state is from an earlier role.
    running_ids = {key for key, peer in members.items() if peer.health <= MemberHealth.SUSPECT}
    copies = [own_copy]
    for holder in filter(None, (record.source_member, record.copy_member)):
        # The data host reports a remote location, which does not disappear with it.
        is_available = holder is record.source_member or holder.member_id in running_ids
        if is_available and holder.member_id in facts.keys() - {host.sys.member_id}:
            copies.append(facts[holder.member_id].copies.get(service))
    application = host.census.reachable_members(f"{service}.default")
    return ProjectView(
        service=service,
        record=record,
        backup=backup,
        losses=estimate_losses(record, filter(None, copies), clock.wall()),
        domains=sorted({name for peer in application if peer.web for name in peer.web.domains}),
        uses_tunnel=f"{service}.default" in host.census.network.users,
        serving_groups={name for name in host.census.groups if host.census.serving_members(name)},
        hostnames={member_id: peer.announcement.name for member_id, peer in members.items()}
        | {host.sys.member_id: host.sys.hostname},
        running_ids=running_ids,
        firewalls={member_id: fact.firewall for member_id, fact in facts.items()},
    )


def build_archiver_view(host: HostPort, service: str, record: Record) -> ArchiverView:
    """Locate the hosts that the record names. A host that has returned with old data is ignored."""
    own_id, census, source = host.sys.member_id, host.census, record.source_member
    member_ids = {member.member_id for member in record.archiver_members}
    if source is None or own_id not in member_ids:
        return ArchiverView()

    def find_member(name: str, member_id: str) -> GroupMember | None:
        members = census.members(f"{name}.default")
        return next((member for member in members if member.sys.member_id == member_id), None)

    group, peer_id = f"{service}.default", min(member_ids - {own_id}, default="")
    names = (get_archiver_name(service), f"{service}-postgresql", service)
    peer_ips = (peer.sys.ip for name in names if (peer := find_member(name, peer_id)))
    servers = {kind: find_member(f"{service}-{kind}", source.member_id) for kind in record.servers}
    postgresql = None if is_log_left_to_fleet(host, service) else servers.get("postgresql")
    return ArchiverView(
        generation=record.generation,
        is_source=own_id == source.member_id,
        listen_ip=census.network.get_address(group, own_id),
        peer_ip=census.network.get_address(group, peer_id) or next(peer_ips, ""),
        postgresql_port=int(postgresql.exports.get("port", 0)) if postgresql else 0,
        postgresql_release=str(postgresql.pkg) if postgresql else "",
        can_back_up=find_member(service, own_id) is not None
        and all(server is not None and server.serving for server in servers.values()),
    )
