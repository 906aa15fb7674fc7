"""Combine the stored projects of this host with what the ring says about their other hosts.

Each host with projects publishes the record `member/<id>/projects`, so that the others can advise
an operator while it is unreachable.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from steadlib.limits import RING_FACT_MAX
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.projects.backup_state import BackupState
from supervisor.model.projects.record import Record
from supervisor.monitoring.incidents.core.verdict import ProjectView
from supervisor.monitoring.incidents.project_checks import StoredProject, load_projects

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

FACT_NAME: Final = "projects"


class ProjectsFact(msgspec.Struct, omit_defaults=True):
    firewall: str = ""
    # For each project, the backup location and the times of the last backup and restore test.
    backups: dict[str, tuple[str, float, float]] = {}


def encode_fact(projects: Sequence[StoredProject], firewall: str) -> bytes:
    backups = {
        service: (backup.place, backup.saved, backup.tested)
        for service, _, backup in projects
        if backup.place
    }
    while len(body := msgspec.msgpack.encode(ProjectsFact(firewall, backups))) > RING_FACT_MAX:
        backups.popitem()
    return body


def read_fact(host: HostPort, member_id: MemberId) -> ProjectsFact:
    record = host.records.get(f"{fact_prefix(member_id)}{FACT_NAME}")
    if record is not None and record.body is not None:
        with suppress(msgspec.DecodeError, UnicodeError):
            return msgspec.msgpack.decode(record.body, type=ProjectsFact)
    return ProjectsFact()


async def view_projects(host: HostPort) -> dict[str, ProjectView]:
    return {
        service: build_view(host, service, record, backup)
        for service, record, backup in await load_projects(host)
    }


def build_view(host: HostPort, service: str, record: Record, backup: BackupState) -> ProjectView:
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
    application = host.census.reachable_members(f"{service}.default")
    return ProjectView(
        service=service,
        record=record,
        backup=backup,
        domains=sorted({name for peer in application if peer.web for name in peer.web.domains}),
        uses_tunnel=f"{service}.default" in host.census.network.users,
        serving_groups={name for name in host.census.groups if host.census.serving_members(name)},
        hostnames={member_id: peer.announcement.name for member_id, peer in members.items()}
        | {host.sys.member_id: host.sys.hostname},
        running_ids={key for key, peer in members.items() if peer.health <= MemberHealth.SUSPECT},
        firewalls={member_id: fact.firewall for member_id, fact in facts.items()},
    )
