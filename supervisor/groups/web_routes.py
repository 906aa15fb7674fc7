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

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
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
from supervisor.groups.census import ID, REACHABLE, Census, GroupMember
from supervisor.groups.config import Groups
from supervisor.groups.web_table import TABLE, WebTable, has_web_table, read_web_table
from supervisor.spec.spec import ServiceGroup

HERE: Final = "127.0.0.1"
Claim = tuple[str, str]  # a domain and a path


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


class GroupRoutes:
    """The domains and paths of one group's members. The census keeps it while no member's `destination` changes."""

    def __init__(self, group: str, members: Sequence[GroupMember]) -> None:
        self._group = group
        by_table: dict[tuple[tuple[str, ...], tuple[str, ...]], list[GroupMember]] = {}
        for member in members:
            if member.web is not None:
                by_table.setdefault((member.web.domains, member.web.paths), []).append(member)
        self._alike = [*by_table.values()]  # members with the same domains and paths
        self._claimed: dict[Claim, tuple[int, ...]] = {}  # by which of them
        self._routes: dict[tuple[tuple[int, ...], str], WebRoute] = {}
        self.present: set[Claim] = set()
        self.known: set[Claim] = set()  # also of unreachable members
        for number, alike in enumerate(self._alike):
            claims = [*claims_of(alike[0])]
            self._claimed |= {claim: (*self._claimed.get(claim, ()), number) for claim in claims}
            self.present.update(claims if any(each.present for each in alike) else ())
            self.known.update(claims if any(each.presence is not MemberHealth.DEPARTED for each in alike) else ())

    def route(self, claim: Claim, member_id: str) -> WebRoute:
        """Without its domains, for the web server on the host `member_id`."""
        key = self._claimed.get(claim, ()), member_id
        if key not in self._routes:
            members = [member for number in key[0] for member in self._alike[number]]
            if len(key[0]) > 1:
                members.sort(key=ID)
            chosen, own = available(members), member_at(members, member_id)
            local = member_at(chosen, member_id)
            others = [address_of(each.sys.ip, each) for each in chosen if each is not local]
            addresses = (address_of(HERE, local), *others) if local is not None else tuple(others)
            assets = own.web.assets if own is not None and own.web is not None else ()
            self._routes[key] = WebRoute(
                group=self._group, domains=(), path="", addresses=addresses, local=local is not None, assets=assets
            )
        return replace(self._routes[key], path=claim[1])


def routes_by_group(census: Census) -> dict[str, GroupRoutes]:
    for name in census.groups.keys() - census.routing.keys():
        census.routing[name] = GroupRoutes(name, census.groups[name])
    return {name: census.routing[name] for name in census.groups}


def web_routes(census: Census, member_id: str, absent: Mapping[str, WebTable] = MappingProxyType({})) -> list[WebRoute]:
    """The routes for a web server on the host `member_id`, in the order in which they are to be tried. `absent`: of `absent_tables`."""
    groups, claims = routes_by_group(census), dict[Claim, str]()
    for group, claimed in (
        *((name, each.present) for name, each in groups.items()),
        *((name, each.known) for name, each in groups.items()),  # a lost host keeps no domain from another group
        *((name, set(pairs(table))) for name, table in absent.items()),
    ):
        for claim in claimed:
            claims.setdefault(claim, group)
    together: dict[tuple[WebRoute, int], list[str]] = {}
    for claim, group in claims.items():
        route = (groups.get(group) or GroupRoutes(group, ())).route(claim, member_id)
        together.setdefault((route, generality(claim[0])), []).append(claim[0])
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
    for other, routes in routes_by_group(census).items():
        there = routes.present if other != group else set()
        found += [
            f"{domain}{path} is also of {other}: requests go to {min(group, other)}" for domain, path in sorted(there & {*pairs(table)})
        ]
    return found


def domains_of(census: Census) -> list[str]:
    """The domains of all services that can have a certificate of a public authority."""
    found = {domain for group in routes_by_group(census).values() for domain, _ in group.known}
    return sorted(domain for domain in found if "." in domain and literal(domain) is None)


def claims_of(member: GroupMember) -> Iterator[tuple[str, str]]:
    """Domains with paths."""
    if member.web is not None:
        yield from pairs(member.web)


def pairs(table: WebTable) -> Iterator[tuple[str, str]]:
    yield from ((domain, path) for domain in table.domains for path in table.paths)


def available(members: Sequence[GroupMember]) -> list[GroupMember]:
    """Those that get requests."""
    return (
        [member for member in members if member.serving and member.presence in REACHABLE]
        or [member for member in members if member.present]
        or [member for member in members if member.presence is not MemberHealth.DEPARTED]
    )


def member_at(members: Sequence[GroupMember], member_id: str) -> GroupMember | None:
    """The one of this host; `members` are ordered by id."""
    place = bisect_left(members, member_id, key=ID)
    return members[place] if place < len(members) and members[place].sys.member_id == member_id else None


def address_of(host: str, member: GroupMember) -> str:
    """Address and port, as in a URL."""
    assert member.web is not None
    return f"[{host}]:{member.web.port}" if ":" in host else f"{host}:{member.web.port}"


def generality(domain: str) -> int:
    """Order of domains: exact ones, then patterns, the longest first, then all others."""
    return 0 if "*" not in domain else 1000 - len(domain)
