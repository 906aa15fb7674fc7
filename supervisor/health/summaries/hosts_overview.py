"""Summarize the ring's hosts and services, listing those that need attention first.

This module uses only what this host already knows, so the overview is available even if other hosts
are down. Hosts without services are included.

A `Sys` holds the details that a host publishes about itself, such as its name, zone and version.
`StatusLevel` is ordered from worst to best, and `MemberHealth` from alive to departed. A host
counts as reachable up to `SUSPECT`.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from operator import attrgetter
from typing import NamedTuple

from msgspec import Struct

from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.census import Census, GroupMember, Sys
from supervisor.model.groups.jobs import JobReport
from supervisor.model.messages.ring import MemberRow
from supervisor.model.service_level import LEVELS, StatusLevel
from supervisor.model.verdict import judge_member, judge_process, label_state


class ServiceLine(Struct, frozen=True, kw_only=True):
    """The row for one service on one host."""

    member: GroupMember
    level: StatusLevel

    @property
    def name(self) -> str:
        return self.member.group.service

    @property
    def state(self) -> str:
        """The service's state as a single word.

        `unhealthy` takes precedence over `ready`, and `crash-looping` is shown even during a
        restart.
        """
        member = self.member
        verdict = judge_process(member.state, member.health, keeps_failing=member.failing)
        return label_state(member.state or "unknown", verdict)


class HostSummary(NamedTuple):
    """The data needed to sort, count and filter a host.

    It is cheap enough to build for thousands of hosts. `services` includes the host's jobs, and
    `levels` contains the status level of each entry in `services`.
    """

    level: StatusLevel
    name: str
    member: RingMember
    reachable: bool
    sys: Sys | None
    services: Sequence[GroupMember]
    levels: Sequence[StatusLevel]

    @property
    def zone(self) -> str:
        return self.sys.zone if self.sys is not None else ""


class HostLine(Struct, frozen=True, kw_only=True):
    """A host's row on a web page.

    `since` is the time at which its membership state last changed. `reason` explains any state
    other than alive.
    """

    member_id: str
    name: str
    address: str
    zone: str
    version: str
    build: str  # This distinguishes different builds of the same version.
    reachable: bool
    level: StatusLevel
    since: str
    reason: str
    services: Sequence[ServiceLine]


class HostFilter(Struct, frozen=True, kw_only=True):
    """The user's filter for the list of hosts.

    The words in `text` are searched for in names, addresses, services and releases.
    `needs_attention` selects only the hosts that need attention.
    """

    text: str = ""
    zone: str = ""
    needs_attention: bool = False

    def matches(self, host: HostSummary, flagged: Container[MemberId] = ()) -> bool:
        """Return whether to list a host. The `flagged` hosts need attention at any level."""
        if self.zone and host.zone != self.zone:
            return False
        if (
            self.needs_attention
            and host.level >= StatusLevel.WELL
            and host.member.id not in flagged
        ):
            return False
        if not self.text:
            return True
        services = (f"{service.group} {service.pkg}" for service in host.services)
        ip, port = host.member.address
        address = f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
        searchable_text = " ".join([host.name, address, host.member.id.hex(), *services]).lower()
        return all(word in searchable_text for word in self.text.lower().split())


def build_job_line(job: JobReport, sys: Sys, census_entry: GroupMember | None) -> ServiceLine:
    """Build a row that shows a job among its host's services.

    The last argument is the job's census entry, if it currently has one.
    """
    if job.failure is not None:
        state = "failed"
    elif census_entry is not None:
        state = census_entry.state
    else:
        state = "scheduled"
    member = GroupMember(
        group=job.group, pkg=job.release, sys=sys, state=state, failure=job.failure
    )
    return ServiceLine(
        member=member, level=StatusLevel.WELL if job.failure is None else StatusLevel.FAILED
    )


def get_status_level(member: GroupMember) -> StatusLevel:
    """Return a service's status level, based on what its host has published."""
    return LEVELS[judge_member(member)]


def summarize_hosts(
    members: Iterable[RingMember],
    census: Census,
    get_host: Callable[[str], Sys | None],
    get_jobs: Callable[[MemberId], Sequence[JobReport]] = lambda _: (),
) -> list[HostSummary]:
    """Return a summary of each host that has not left the ring, with problems first.

    `get_host` and `get_jobs` look up the host details and the jobs that a member has published.
    """
    current_members = {
        member.id.hex(): member for member in members if member.health is not MemberHealth.DEPARTED
    }
    services: dict[str, list[GroupMember]] = {member_id: [] for member_id in current_members}
    for group in census.groups.values():
        for service in group:
            if (host_services := services.get(service.sys.member_id)) is not None:
                host_services.append(service)
    hosts = [
        _summarize_host(
            current_members[hex_id],
            instances[0].sys if instances else get_host(hex_id),
            instances,
            get_jobs(current_members[hex_id].id),
        )
        for hex_id, instances in services.items()
    ]
    return sorted(hosts, key=attrgetter("level", "name", "member.id"))


def _summarize_host(
    member: RingMember, sys: Sys | None, services: list[GroupMember], jobs: Sequence[JobReport]
) -> HostSummary:
    """Summarize one host. A job's row replaces the census entry of its current run."""
    job_lines = []
    if sys is not None and jobs:
        running = {service.group: service for service in services}
        job_groups = {job.group for job in jobs if not job.process}
        # A job that is an extra process of a service gets its own row only if it has failed.
        visible_jobs = [job for job in jobs if not job.process or job.failure is not None]
        job_lines = [
            build_job_line(job, sys, running.get(job.group) if not job.process else None)
            for job in visible_jobs
        ]
        services = [service for service in services if service.group not in job_groups]
    levels = [*map(get_status_level, services), *(line.level for line in job_lines)]
    reachable = member.health <= MemberHealth.SUSPECT
    # A stopped service does not affect the host's level.
    level = min([StatusLevel.WELL, *levels]) if reachable else StatusLevel.FAILED
    return HostSummary(
        level=level,
        name=member.announcement.name,
        member=member,
        reachable=reachable,
        sys=sys,
        services=[*services, *(line.member for line in job_lines)],
        levels=levels,
    )


def build_host_line(host: HostSummary, row: MemberRow, build: str) -> HostLine:
    """Build a host's row from its summary, its `ring members` row and its published build."""
    services = (
        ServiceLine(member=member, level=level)
        for member, level in zip(host.services, host.levels, strict=True)
    )
    return HostLine(
        member_id=row.member,
        name=host.name,
        address=row.address,
        zone=host.zone,
        version=host.sys.version if host.sys is not None else "",
        build=build,
        reachable=host.reachable,
        level=host.level,
        since=row.since,
        reason=row.because,
        services=sorted(services, key=lambda service: (service.level, service.name)),
    )


class Totals(Struct, frozen=True, kw_only=True):
    """The counts shown at the top of the overview."""

    hosts: int
    unreachable: int
    services: int
    failing: int
    groups: int


def compute_totals(hosts: Sequence[HostSummary], census: Census) -> Totals:
    levels = [level for host in hosts for level in host.levels]
    return Totals(
        hosts=len(hosts),
        unreachable=sum(not host.reachable for host in hosts),
        services=len(levels),
        failing=levels.count(StatusLevel.FAILED),
        groups=len(census.groups),
    )


def count_services(census: Census) -> tuple[int, int]:
    """Return the numbers of serving and failing services on hosts that are still in the ring."""
    departed, failed = MemberHealth.DEPARTED, StatusLevel.FAILED
    members = [
        member
        for group in census.groups.values()
        for member in group
        if member.host_health is not departed
    ]
    serving_count = sum(member.serving and member.is_reachable for member in members)
    failing_count = list(map(get_status_level, members)).count(failed)
    return serving_count, failing_count


def collapse_healthy_members(census: Census) -> Census:
    """Return a census that keeps only one healthy member per group, plus all other members.

    The smaller census produces the same incidents as the full one.
    """
    groups = {}
    well = StatusLevel.WELL
    for name, members in census.groups.items():
        is_healthy = [
            member.serving and member.failure is None and get_status_level(member) is well
            for member in members
        ]
        first_healthy = is_healthy.index(True) if any(is_healthy) else None
        groups[name] = tuple(
            member
            for index, member in enumerate(members)
            if not is_healthy[index] or index == first_healthy
        )
    return Census(groups)
