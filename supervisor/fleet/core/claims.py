"""Find the names, ports and domains that two owners would both use.

An *owner* is the fleet file, or a project's environment. A *claim* is what one of its services
takes: its name in the whole ring, its ports on its hosts, and its routes in the reverse proxy. A
stopped service keeps its claim.

Only a new claim is refused. A conflict that already exists thus blocks the deployments of neither.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum

from msgspec import Struct

from steadlib.errors import ConflictError, InputError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import describe_owner
from supervisor.model.groups.web_table import WEB_KEY, WebTable, has_domains, read_web_table
from supervisor.model.reverse_proxy import WEB_SERVER


class Claim(Struct, frozen=True, kw_only=True, omit_defaults=True):
    service: str
    owner: str | None  # None if the service was loaded by hand.
    hosts: frozenset[str] = frozenset()  # Member IDs.
    ports: frozenset[int] = frozenset()
    routes: frozenset[str] = frozenset()  # Each is a domain and a path, as in `shop.example/api`.

    def describe(self) -> str:
        if self.owner is None:
            return self.service
        return f"{self.service} of {describe_owner(self.owner)}"


class Resource(StrEnum):
    NAME = "name"
    PORT = "port"
    ROUTE = "route"


class Conflict(Struct, frozen=True, kw_only=True):
    """Something that `service` would take from the `holder`. Only a port has a `member_id`."""

    service: str
    holder: Claim
    resource: Resource
    value: str = ""
    member_id: str = ""

    def build_error(self, host_names: Mapping[str, str]) -> ConflictError:
        if self.resource is Resource.NAME:
            assert self.holder.owner is not None
            cause = f"belongs to {describe_owner(self.holder.owner)}"
            return ConflictError(f"service {self.service}", cause, next="choose another name")
        cause = f"belongs to {self.holder.describe()}"
        if self.resource is Resource.ROUTE:
            advice = f"give {self.service} another domain, or first remove this one there"
            return ConflictError(self.value, cause, next=advice)
        host = host_names.get(self.member_id, self.member_id[:8])
        advice = f"give {self.service} another port"
        return ConflictError(f"port {self.value} on {host}", cause, next=advice)


def list_claimed_names(declaration: Declaration) -> list[str]:
    """Return the services that a declaration runs or configures. All owners share the proxy."""
    return sorted({group.partition(".")[0] for group in declaration.list_groups()} - {WEB_SERVER})


def list_routes(table: WebTable) -> frozenset[str]:
    return frozenset(domain + path.rstrip("/") for domain in table.domains for path in table.paths)


def read_routes(config: Mapping[str, object]) -> frozenset[str]:
    """Return the routes in a group's configuration. An invalid table gets no requests."""
    with suppress(InputError):
        if has_domains(config) and isinstance(table := config[WEB_KEY], Mapping):
            return list_routes(read_web_table(table, WEB_KEY))
    return frozenset()


def find_conflicts(
    wanted: Iterable[Claim], present: Sequence[Claim], owner: str
) -> Iterator[Conflict]:
    """Yield what an owner's `wanted` claims would take from others. `present` has all claims."""
    own = [claim for claim in present if claim.owner == owner]
    wanted = list(wanted)
    names = {claim.service for claim in wanted}
    # An owner adopts a service of its own name that was loaded by hand.
    own += [claim for claim in present if claim.owner is None and claim.service in names]
    others = [claim for claim in present if claim not in own]
    for claim in wanted:
        for other in others:
            yield from _compare(claim, other, own)


def _compare(claim: Claim, other: Claim, own: Sequence[Claim]) -> Iterator[Conflict]:
    service = claim.service
    if service == other.service:
        yield Conflict(service=service, holder=other, resource=Resource.NAME)
        return
    for route in sorted(claim.routes & other.routes):
        if not any(route in held.routes for held in own):
            yield Conflict(service=service, holder=other, resource=Resource.ROUTE, value=route)
    for port in sorted(claim.ports & other.ports):
        held_on = frozenset[str]().union(*(held.hosts for held in own if port in held.ports))
        if new_hosts := (claim.hosts & other.hosts) - held_on:
            yield Conflict(
                service=service,
                holder=other,
                resource=Resource.PORT,
                value=str(port),
                member_id=min(new_hosts),
            )
