"""Describe the ring's hosts for the web pages, as this member sees them.

Every host gets a short summary. Full rows are built only for the hosts that a page displays. A
*fact* is a record that a host publishes about itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from steadlib.errors import InputError, NotFoundError
from supervisor.base import clock
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.health.summaries import hosts_overview
from supervisor.health.summaries.hosts_overview import HostLine, HostSummary
from supervisor.model.groups import facts
from supervisor.model.groups.fact_view import read_group_rows, read_host_fact
from supervisor.model.groups.jobs import read_host_jobs
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lock.core.membership import IDLE_FACT
from supervisor.ring.status import member_row

if TYPE_CHECKING:
    from supervisor.api.host import Host


class IdleService(NamedTuple):
    """A service that a host has loaded, but that is stopped or cannot start."""

    group: ServiceGroup


def list_idle_groups(host: Host) -> dict[str, list[ServiceGroup]]:
    """Return the groups of the services that are loaded but not running, by member ID."""
    candidates = set(host.records.find_members_with_fact(IDLE_FACT))
    idle_groups = {}
    for member in host.ring.members:
        if member.id not in candidates or member.health is MemberHealth.DEPARTED:
            continue
        member_id = member.id.hex()
        idle_groups[member_id] = [
            row.group
            for row in read_group_rows(host.records, member.id, IDLE_FACT, _parse_idle_fact)
            if all(peer.sys.member_id != member_id for peer in host.census.members(row.group))
        ]
    return idle_groups


def _parse_idle_fact(record: Record) -> list[IdleService]:
    names = (record.body or b"").decode(errors="replace").split()
    with suppress(InputError):
        return [IdleService(ServiceGroup.parse(name)) for name in names]
    return []


def list_idle_hosts(host: Host) -> dict[str, list[str]]:
    """Return the IDs of the hosts that have loaded a group but do not run it, by group."""
    idle_hosts: dict[str, list[str]] = {}
    for member_id, groups in list_idle_groups(host).items():
        for group in groups:
            idle_hosts.setdefault(str(group), []).append(member_id)
    return idle_hosts


def summarize_hosts(host: Host) -> list[HostSummary]:
    """Summarize all hosts that have not left the ring, listing those with problems first."""
    return hosts_overview.summarize_hosts(
        host.ring.members,
        host.census,
        partial(_read_host_fact, host, facts.read_host),
        partial(read_host_jobs, host.records),
    )


def build_host_lines(host: Host, summaries: Iterable[HostSummary]) -> list[HostLine]:
    now = clock.now()
    offset = clock.wall() - now  # This converts monotonic times to wall-clock times.
    lines: list[HostLine] = []
    for summary in summaries:
        version = _read_host_fact(host, facts.read_version, summary.member.id.hex())
        row = member_row(host.ring, summary.member, now, lambda at: at + offset)
        lines.append(
            hosts_overview.build_host_line(
                summary, row, version.build if version is not None else ""
            )
        )
    return lines


def get_host_line(host: Host, member_id: str) -> HostLine:
    """Return the row for a member ID, or raise NotFoundError if it is not in the ring."""
    matches = [
        peer
        for peer in host.ring.members
        if peer.id.hex() == member_id and peer.health is not MemberHealth.DEPARTED
    ]
    if not matches:
        raise NotFoundError(
            f"host {member_id[:40]}", "is not in this ring", next="see / for all hosts"
        )
    summaries = hosts_overview.summarize_hosts(
        matches,
        host.census,
        partial(_read_host_fact, host, facts.read_host),
        partial(read_host_jobs, host.records),
    )
    return build_host_lines(host, summaries)[0]


def _read_host_fact[T](host: Host, read: Callable[[Record], T], member_id: str) -> T | None:
    record = read_host_fact(host.records, bytes.fromhex(member_id), facts.HOST_FACT_NAME)
    with suppress(InputError):
        return read(record) if record is not None and record.body is not None else None
    return None
