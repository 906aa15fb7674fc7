"""Which requests go to which members: the routes of a web server on one host. Pure.

Rules
- Requests for a domain and path go to the member on this host, and to the others only if it is not available.
- Only members that serve get requests. If none does, all that are known stay: requests wait for them, as during a restart.
- The exact domain counts before a pattern, then the longest path. Of two groups with the same domain and path the first by name gets the
  requests, on all hosts.
- A member says itself for which domains it is there (web_table.py), since a new configuration reaches a group in batches.
- A group without members keeps what its configuration names: requests for a stopped service must not go to another one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from types import MappingProxyType
from typing import Any, Final

from hart.dataclass import dataclass, shallow_dict
from hart.errors import InputError
from hart.http.loopback import literal
from hart.limits import GROUP_CONFIG_MAX
from hart.toml import loads
from supervisor.gossip.messages import MemberHealth
from supervisor.groups.census import Census, GroupMember
from supervisor.groups.config import Groups
from supervisor.groups.web_table import TABLE, WebTable, has_web_table, read_web_table
from supervisor.spec.spec import ServiceGroup

HERE: Final = "127.0.0.1"


@dataclass(frozen=True, slots=True, kw_only=True)
class WebRoute:
    """`addresses`: of the members, the best first. `local`: the first one is on this host. `assets`: of the member on this host, also
    while it does not serve."""

    group: str
    domains: tuple[str, ...]
    path: str
    addresses: tuple[str, ...]
    local: bool
    assets: tuple[tuple[str, str], ...] = ()

    def view(self) -> dict[str, Any]:
        """The data for templates."""
        assets = [{"path": path, "folder": folder} for path, folder in self.assets]
        return {**shallow_dict(self), "domains": list(self.domains), "addresses": list(self.addresses), "assets": assets}


def web_routes(census: Census, member_id: str, absent: Mapping[str, WebTable] = MappingProxyType({})) -> list[WebRoute]:
    """The routes for a web server on the host `member_id`, in the order in which they are to be tried. `absent`: of `absent_tables`."""
    claims: dict[tuple[str, str], str] = {}
    there = [
        (group, member) for group, members in census.groups.items() for member in members if member.presence is not MemberHealth.DEPARTED
    ]
    for group, member in sorted(there, key=lambda each: not each[1].present):  # a lost host keeps no domain from another group
        for claim in claims_of(member):
            claims.setdefault(claim, group)
    for group, table in absent.items():
        for claim in pairs(table):
            claims.setdefault(claim, group)
    together: dict[tuple[WebRoute, int], list[str]] = {}
    for (domain, path), group in claims.items():
        members = [member for member in census.members(group) if (domain, path) in claims_of(member)]
        chosen = available(members, member_id)
        addresses, local = (
            tuple(address_of(member, member_id) for member in chosen),
            any(each.sys.member_id == member_id for each in chosen),
        )
        assets = next((member.web.assets for member in members if member.web is not None and member.sys.member_id == member_id), ())
        route = WebRoute(group=group, domains=(), path=path, addresses=addresses, local=local, assets=assets)
        together.setdefault((route, generality(domain)), []).append(domain)
    routes = [(general, replace(route, domains=tuple(sorted(domains)))) for (route, general), domains in together.items()]
    return [route for _, route in sorted(routes, key=lambda each: (each[0], -len(each[1].path), each[1].path, each[1].domains))]


def absent_tables(census: Census, groups: Groups) -> dict[str, WebTable]:
    """The domains and paths in the configurations of groups that have no member."""
    found = {}
    for name in groups.names():
        if all(member.presence is MemberHealth.DEPARTED for member in census.members(name)):
            with suppress(InputError):
                document = groups.current(ServiceGroup.parse(name))
                if document is not None and (table := _table_in(document.text)) is not None:
                    found[name] = table
    return found


@lru_cache(maxsize=256)
def _table_in(text: str) -> WebTable | None:
    cfg = loads(text, thing="configuration", limit=GROUP_CONFIG_MAX)
    return read_web_table(cfg[TABLE], TABLE) if has_web_table(cfg) else None


def shared_claims(census: Census, group: str, table: WebTable) -> list[str]:
    """The domains with paths that another group has too, each with the group that gets the requests."""
    found = []
    for other, members in census.groups.items():
        there = {claim for member in members if member.present and other != group for claim in claims_of(member)}
        found += [
            f"{domain}{path} is also of {other}: requests go to {min(group, other)}" for domain, path in sorted(there & {*pairs(table)})
        ]
    return found


def domains_of(census: Census) -> list[str]:
    """The domains of all services that can have a certificate of a public authority."""
    members = (member for group in census.groups.values() for member in group if member.presence is not MemberHealth.DEPARTED)
    found = {domain for member in members for domain, _ in claims_of(member)}
    return sorted(domain for domain in found if "." in domain and literal(domain) is None)


def claims_of(member: GroupMember) -> Iterator[tuple[str, str]]:
    """Domains with paths."""
    if member.web is not None:
        yield from pairs(member.web)


def pairs(table: WebTable) -> Iterator[tuple[str, str]]:
    yield from ((domain, path) for domain in table.domains for path in table.paths)


def available(members: Sequence[GroupMember], member_id: str) -> list[GroupMember]:
    """Those that get requests, the one of this host first."""
    there = [member for member in members if member.presence is not MemberHealth.DEPARTED]
    present = [member for member in there if member.present]
    serving = [member for member in present if member.serving]
    return local_first(serving or present or there, member_id)


def local_first(members: Iterable[GroupMember], member_id: str) -> list[GroupMember]:
    return sorted(members, key=lambda member: (member.sys.member_id != member_id, member.sys.member_id))


def address_of(member: GroupMember, member_id: str) -> str:
    """Address and port, as in a URL."""
    assert member.web is not None
    host = HERE if member.sys.member_id == member_id else member.sys.ip
    return f"[{host}]:{member.web.port}" if ":" in host else f"{host}:{member.web.port}"


def generality(domain: str) -> int:
    """Order of domains: exact ones, then patterns, the longest first, then all others."""
    return 0 if "*" not in domain else 1000 - len(domain)
