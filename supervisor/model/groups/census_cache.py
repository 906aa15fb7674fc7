"""Update the census from this host's services and the facts that other hosts publish.

The census lists the members of each service group. A fact is a replicated record in which a host
describes itself or one of its services. A host's health is its state in the ring, such as alive.

- Only hosts whose facts or health have changed are examined, and each record is parsed only once.
- Unchanged groups, and an unchanged census, keep their object identity.
- An invalid fact is skipped, counted and reported once.
- After a host returns from an absence, its members do not count as serving until it publishes their
  facts again.
- The members of a rebooted host are inactive or withdrawn until their packages are prepared. Their
  earlier state is kept in `Census.rebooting` meanwhile, unless the host has unloaded them.
- Members that this host reaches through the private network get their tunnel addresses.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from operator import is_
from typing import NamedTuple, Protocol

from steadlib.errors import InputError
from supervisor.gossip.change_log import ChangeLog, ChangeReader
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.record_types import DEPARTED_KEY_PREFIX, departed_key, fact_prefix
from supervisor.model.groups import facts
from supervisor.model.groups.census import (
    REACHABLE,
    Census,
    GroupMember,
    MemberKey,
    index_members,
    update_census,
    with_service_address,
)
from supervisor.model.private_network import NO_NETWORK, PrivateNetwork

HealthLookup = Callable[[MemberId], MemberHealth | None]


class ParsedFact(NamedTuple):
    record: Record
    member_or_error: GroupMember | str


class RecordReader(Protocol):
    """The part of the ring's records that the cache reads."""

    @property
    def digest(self) -> bytes: ...
    @property
    def changes(self) -> ChangeLog[str]: ...
    def get(self, key: str, /) -> Record | None: ...
    def history(self, key: str, /) -> list[Record]: ...
    def is_stale(self, fact: Record, member: MemberId, /) -> bool: ...
    def keys(self, prefix: str, /) -> list[str]: ...


class MembershipPort(Protocol):
    """The filter of a locked ring, which depends on permits and configurations."""

    def screen(self, fact: Record, member: GroupMember, /) -> GroupMember | None: ...


class CensusCache:
    """The latest census and the facts from which it was built."""

    def __init__(self) -> None:
        self.invalid_fact_count = 0  # The number of invalid facts seen so far.
        # The facts by host and record key.
        self._facts_by_host: dict[MemberId, dict[str, ParsedFact]] = {}
        # The members on other hosts, as they appear in the census.
        self._remote_members: dict[MemberId, dict[MemberKey, GroupMember]] = {}
        self._local_members: dict[MemberKey, GroupMember] = {}
        self._rebooting: dict[MemberId, dict[MemberKey, GroupMember]] = {}
        # The members in `_local_members`, as the caller passed them.
        self._local_input: tuple[GroupMember, ...] = ()
        self._record_change_reader = ChangeReader[str]()
        self._health_change_reader = ChangeReader[MemberId]()
        self._errors: list[str] = []
        self._census = Census()
        self._screen: MembershipPort | None = None
        self._retired: frozenset[MemberId] = frozenset()

    def set_retired(self, hosts: frozenset[MemberId]) -> bool:
        """Omit these hosts while they are unreachable, and return whether they are other ones."""
        if hosts == self._retired:
            return False
        self._retired = hosts
        self._health_change_reader = ChangeReader[MemberId]()  # This examines all hosts again.
        return True

    def refresh(
        self,
        own_members: Sequence[GroupMember],
        own_id: MemberId,
        records: RecordReader,
        get_health: HealthLookup,
        health_changes: ChangeLog[MemberId] | None = None,
        screen: MembershipPort | None = None,
        *,
        network: PrivateNetwork = NO_NETWORK,
    ) -> Census:
        """Update the census and return it.

        `own_id` is this host's ID. Its records are ignored in favor of `own_members`, because they
        may lag behind the state of its services. `health_changes` lists the hosts whose health has
        changed. If it is omitted, the health of every host is checked.
        """
        changes: dict[MemberKey, GroupMember | None] = {}
        if has_new_network := network is not self._census.network:
            self._census = replace(self._census, network=network)
        # Most calls pass the same objects as the previous call.
        if (
            has_new_network
            or len(own_members) != len(self._local_input)
            or not all(map(is_, own_members, self._local_input, strict=False))
        ):
            local_members = index_members(map(self._with_service_address, own_members))
            changes = diff_members(self._local_members, local_members)
            self._local_members = local_members
            self._local_input = tuple(own_members)
        changed_hosts = self._changed_hosts(records, health_changes)
        if has_new_network or screen is not self._screen:
            self._screen = screen
            changed_hosts.update(self._facts_by_host)
        for host in changed_hosts - {own_id}:
            health, old_facts = get_health(host), self._facts_by_host.get(host, {})
            if host in self._retired and health not in REACHABLE:
                health = None
            host_members = index_members(self._read_members(host, records, health))
            old_members = self._remote_members.pop(host, {})
            changes |= diff_members(old_members, host_members)
            if host_members:
                self._remote_members[host] = host_members
            superseded = find_superseded(old_facts, records)
            rebooting = self._rebooting.pop(host, {}) | {
                key: member
                for key, member in superseded.items()
                if not screen or key in old_members
            }
            active = {key for key, member in host_members.items() if not member.is_inactive}
            rebooting = {key: rebooting[key] for key in rebooting if key not in active}
            if rebooting and facts.has_no_other_services(
                records.get(fact_prefix(host) + facts.HOST_FACT_NAME), len(host_members)
            ):
                rebooting = {key: rebooting[key] for key in rebooting if key in host_members}
            if rebooting and health not in (None, MemberHealth.DEPARTED):
                self._rebooting[host] = rebooting
        if changes:
            self._census = update_census(self._census, changes)
        if self._rebooting or self._census.rebooting:
            members = tuple(chain.from_iterable(map(dict.values, self._rebooting.values())))
            if members != self._census.rebooting:
                self._census = replace(self._census, rebooting=members)
        return self._census

    def _with_service_address(self, member: GroupMember) -> GroupMember:
        return with_service_address(member, self._census.network)

    def take_errors(self) -> list[str]:
        """Return the errors found since the last call."""
        errors, self._errors = self._errors, []
        return errors

    def _changed_hosts(
        self, records: RecordReader, health_changes: ChangeLog[MemberId] | None
    ) -> set[MemberId]:
        """Return the hosts whose facts or health may have changed since the last call."""
        # A reader returns None if it cannot tell what has changed.
        keys = self._record_change_reader.read_changed_keys(records.changes)
        hosts = self._health_change_reader.read_changed_keys(health_changes)
        changed = set(self._facts_by_host) if keys is None or hosts is None else hosts
        keys_to_check = records.keys("member/") if keys is None else keys
        if self._screen is not None and any(
            key.endswith("/config") or "/permit/" in key for key in keys_to_check
        ):
            changed = changed.union(self._facts_by_host)
        if any(key.startswith(DEPARTED_KEY_PREFIX) for key in keys_to_check):
            changed = changed.union(self._facts_by_host)
        authors = map(facts.parse_author, keys_to_check)
        return changed.union(author for author in authors if author)

    def _read_members(
        self, host: MemberId, records: RecordReader, health: MemberHealth | None
    ) -> list[GroupMember]:
        """Parse a host's service facts and return its members, or none if the host is unknown."""
        previous = self._facts_by_host.pop(host, {})
        parsed: dict[str, ParsedFact] = {}
        for key in records.keys(f"{fact_prefix(host)}{facts.SERVICE_FACT_PREFIX}"):
            record = records.get(key)
            if record is None:
                continue
            cached = previous.get(key)
            if cached is not None and cached.record == record:
                parsed[key] = cached
            else:
                parsed[key] = ParsedFact(record, self._parse_member(record, cached))
        if parsed:
            self._facts_by_host[host] = parsed
        if health is None:
            return []
        screen = self._screen
        departure = records.get(departed_key(host)) if health is MemberHealth.DEPARTED else None
        return [
            apply_host_state(
                self._with_service_address(shown),
                health,
                is_stale=records.is_stale(record, host),
                is_removed=has_left(departure, record.version.major),
            )
            for record, member in parsed.values()
            if isinstance(member, GroupMember)
            and (shown := member if screen is None else screen.screen(record, member)) is not None
        ]

    def _parse_member(self, record: Record, previous: ParsedFact | None) -> GroupMember | str:
        """Return the member in a fact, or an error message, which is reported unless repeated."""
        try:
            return facts.parse_service_fact(record)
        except InputError as error:
            self.invalid_fact_count += 1
            message = error.describe()
            if previous is None or previous.member_or_error != message:
                self._errors.append(message)
            return message


def find_superseded(
    old_facts: Mapping[str, ParsedFact], records: RecordReader
) -> dict[MemberKey, GroupMember]:
    """Return the members whose facts a later supervisor has replaced or withdrawn."""
    return index_members(
        member
        for record, member in old_facts.values()
        if isinstance(member, GroupMember)
        and not member.is_inactive
        and any(later.version.major > record.version.major for later in records.history(record.key))
    )


def diff_members(
    before: Mapping[MemberKey, GroupMember], after: Mapping[MemberKey, GroupMember]
) -> dict[MemberKey, GroupMember | None]:
    """Return the members that were added or changed, and None for those that were removed."""
    changes: dict[MemberKey, GroupMember | None] = dict.fromkeys(before.keys() - after.keys())
    for key, member in after.items():
        previous = before.get(key)
        if previous is not member and previous != member:  # The identity test is a fast path.
            changes[key] = member
    return changes


def apply_host_state(
    member: GroupMember, health: MemberHealth, *, is_stale: bool, is_removed: bool
) -> GroupMember:
    """Return the member adjusted for the state of its host.

    `is_stale` is true if the fact was published before the host's latest absence from the ring.
    """
    if is_removed:
        member = replace(member, is_removed=True)
    if is_stale:
        return replace(
            member, host_health=health, serving=False, is_restarting=False, state="", health=""
        )
    return member if member.host_health is health else replace(member, host_health=health)
