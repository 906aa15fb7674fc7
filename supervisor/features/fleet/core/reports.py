"""The facts in which hosts report their convergence, and the changes that they have undone."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import KIB
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.features.fleet.core.document import Content, unpack
from supervisor.features.fleet.core.state import Convergence, FleetHost, FleetService
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.records import Records

REPORT_FACT: Final = "fleet"
REJECTIONS_FACT: Final = "fleet-rejections"
# A copy of that fact for snapshots. A locked ring does not let hosts write it.
REJECTIONS_KEY: Final = "ring/fleet/rejections"
UNPACKED_MAX: Final = 128 * KIB
NOT_RECEIVED: Final = FleetService(
    state=Convergence.PENDING, reason="the host has not received the declaration"
)
NO_PERMIT: Final = FleetService(
    state=Convergence.PENDING,
    reason="the host has no permit",
    next_step="list the host in the file's [hosts] table, and apply the file again",
    is_blocked=True,
)


class Report(Struct, frozen=True, kw_only=True, omit_defaults=True):
    revision: int = 0
    revision_id: bytes = b""
    claimed_roles: tuple[str, ...] = ()
    services: dict[str, FleetService] = {}
    problem: str = ""


def read_report(records: Records, member: MemberId) -> Report | None:
    fact = records.get(fact_prefix(member) + REPORT_FACT)
    return None if fact is None or fact.body is None else _parse_report(fact.body)


@lru_cache(maxsize=128)  # Hosts with the same roles publish the same bytes.
def _parse_report(body: bytes) -> Report:
    try:
        return unpack(body, Report, UNPACKED_MAX)
    except InputError:
        return Report(problem="its report is unreadable")


def read_rejections(records: Records, content: Content) -> dict[str, str]:
    """Return why current changes were undone, by their IDs. Only permitted hosts have a say."""
    changes = content.changes.values()
    rejections = {change.id: change.rejection for change in changes if change.rejection}
    fallbacks = {change.id: change.fallback for change in changes if change.fallback}
    members = sorted(records.find_members_with_fact(REJECTIONS_FACT)) if fallbacks else []
    keys = [REJECTIONS_KEY, *(fact_prefix(member) + REJECTIONS_FACT for member in members)]
    for record in filter(None, map(records.get, keys)):
        with suppress(InputError):
            reasons = unpack(record.body or b"", dict[str, str], UNPACKED_MAX)
            for change_id in sorted((reasons.keys() & fallbacks.keys()) - rejections.keys()):
                group = str(parse_spec(fallbacks[change_id]).service_group)
                if record.key == REJECTIONS_KEY or records.may_run(record.author, group):
                    rejections[change_id] = reasons[change_id]
    return rejections


def _list_unpermitted(
    records: Records, member: RingMember, content: Content, report: Report
) -> Iterator[str]:
    """Yield the services for which a locked ring does not believe a host's progress."""
    for name, status in report.services.items() if records.is_locked else ():
        service = content.declaration.services.get(name)
        if service is not None and (status.state is Convergence.CONVERGED or status.is_on_trial):
            group = str(service.parse().service_group)
            if not records.may_run(member.announcement.public_key, group):
                yield name


def iter_hosts(
    records: Records, members: Iterable[RingMember], content: Content
) -> Iterator[FleetHost]:
    """Yield the ring's members with their services. A departed one counts only if it is pinned."""
    pinned = {host.member_id: host.roles for host in content.declaration.hosts.values()}
    for member in members:
        member_id = member.id.hex()
        if member.health is MemberHealth.DEPARTED and member_id not in pinned:
            continue
        published = read_report(records, member.id)
        report = published or Report()
        roles = sorted({*pinned.get(member_id, ()), *report.claimed_roles})
        services = dict.fromkeys(content.declaration.list_services(roles), NOT_RECEIVED)
        is_current = report.revision_id == content.id
        if is_current:
            services |= report.services
            services |= dict.fromkeys(
                _list_unpermitted(records, member, content, report), NO_PERMIT
            )
        else:  # It may have services to unload.
            services |= dict.fromkeys(report.services, NOT_RECEIVED)
        yield FleetHost(
            name=member.announcement.name,
            member_id=member_id,
            is_reachable=member.health <= MemberHealth.SUSPECT,
            is_supported=published is not None or not records.facts_of(member.id),
            is_current=is_current,
            roles=roles,
            claimed_roles=list(report.claimed_roles),
            revision=report.revision,
            services=services,
            problem=report.problem,
        )
