"""Recognize a host whose disk has been reverted to a snapshot.

Such a host rejoins the ring as a new member, because the ring has seen a later state of it. Its
former identity is treated like a lost host, and its data like that of one.
"""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from stead.project.hosts import Hosts
from steadlib.errors import UnavailableError
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.fleet.core.project_record import Member


def split_identities(hosts: Hosts) -> tuple[dict[str, Member], list[str]]:
    """Return the record's hosts with an entry for each former identity, and their member IDs."""
    members, former_ids = dict(hosts.project_record.hosts), []
    for host in hosts.connected:
        member = members.get(host.id)
        if member is not None and member.member_id not in ("", host.member_id):
            members[host.id] = replace(member, member_id=host.member_id)
            members[f"{host.id}@{member.member_id}"] = member
            former_ids.append(member.member_id)
    return members, former_ids


def has_reverted_data(hosts: Hosts) -> bool:
    """Return whether the data host has been reverted, while a copy host may have newer data."""
    record = hosts.project_record
    holder = next((host for host in hosts.connected if host.id == record.data_host), None)
    if holder is None or record.copy_member is None or holder.id not in record.hosts:
        return False
    if not holder.member_id:
        with suppress(UnavailableError):
            holder.refresh_ring_status()
    is_split = any(host_id.startswith(f"{holder.id}@") for host_id in record.hosts)
    has_changed = holder.member_id not in ("", record.hosts[holder.id].member_id)
    return has_changed or (is_split and not record.unfinished_restore)


def check_data_host(hosts: Hosts) -> Check | None:
    record = hosts.project_record
    if record.copy_member is None or not has_reverted_data(hosts):
        return None
    # The first host gets the data. The reverted one can be added again afterwards.
    logins = [record.copy_member.login, *map(hosts.get_recorded_login, hosts.configured)]
    options = [f"--host {login}" for login in dict.fromkeys(logins) if login != record.data_login]
    return Check(
        kind=CheckKind.DATA_HOST,
        subject=record.data_login,
        host=record.data_login,
        saw=f"{record.data_login} has a new identity, so its disk may be an outdated snapshot",
        advice=f"remove it from DNS, and restore the data from {record.copy_member.login}",
        command=hosts.project.format_command(f"restore {' '.join(options)}"),
    )
