"""Say what runs after an apply, and where to reach it."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from stead.files.fleet_file import FleetFile, ServiceEntry
from stead.hosts.login import Login
from stead.plan.certificates import needs_certificates
from steadlib.listing import summarize_names
from supervisor.base.domain_names import can_be_certified
from supervisor.fleet.core.status_types import GroupStatus
from supervisor.model.spec.publication import ALL_PORTS, ANY_SOURCE

SERVICES_MAX: Final = 10  # `stead status` lists all of them.


def describe_services(
    fleet: FleetFile, groups: Sequence[GroupStatus], changed: Collection[str]
) -> list[str]:
    """Return a line for each service that has changed."""
    statuses = {status.group: status for status in groups}
    lines = []
    for name, service in _list_running(fleet).items():
        status = statuses.get(str(service.spec.service_group))
        if name not in changed or status is None or not status.declared:
            continue
        addresses = summarize_names(list(_iter_addresses(fleet, service)))
        place = f", at {addresses}" if addresses else ""
        lines.append(f"{name}: {_describe_status(service, status)}{place}")
    if len(lines) > SERVICES_MAX:
        lines[SERVICES_MAX:] = [f"and {len(lines) - SERVICES_MAX} more services"]
    return lines


def list_other_addresses(fleet: FleetFile, changed: Collection[str]) -> list[str]:
    """Return the public addresses of the services that have not changed."""
    return [
        address
        for name, service in _list_running(fleet).items()
        if name not in changed and fleet.list_hosts(service.roles)
        for address in _iter_addresses(fleet, service)
    ]


def _list_running(fleet: FleetFile) -> dict[str, ServiceEntry]:
    return {name: service for name, service in fleet.services.items() if service.spec.should_run}


def _describe_status(service: ServiceEntry, status: GroupStatus) -> str:
    release = ", ".join(status.releases) or str(service.spec.ident)
    hosts = f"{status.declared} host{'' if status.declared == 1 else 's'}"
    if service.spec.is_job:
        return f"{release} is installed on {hosts}"
    if status.healthy != status.declared:
        hosts = f"{status.healthy} of {hosts}"
    leader = f", led by {status.leader}" if status.leader else ""
    return f"{release} is healthy on {hosts}{leader}"


def _iter_addresses(fleet: FleetFile, service: ServiceEntry) -> Iterator[str]:
    """Yield a service's URLs, and each port that it opens to everyone, on its first host."""
    for domain in service.site.domains:
        if "*" not in domain:
            scheme = "https" if needs_certificates(fleet) and can_be_certified(domain) else "http"
            yield from (f"{scheme}://{domain}{path}" for path in service.site.paths or ("/",))
    for host in fleet.list_hosts(service.roles)[:1]:
        name = Login.parse(host).host if "@" in host else host
        for publication in service.spec.publish:
            if publication.source == ANY_SOURCE and publication.port != ALL_PORTS:
                yield f"{name}:{publication.port}"
