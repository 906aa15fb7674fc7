"""Compute the routes of the reverse proxy on one host.

The routes come from the census, which lists the members of each service group. A claim is a
(domain, path) pair that a member serves.

- Requests for a domain and path go to the local member, and to other members only if the local one
  is unavailable.
- Only serving members receive requests. If none is serving, all known members stay in the route so
  that requests wait for them, for example during a restart. A member that is being stopped is
  omitted even then, because it may accept connections that it will never answer.
- An exact domain takes precedence over a wildcard, and then the longest path wins. If two groups
  claim the same domain and path, every host routes to the group whose name sorts first. During a
  rename, it routes to the other name instead if only that one serves.
- Each member publishes its own domains (see web_table.py), because a new configuration reaches a
  group in batches.
- A group without members keeps the domains in its configuration, so that requests for a stopped
  service do not reach a different service.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import lru_cache
from itertools import compress, count, product
from operator import is_not
from types import MappingProxyType
from typing import Final

from hart.toml import loads
from steadlib.errors import InputError
from steadlib.fields import shallow_dict
from steadlib.limits import GROUP_CONFIG_MAX
from supervisor.base.domain_names import can_be_certified
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, get_member_id
from supervisor.model.groups.config import GroupConfigs
from supervisor.model.groups.replacements import Rename
from supervisor.model.groups.web_table import (
    WEB_KEY,
    TrafficSplit,
    WebTable,
    has_domains,
    read_web_table,
)
from supervisor.model.spec.spec import ServiceGroup

LOCALHOST: Final = "127.0.0.1"
Claim = tuple[str, str]  # A (domain, path) pair.
# The domains and paths of a member's `[web]` table, called "table" for short. The members of a
# group usually share one table.
DomainsAndPaths = tuple[tuple[str, ...], tuple[str, ...]]
# The previous addresses and ranks, and the indexes of the members that have changed since.
PreviousRoutes = tuple[Sequence[str], Mapping[DomainsAndPaths, bytearray], Iterable[int]]


@dataclass(frozen=True, slots=True, kw_only=True)
class WebRoute:
    """A reverse proxy route from domains and a path to the members of a group.

    `addresses` lists the members in order of preference, and `local` is true if the first is on
    this host. `assets` holds the static file directories of the local member, even while it is not
    serving. `split` is set while a rollout checks the local member's responses.
    """

    group: str
    domains: tuple[str, ...]
    path: str
    addresses: tuple[str, ...]
    local: bool
    assets: tuple[tuple[str, str], ...] = ()
    static: tuple[str, ...] = ()
    split: TrafficSplit | None = None

    def to_template_data(self) -> dict[str, object]:
        """Return the route as template data."""
        assets = [{"path": path, "folder": folder} for path, folder in self.assets]
        data = {
            **shallow_dict(self),
            "domains": list(self.domains),
            "addresses": list(self.addresses),
            "assets": assets,
            "static": list(self.static),
        }
        if not self.static:
            del data["static"]
        if self.split is None:
            del data["split"]
        else:
            data["split"] = {**shallow_dict(self.split), "control": list(self.split.control)}
        return data


class MemberRank(IntEnum):
    """A member's rank for a domain and path. The best-ranked members get the requests."""

    SERVING = 0
    PRESENT = 1  # The member's host is reachable, but the member is not serving.
    STOPPING = 2
    KNOWN = 3  # The member's host is unreachable.
    NONE = 4  # The member has departed, or serves other domains and paths.


# Tables for `bytes.translate` that map one rank to 1 and the others to 0.
RANK_MASKS: Final = {rank: bytes(value == rank for value in range(256)) for rank in MemberRank}


class GroupRoutes:
    """The routes to one group's members, which must be sorted by member ID.

    Addresses and ranks are kept in arrays that are parallel to the member list. When one member
    changes, the arrays are copied and patched, without a function call for every other member.
    """

    def __init__(
        self, group: str, members: Sequence[GroupMember], previous: PreviousRoutes | None = None
    ) -> None:
        if previous is None:  # Start with empty arrays and treat every member as changed.
            previous = ([""] * len(members), {}, range(len(members)))
        previous_addresses, previous_ranks, changed_indexes = previous
        self._group = group
        self._members = members
        self._addresses = list(previous_addresses)
        # For each table that some member uses, one MemberRank byte per member of the group.
        self._ranks = {table: ranks.copy() for table, ranks in previous_ranks.items()}
        self._update_members(changed_indexes)
        self._tables_by_claim: dict[Claim, tuple[DomainsAndPaths, ...]] = {}
        # The results of `_build_route`, keyed by its arguments.
        self._routes: dict[tuple[tuple[DomainsAndPaths, ...], str], WebRoute] = {}
        self.serving_claims: set[Claim] = set()
        self.reachable_claims: set[Claim] = set()  # The claims of reachable members.
        self.all_claims: set[Claim] = set()  # The claims of reachable and unreachable members.
        self._index_claims()

    def _update_members(self, indexes: Iterable[int]) -> None:
        """Store the rank and the address of the members at these indexes."""
        for index in indexes:
            member = self._members[index]
            if (table := get_domains_and_paths(member)) is not None:
                if table not in self._ranks:
                    self._ranks[table] = bytearray([MemberRank.NONE]) * len(self._members)
                self._ranks[table][index] = rank_member(member)
                self._addresses[index] = format_member_address(member.sys.ip, member)

    def _index_claims(self) -> None:
        """Record which tables contain each claim, and which claims have a usable member."""
        for table, ranks in self._ranks.items():
            domains, paths = table
            claims = list(product(domains, paths))
            self._tables_by_claim |= {
                claim: (*self._tables_by_claim.get(claim, ()), table) for claim in claims
            }
            best = get_best_rank(ranks)
            if best is MemberRank.SERVING:
                self.serving_claims.update(claims)
            if best <= MemberRank.STOPPING:
                self.reachable_claims.update(claims)
            if best <= MemberRank.KNOWN:
                self.all_claims.update(claims)

    def with_members(self, members: Sequence[GroupMember]) -> GroupRoutes:
        """Return the group's routes for a new list of members.

        Return this same object if no member's `routing_state` has changed.
        """
        previous = self._members
        if members is previous:
            return self
        if len(members) != len(previous):
            return GroupRoutes(self._group, members)
        # Find the indexes at which the member objects differ, without a slow Python loop.
        replaced = [*compress(count(), map(is_not, previous, members, strict=False))]
        # The arrays can be patched only if every index still has the same member and table.
        if any(
            (get_member_id(previous[index]), get_domains_and_paths(previous[index]))
            != (get_member_id(members[index]), get_domains_and_paths(members[index]))
            for index in replaced
        ):
            return GroupRoutes(self._group, members)
        changed = [
            index
            for index in replaced
            if previous[index].routing_state != members[index].routing_state
        ]
        if changed:
            return GroupRoutes(self._group, members, (self._addresses, self._ranks, changed))
        self._members = members
        return self

    def get_route(self, claim: Claim, member_id: str) -> WebRoute:
        """Return the route for the proxy on host `member_id`, with `domains` left empty."""
        tables = self._tables_by_claim.get(claim, ())
        key = (tables, member_id)
        if key not in self._routes:
            self._routes[key] = self._build_route(tables, member_id)
        _, path = claim
        return replace(self._routes[key], path=path)

    def _select_best_members(self, tables: Sequence[DomainsAndPaths]) -> bytearray:
        """Return one byte per member, which is 1 if the member has the best rank in `tables`."""
        ranks_by_table = [self._ranks[table] for table in tables]
        if len(ranks_by_table) > 1:
            # Each member gets its best rank in any table.
            ranks = bytearray(map(min, *ranks_by_table, strict=True))
        elif ranks_by_table:
            ranks = ranks_by_table[0]
        else:
            ranks = bytearray()
        best = get_best_rank(ranks)
        if best in (MemberRank.STOPPING, MemberRank.NONE):
            return bytearray(len(self._members))
        return ranks.translate(RANK_MASKS[best])

    def _build_route(self, tables: Sequence[DomainsAndPaths], member_id: str) -> WebRoute:
        """Build the route to the best-ranked members, without its domains and path."""
        is_selected = self._select_best_members(tables)
        local: list[str] = []
        assets: tuple[tuple[str, str], ...] = ()
        static: tuple[str, ...] = ()
        split = None
        index = bisect_left(self._members, member_id, key=get_member_id)
        local_member = self._members[index] if index < len(self._members) else None
        if (
            local_member is not None
            and local_member.web is not None
            and get_member_id(local_member) == member_id
            and get_domains_and_paths(local_member) in tables
        ):
            assets, static = local_member.web.assets, local_member.web.static
            if is_selected[index]:
                # The local member goes first, under its loopback address.
                local = [format_member_address(LOCALHOST, local_member)]
                is_selected[index] = 0
                split = local_member.web.split
        addresses = (*local, *compress(self._addresses, is_selected))
        return WebRoute(
            group=self._group,
            domains=(),
            path="",
            addresses=addresses,
            local=bool(local),
            assets=assets,
            static=static,
            split=split,
        )


def routes_by_group(census: Census) -> dict[str, GroupRoutes]:
    """Return each group's routes, after updating the cached routes in the census."""
    cache = census.routing_cache
    for name, members in census.groups.items():
        cache[name] = (
            cache[name].with_members(members) if name in cache else GroupRoutes(name, members)
        )
    return {name: cache[name] for name in census.groups}


def web_routes(
    census: Census,
    member_id: str,
    memberless_tables: Mapping[str, WebTable] = MappingProxyType({}),
    renames: tuple[Rename, ...] = (),
) -> list[WebRoute]:
    """Return the routes for the proxy on host `member_id`, in matching order.

    `memberless_tables` is the result of `get_memberless_tables`.
    """
    return [
        *_ordered_routes(
            tuple(routes_by_group(census).items()),
            member_id,
            tuple(memberless_tables.items()),
            renames,
        )
    ]


# The routes are requested after every census change, and again for rendering.
@lru_cache(maxsize=1)
def _ordered_routes(
    by_group: tuple[tuple[str, GroupRoutes], ...],
    member_id: str,
    memberless_tables: tuple[tuple[str, WebTable], ...],
    renames: tuple[Rename, ...],
) -> list[WebRoute]:
    groups = dict(by_group)
    winner_by_claim: dict[Claim, str] = {}  # The group that wins each claim.
    for group, claimed in (
        *((name, group_routes.reachable_claims) for name, group_routes in groups.items()),
        # These come second so that an unreachable host cannot withhold a domain from another group.
        *((name, group_routes.all_claims) for name, group_routes in groups.items()),
        *((name, set(iter_claims(table))) for name, table in memberless_tables),
    ):
        for claim in claimed:
            winner_by_claim.setdefault(claim, group)
    for rename in renames:
        _prefer_serving(winner_by_claim, groups, str(rename.former), str(rename.new))
        _prefer_serving(winner_by_claim, groups, str(rename.new), str(rename.former))
    # Domains that differ in nothing else are merged into one route.
    domains_by_route: dict[tuple[WebRoute, int], list[str]] = {}
    for claim, group in winner_by_claim.items():
        domain, _ = claim
        route = (groups.get(group) or GroupRoutes(group, ())).get_route(claim, member_id)
        domains_by_route.setdefault((route, rank_domain(domain)), []).append(domain)
    routes = [
        (rank, replace(route, domains=tuple(sorted(domains))))
        for (route, rank), domains in domains_by_route.items()
    ]
    return [route for _, route in sorted(routes, key=_get_matching_order)]


def _prefer_serving(
    winner_by_claim: dict[Claim, str], groups: Mapping[str, GroupRoutes], group: str, other: str
) -> None:
    """Give `other` the claims that `group` has won, but only `other` serves."""
    if group in groups and other in groups:
        for claim in groups[other].serving_claims - groups[group].serving_claims:
            if winner_by_claim[claim] == group:
                winner_by_claim[claim] = other


def _get_matching_order(entry: tuple[int, WebRoute]) -> tuple[int, int, str, tuple[str, ...]]:
    """Return a sort key that orders routes by domain rank and then by longest path."""
    domain_rank, route = entry
    return domain_rank, -len(route.path), route.path, route.domains


def get_memberless_tables(census: Census, group_configs: GroupConfigs) -> dict[str, WebTable]:
    """Return the configured domains and paths of the groups that have no members."""
    tables = {}
    for name in group_configs.list_group_names():
        if all(member.host_health is MemberHealth.DEPARTED for member in census.members(name)):
            with suppress(InputError):
                document = group_configs.find_published(ServiceGroup.parse(name))
                if document is not None and (table := _parse_web_table(document.text)) is not None:
                    tables[name] = table
    return tables


@lru_cache(maxsize=256)
def _parse_web_table(text: str) -> WebTable | None:
    cfg = loads(text, thing="configuration", limit=GROUP_CONFIG_MAX)
    return read_web_table(cfg[WEB_KEY], WEB_KEY) if has_domains(cfg) else None


def describe_shared_claims(census: Census, group: str, table: WebTable) -> list[str]:
    """Describe each domain and path that another group also claims, and which wins."""
    conflicts = []
    for other, routes in routes_by_group(census).items():
        other_claims = routes.reachable_claims if other != group else set()
        conflicts += [
            f"{domain}{path} is also claimed by {other}: requests go to {min(group, other)}"
            for domain, path in sorted(other_claims & {*iter_claims(table)})
        ]
    return conflicts


def list_certifiable_domains(census: Census) -> list[str]:
    """Return the service domains that are eligible for a certificate from a public CA."""
    domains = {
        domain for group in routes_by_group(census).values() for domain, _ in group.all_claims
    }
    return sorted(filter(can_be_certified, domains))


def iter_member_claims(member: GroupMember) -> Iterator[tuple[str, str]]:
    """Yield the (domain, path) pairs that a member claims."""
    if member.web is not None:
        yield from iter_claims(member.web)


def iter_claims(table: WebTable) -> Iterator[tuple[str, str]]:
    yield from ((domain, path) for domain in table.domains for path in table.paths)


def get_domains_and_paths(member: GroupMember) -> DomainsAndPaths | None:
    return None if member.web is None else (member.web.domains, member.web.paths)


def rank_member(member: GroupMember) -> MemberRank:
    if member.is_reachable and member.serving:
        return MemberRank.SERVING
    if member.is_reachable:
        return MemberRank.STOPPING if member.is_stopping else MemberRank.PRESENT
    return MemberRank.NONE if member.host_health is MemberHealth.DEPARTED else MemberRank.KNOWN


def get_best_rank(ranks: bytearray) -> MemberRank:
    return next((rank for rank in MemberRank if rank in ranks), MemberRank.NONE)


def format_member_address(host: str, member: GroupMember) -> str:
    """Format a host and the member's port for use in a URL."""
    assert member.web is not None
    return f"[{host}]:{member.web.port}" if ":" in host else f"{host}:{member.web.port}"


def rank_domain(domain: str) -> int:
    """Return a sort key: exact domains, then wildcards (longest first), then `*`."""
    return 0 if "*" not in domain else 1000 - len(domain)  # No domain has 1,000 characters.
