"""The facts in which each host reports how it follows the fleet's declaration.

- A host has a *report* for the fleet file, and one for each project that concerns it. Each
  names the revision that it follows, and the status of each of its services.
- Its *obstacles* say why it cannot begin, finish or undo a *step*, the rollout with which an edit
  of the file reaches one group.
- Its *rejections* say why a new spec has failed on it. Only a document in format 1, which Stead
  0.4.0 has stored, has them.

A host's roles are those that the declaration *pins* to its member ID, and those that it *claims* in
its report, from `--role` or an EC2 tag.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import KIB
from steadlib.version import is_too_old
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.document import Content, Document, unpack
from supervisor.fleet.core.document_format_1 import REJECTIONS_FACT, REJECTIONS_KEY
from supervisor.fleet.core.owners import FLEET_FILE, name_fact
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService, HostSystem
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.records import Records
from supervisor.model.groups.member_versions import read_member_version

REPORT_FACT: Final = "fleet"
OBSTACLES_FACT: Final = "fleet-obstacles"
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
    format: int = 1  # The newest format of the fleet's document that the host can read.
    revision: int = 0
    revision_id: bytes = b""
    claimed_roles: tuple[str, ...] = ()
    services: dict[str, FleetService] = {}
    problem: str = ""  # Why the host cannot follow the declaration at all.
    system: HostSystem = HostSystem()
    has_nft: bool = False


def read_report(records: Records, member: MemberId, owner: str) -> Report | None:
    fact = records.get(fact_prefix(member) + name_fact(REPORT_FACT, owner))
    return None if fact is None or fact.body is None else _parse_report(fact.body)


@lru_cache(maxsize=128)  # Hosts with the same roles publish the same bytes.
def _parse_report(body: bytes) -> Report:
    try:
        return unpack(body, Report, UNPACKED_MAX)
    except InputError:
        return Report(problem="its report is unreadable")


def read_obstacles(records: Records, member: MemberId, owner: str) -> dict[str, FleetService]:
    """Return why a host cannot begin, finish or undo the steps that are due, by their IDs."""
    fact = records.get(fact_prefix(member) + name_fact(OBSTACLES_FACT, owner))
    with suppress(InputError):
        if fact is not None and fact.body is not None:
            return unpack(fact.body, dict[str, FleetService], UNPACKED_MAX)
    return {}


def read_rejections(records: Records, document: Document) -> dict[str, str]:
    """Return why specs of a document in format 1 were undone, by service.

    Only a host with a permit for the service's group has a say.
    """
    # A change's `fallback` is the last good spec. Without one, there is nothing to return to.
    changes = {
        name: change for name, change in (document.spec_changes or {}).items() if change.fallback
    }
    rejections = {name: change.rejection for name, change in changes.items() if change.rejection}
    members = sorted(records.find_members_with_fact(REJECTIONS_FACT)) if changes else []
    keys = [REJECTIONS_KEY, *(fact_prefix(member) + REJECTIONS_FACT for member in members)]
    for record in filter(None, map(records.get, keys)):
        with suppress(InputError):
            reasons = unpack(record.body or b"", dict[str, str], UNPACKED_MAX)
            for name, change in changes.items():
                group = str(parse_spec(change.fallback).service_group)
                # REJECTIONS_KEY is a shared copy of the facts, which only an unlocked ring has.
                has_say = record.key == REJECTIONS_KEY or records.may_run(record.author, group)
                if change.id in reasons and has_say:
                    rejections.setdefault(name, reasons[change.id])
    return rejections


def _list_unpermitted(
    records: Records, member: RingMember, content: Content, report: Report
) -> Iterator[str]:
    """Yield the services for which a locked ring does not believe a host's report."""
    for name in report.services if records.is_locked else ():
        service = content.declaration.services.get(name)
        if service is not None:
            groups = [str(service.parse().service_group)]
            # If the file has changed the service's `group`, the host may still be in the old one.
            if former := content.former_groups.get(groups[0]):
                groups.append(str(parse_spec(former.former_spec).service_group))
            if not any(records.may_run(member.announcement.public_key, item) for item in groups):
                yield name


def iter_hosts(
    records: Records, members: Iterable[RingMember], document: Document
) -> Iterator[FleetHost]:
    """Yield the ring's members with their services. A departed one counts only if it is pinned."""
    content = document.content
    pinned = {host.member_id: host.roles for host in content.declaration.hosts.values()}
    for member in members:
        member_id = member.id.hex()
        if member.health is MemberHealth.DEPARTED and member_id not in pinned:
            continue
        # Every host publishes the fleet file's report, also in a ring that has none.
        report = general = read_report(records, member.id, FLEET_FILE) or Report()
        if document.owner != FLEET_FILE:
            report = read_report(records, member.id, document.owner) or Report()
        roles = sorted({*pinned.get(member_id, ()), *report.claimed_roles})
        assigned = content.declaration.list_services(roles)
        services = dict.fromkeys(assigned, NOT_RECEIVED)
        is_current = report.revision_id == content.id
        if is_current:
            services |= report.services
            unpermitted = set(_list_unpermitted(records, member, content, report))
            # A listed host shows its permit only once it has installed and loaded the service.
            unpermitted -= {
                name
                for name in content.declaration.list_services(pinned.get(member_id, ()))
                if services[name].state is Convergence.PENDING
            }
            services |= {name: NO_PERMIT for name in sorted(unpermitted) if name in assigned}
        else:  # Its statuses are about another revision, and it may have services to unload.
            services |= dict.fromkeys(report.services, NOT_RECEIVED)
        version = read_member_version(records, member.id)
        yield FleetHost(
            name=member.announcement.name,
            member_id=member_id,
            address=member.address[0],
            is_reachable=member.health <= MemberHealth.SUSPECT,  # That is, ALIVE or SUSPECT.
            is_supported=not is_too_old(version),
            version=version,
            is_current=is_current,
            roles=roles,
            claimed_roles=list(report.claimed_roles),
            revision=report.revision,
            services=services,
            problem=report.problem,
            system=general.system,
            has_nft=report.has_nft or general.has_nft,
        )
