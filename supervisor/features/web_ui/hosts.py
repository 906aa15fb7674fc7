"""Describe the ring's hosts for the web pages, as this member sees them.

Every host gets a short summary. Full rows are built only for the hosts that a page displays. A
*fact* is a record that a host publishes about itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from steadlib.errors import InputError, NotFoundError
from supervisor.base import clock
from supervisor.features.fleet_summary import overview
from supervisor.features.fleet_summary.overview import HostLine, HostSummary
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.model.groups import facts
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.jobs import read_host_jobs
from supervisor.ring.status import member_row

if TYPE_CHECKING:
    from supervisor.api.host import Host


def summarize_hosts(host: Host) -> list[HostSummary]:
    """Summarize all hosts that have not left the ring, listing those with problems first."""
    return overview.summarize_hosts(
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
            overview.build_host_line(summary, row, version.build if version is not None else "")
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
    summaries = overview.summarize_hosts(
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
