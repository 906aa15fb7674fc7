"""The census, which lists every service group with its members and its leader.

- A member is one service on one host. It is published by that host's supervisor.
- A bind, which is a service's dependency on another group, uses only serving members on hosts that
  are alive or suspect, and sees only their exported values. A member is serving if it is ready and
  passes its health check, if it has one.
- A member is inactive if it is loaded, but is stopped or has yet to render its files. Only
  templates see such a member.
- Members on an unreachable host remain in the census, marked as unreachable, until the ring forgets
  the host.
- Members are sorted by ID, so all hosts agree on which member is first.
- The leader is the member that holds the group's lease. The census also stores the lease token (see
  cluster/lease/).

facts.py defines the published form of a member, and census_cache.py updates the census from the
ring.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import Struct

from hart.ident import Ident
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.exposure import Exposure
from supervisor.model.groups.web_table import WebTable
from supervisor.model.private_network import NO_NETWORK, PrivateNetwork
from supervisor.model.spec.spec import Bind, ServiceGroup
from supervisor.model.spec.update_policy import Policy

get_member_id: Final = attrgetter("sys.member_id")
# In loops over a large group, testing against this set is faster than `GroupMember.is_reachable`.
REACHABLE: Final = frozenset({MemberHealth.ALIVE, MemberHealth.SUSPECT})
MemberKey = tuple[str, str]  # A (group name, host ID) pair that identifies a member.


@dataclass(frozen=True, slots=True, kw_only=True)
class Sys:
    """The information about a host that is available to templates as `sys`, as in Habitat."""

    version: str
    member_id: str
    ip: str
    hostname: str
    gossip_ip: str = ""
    gossip_port: int = 0
    http_gateway_ip: str = ""
    http_gateway_port: int = 0
    ctl_gateway_ip: str = ""
    ctl_gateway_port: int = 0
    permanent: bool = False
    zone: str = ""  # Hosts in the same zone are updated together. Empty if not set.


class UpdateOutcome(StrEnum):
    """The result of applying a configuration version on one member."""

    PENDING = "pending"  # A hook is still running, or the service is restarting.
    ACCEPTED = "accepted"  # The version is valid and will be used when the service starts.
    RENDERED = "rendered"  # The process was started or reconfigured with the version.
    FAILED = "failed"  # The version is invalid or made the service fail.


class ConfigReport(Struct, frozen=True, kw_only=True):
    """A member's report on its group's configuration.

    A revision is the configuration's version number. Revision 0 means that there is none.
    """

    revision: int = 0  # The newest revision that the member has read.
    active_revision: int = 0  # The revision in use.
    active_hash: str = ""  # The hash of its text.
    outcome: UpdateOutcome = UpdateOutcome.PENDING
    failure_reason: str = ""  # The reason for a failure.


NO_REPORT = ConfigReport()


class FileReport(Struct, frozen=True):
    """A member's report on one of its group's files.

    `hook_error` is the reason why the member's hook failed, or empty if the file is in use.
    """

    revision: int
    hook_error: str = msgspec.field(name="because", default="")


class SecretReport(Struct, frozen=True, array_like=True):
    """A member's report on a secret in the ring. A stamp is the time when a value was stored."""

    stamp: float  # The latest value that the member has seen.
    outcome: UpdateOutcome
    good_stamp: float = 0.0  # The last value that has worked, or 0.
    failure_reason: str = ""


class TurnStep(StrEnum):
    """What a member is doing about its turn to restart (see turns.py)."""

    IDLE = "idle"
    WAITING = "waiting"
    ACTIVE = "active"
    FAILED = "failed"  # The member has not recovered from its restart.
    ROLLOUT = "rollout"  # A rollout is switching the member, or is about to.


class TurnReport(Struct, frozen=True):
    """A member's step, and the round that it has acknowledged or is waiting in."""

    round: int = 0
    step: TurnStep = TurnStep.IDLE


class ServiceFailure(Struct, frozen=True, kw_only=True):
    """The reason why a service is not working or the latest run of a job failed.

    `last_change` describes the last release or configuration change before the failure, and is
    empty if that is unknown. `since` and `changed_at` are Unix times.
    """

    reason: str
    since: int
    last_change: str = ""
    changed_at: int = 0
    out_of_memory: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupMember:
    """One service on one host.

    `state` and `health` describe the service, and `host_health` is the host's state in the ring.
    """

    group: ServiceGroup
    pkg: Ident
    sys: Sys
    exports: Mapping[str, Any] = field(default_factory=dict)
    serving: bool = False
    incarnation: int = 0  # The value that templates see as Habitat's `pkg_incarnation`.
    host_health: MemberHealth = MemberHealth.ALIVE
    is_removed: bool = False  # Whether its departed host has left the ring, and not only shut down.
    state: str = ""
    health: str = ""
    config_report: ConfigReport = NO_REPORT
    strategy: str = ""  # The update strategy.
    # The time from the last start until the service was serving, or 0 if unknown.
    startup_duration_s: float = 0.0
    # The drain time before a stop, from the package or the spec. If it is 0, the service drains
    # until the other hosts have learned of the stop.
    drain_s: float = 0.0
    # The generation (supervisor start count) since which the host has been in the ring without
    # interruption, or 0 if it never left.
    membership_epoch: int = 0
    # The reason why the channel's latest release is not being rolled out. Only the member that
    # polls the channel for the group sets this.
    update_blocked_reason: str = ""
    channel_head: str = ""  # The release to which the reason in `update_blocked_reason` applies.
    followed_channel: str = ""  # The channel named in the member's spec.
    # True if the process has failed several times in a row. It stays true during a restart.
    failing: bool = False
    depot_unreachable: bool = False  # True if this member cannot reach the depot.
    policy: Policy | None = None  # The group's rollout policy, if the update strategy is rolling.
    # The exports that any reader may see, or None if its fact does not name them.
    public_exports: frozenset[str] | None = None
    # Reports on the most recently changed files, by name. None if the service is not running.
    file_reports_by_name: Mapping[str, FileReport] | None = None
    # See secret_reports.py.
    secret_reports: Mapping[str, SecretReport] | None = None
    # The Unix time at which this instance reached its current state and health.
    state_changed_at: int = 0
    # An identifier of the ready process. It is 0 if there is none.
    instance_id: int = 0
    # The ID of the rollout that was updating the member at the time `state_changed_at`.
    rollout_id: str = ""
    web: WebTable | None = None  # The domains and paths that are routed to the member.
    # The groups that the member binds to, which determine the order of a restore.
    binds: tuple[str, ...] = ()
    receives_routes: bool = False  # True for a reverse proxy.
    exposure: Exposure | None = None  # The closed ports of an isolated service.
    # Whether a fleet's member has the tunnel address as `sys.ip`. With None, its group decides.
    has_tunnel_address: bool | None = None
    # The host's own `sys.ip`, if `with_service_address` has replaced it. It is never published.
    advertised_ip: str = field(default="", compare=False)
    # The releases in the group's history that are not installed on the host.
    missing_releases: tuple[Ident, ...] = ()
    # None if the service is working or being updated.
    failure: ServiceFailure | None = None
    turn: TurnReport | None = None
    awaits_balancer: bool = False  # True if it is ready, but a load balancer sends it no requests.
    # The last lease token that its process has accepted as the leader. It is None without the
    # leader topology.
    accepted_term: int | None = None
    awaits_data: bool = False  # True if it is empty, and waits for the group's founder.
    # True if it has the leader topology, and has not started since its data directory was empty.
    lacks_data: bool = False
    served_earlier: bool = False  # True if it does not serve now, but has served on its host.
    is_inactive: bool = False
    is_restarting: bool = False  # True if it has just served, and is expected to serve again soon.
    # A cache of the member's template data, used by template_rendering/core/context.py.
    template_data_cache: dict[bool | None, Any] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    @property
    def is_reachable(self) -> bool:
        """Whether the member's host is reachable, as far as this host knows."""
        return self.host_health <= MemberHealth.SUSPECT

    @property
    def template_state(self) -> tuple[object, ...]:
        """The values visible to templates. No other field affects rendered files."""
        return (
            self.group,
            self.pkg,
            self.sys,
            self.exports,
            self.serving,
            self.is_restarting,
            self.incarnation,
            self.host_health,
            self.is_removed,
            self.lacks_data,
        )

    @property
    def routing_state(self) -> tuple[object, ...] | None:
        """The values that reverse proxy routes depend on, or None if there is no route."""
        if self.web is None:
            return None
        return self.web, self.sys.ip, self.serving, self.is_stopping, self.host_health

    @property
    def is_stopping(self) -> bool:
        """Whether the process has been told to stop, or is about to be.

        During a drain period from its plan, the process is expected to keep responding.
        """
        return self.state == "stopping" or (self.state == "draining" and not self.drain_s)


def with_service_address(member: GroupMember, network: PrivateNetwork) -> GroupMember:
    """Return the member with its tunnel address as `sys.ip`, if this host uses that address."""
    if network.range is None:
        return member
    group, member_id = str(member.group), member.sys.member_id
    if address := network.get_address(group, member_id, is_chosen=member.has_tunnel_address):
        return replace(member, sys=replace(member.sys, ip=address), advertised_ip=member.sys.ip)
    return member


def stamp_state_change(
    member: GroupMember, previous: GroupMember | None, entered_at: float, now: float
) -> GroupMember:
    """Return the member with the time and rollout of its last state change filled in.

    `previous` is the member as it was last published. If it was never published, `entered_at`, the
    time at which the service entered its state, is used. The timestamp changes only together with
    other published values, so it never causes an extra publication.
    """
    if previous is None:
        return replace(member, state_changed_at=round(entered_at))
    is_same_process = (previous.pkg, previous.instance_id) == (member.pkg, member.instance_id)
    if is_same_process and (previous.state, previous.health) == (member.state, member.health):
        return replace(
            member, state_changed_at=previous.state_changed_at, rollout_id=previous.rollout_id
        )
    return replace(member, state_changed_at=round(now))


@dataclass(frozen=True, slots=True)
class Census:
    """A snapshot of all service groups, with their members sorted by ID.

    `visible_states` holds the part of each group that is visible to templates. The fields that are
    excluded from comparison are caches, which the next census inherits.
    """

    groups: Mapping[str, tuple[GroupMember, ...]] = field(default_factory=dict)
    visible_states: Mapping[str, tuple[object, ...]] = field(default_factory=dict)
    # The inactive members by group. They are not in `groups`.
    inactive: Mapping[str, tuple[GroupMember, ...]] = field(default_factory=dict)
    # The leader's member ID and lease token, by group.
    leaders: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    # The highest round that a member of each group has published (see turns.py).
    highest_rounds: Mapping[str, int] = field(default_factory=dict, repr=False, compare=False)
    # The members whose host has rebooted and has not published them again. They are not in
    # `groups`, and only turns.py counts them.
    rebooting: tuple[GroupMember, ...] = ()
    # The private network, whose addresses the members in `groups` already have as `sys.ip`.
    network: PrivateNetwork = NO_NETWORK
    # A per-group cache used by web_routes.py.
    routing_cache: dict[str, Any] = field(default_factory=dict, repr=False, compare=False)
    # A per-group cache of template data, used by template_rendering/core/context.py.
    template_data_cache: dict[str, Any] = field(default_factory=dict, repr=False, compare=False)
    # A cache used by `visible_peers()`.
    visible_peers_cache: dict[MemberKey, tuple[object, tuple[object, ...]]] = field(
        default_factory=dict, repr=False, compare=False
    )

    def members(self, group: ServiceGroup | str) -> tuple[GroupMember, ...]:
        """Return all known members, including those on unreachable or departed hosts."""
        return self.groups.get(str(group), ())

    def reachable_members(self, group: ServiceGroup | str) -> tuple[GroupMember, ...]:
        """Return the members whose hosts are reachable."""
        return tuple(member for member in self.members(group) if member.host_health in REACHABLE)

    def serving_members(self, group: ServiceGroup | str) -> tuple[GroupMember, ...]:
        """Return the serving members whose hosts are reachable."""
        return tuple(
            member
            for member in self.members(group)
            if member.serving and member.host_health in REACHABLE
        )

    def available_members(self, group: ServiceGroup | str) -> tuple[GroupMember, ...]:
        """Return the members that serve or are restarting, and whose hosts are reachable."""
        return tuple(
            member
            for member in self.members(group)
            if (member.serving or member.is_restarting) and member.host_health in REACHABLE
        )

    def has_any_peer_served(self, group: ServiceGroup | str, member_id: str) -> bool:
        """Return whether another member has ever served, even one that is stopped or cut off."""
        return any(
            member.serving or member.served_earlier
            for member in (*self.members(group), *self.inactive.get(str(group), ()))
            if member.sys.member_id != member_id and not member.is_removed
        )

    def visible_state(self, group: ServiceGroup | str) -> tuple[object, ...]:
        """Return a value that changes whenever a change in the group affects templates."""
        return self.visible_states.get(str(group), ())

    def visible_peers(self, group: str, member_id: str) -> tuple[object, ...]:
        """Return `visible_state()` without the entry for this host's member.

        The same object is returned for as long as the group's visible state is unchanged.
        """
        states = self.visible_state(group)
        cached = self.visible_peers_cache.get((group, member_id))
        if cached is not None:
            cached_states, cached_peers = cached
            if cached_states is states:
                return cached_peers
        own_index = self.index_of(group, member_id)
        peers = states if own_index is None else states[:own_index] + states[own_index + 1 :]
        self.visible_peers_cache[group, member_id] = (states, peers)
        return peers

    def list_clients(self, group: str) -> list[GroupMember]:
        """Return the reachable members of other groups that bind a group."""
        return [
            member
            for name in self.groups
            for member in self.reachable_members(name)
            if group in member.binds and name != group
        ]

    def leader(self, group: ServiceGroup | str) -> GroupMember | None:
        lease = self.leaders.get(str(group))
        if lease is None:
            return None
        leader_id, _ = lease
        index = self.index_of(group, leader_id)
        return self.members(group)[index] if index is not None else None

    def index_of(self, group: ServiceGroup | str, member_id: str) -> int | None:
        """Return a member's index in the group, or None if it is not a member."""
        members = self.members(group)
        index = bisect_left(members, member_id, key=get_member_id)
        return index if index < len(members) and members[index].sys.member_id == member_id else None

    def lease_token(self, group: ServiceGroup | str) -> int | None:
        """Return the token of the leader's lease, or None if there is no leader."""
        lease = self.leaders.get(str(group))
        if lease is None:
            return None
        _, token = lease
        return token


class LeaderCache:
    """A cache that reuses one census object until the members or leaders change."""

    def __init__(self) -> None:
        self._inputs: tuple[Census, Mapping[str, tuple[str, int]]] | None = None
        self._result = Census()

    def with_leaders(self, census: Census, leaders: Mapping[str, tuple[str, int]]) -> Census:
        if not leaders:
            return census
        if self._inputs is not None:
            cached_census, cached_leaders = self._inputs
            if cached_census is census and cached_leaders is leaders:
                return self._result
        self._inputs = (census, leaders)
        self._result = replace(census, leaders=leaders)
        return self._result


def build_census(members: Iterable[GroupMember]) -> Census:
    return update_census(Census(), index_members(members))


def index_members(members: Iterable[GroupMember]) -> dict[MemberKey, GroupMember]:
    return {(str(member.group), member.sys.member_id): member for member in members}


def _apply_member_changes(
    census: Census, changes: Mapping[MemberKey, GroupMember | None]
) -> dict[str, tuple[list[GroupMember], list[object]]]:
    """Return the new members and their template states for each group that `changes` touches."""
    edited: dict[str, tuple[list[GroupMember], list[object]]] = {}
    for (name, member_id), member in changes.items():
        if name not in edited:
            edited[name] = ([*census.members(name)], [*census.visible_state(name)])
        members, template_states = edited[name]
        # The slice [start:end] holds the existing member, or is empty if the member is new.
        start = bisect_left(members, member_id, key=get_member_id)
        exists = start < len(members) and members[start].sys.member_id == member_id
        end = start + 1 if exists else start
        if member is None or member.is_inactive:
            del members[start:end]
            del template_states[start:end]
        else:
            members[start:end] = [member]
            template_states[start:end] = [member.template_state]
    return edited


def _update_inactive(
    inactive: Mapping[str, tuple[GroupMember, ...]], changes: Mapping[MemberKey, GroupMember | None]
) -> dict[str, tuple[GroupMember, ...]]:
    edited = {
        name: [
            member
            for member in inactive.get(name, ())
            if (name, get_member_id(member)) not in changes
        ]
        for name in dict.fromkeys(name for name, _ in changes)
    }
    for (name, _), member in changes.items():
        if member is not None and member.is_inactive:
            insort(edited[name], member, key=get_member_id)
    return {name: tuple(members) for name, members in {**inactive, **edited}.items() if members}


def update_census(census: Census, changes: Mapping[MemberKey, GroupMember | None]) -> Census:
    """Return the census with `changes` applied. A value of None removes a member.

    Anything that is unchanged keeps its object identity, including the census itself.
    """
    edited = _apply_member_changes(census, changes)
    groups = dict(census.groups)
    states = dict(census.visible_states)
    inactive = _update_inactive(census.inactive, changes)
    has_changed = inactive != census.inactive
    for name, (members, template_states) in edited.items():
        group = tuple(members)
        if group != census.members(name):
            has_changed = True
            groups[name] = group
            old_state = census.visible_state(name)
            new_state = tuple(template_states)
            states[name] = old_state if old_state == new_state else new_state
    if not has_changed:
        return census
    # Drop the groups that have no members left, together with their cache entries.
    names = [name for name in sorted(groups) if groups[name]]
    rounds = {name: number for name, number in census.highest_rounds.items() if groups.get(name)}
    for (name, _), member in changes.items():
        if member is not None and member.turn is not None and member.is_reachable:
            rounds[name] = max(rounds.get(name, 0), member.turn.round)
    return Census(
        inactive=inactive,
        highest_rounds=rounds,
        rebooting=census.rebooting,
        network=census.network,
        groups={name: groups[name] for name in names},
        visible_states={name: states[name] for name in names},
        routing_cache={
            name: cached for name, cached in census.routing_cache.items() if groups.get(name)
        },
        template_data_cache={
            name: cached for name, cached in census.template_data_cache.items() if groups.get(name)
        },
        visible_peers_cache={
            (name, member_id): cached
            for (name, member_id), cached in census.visible_peers_cache.items()
            if groups.get(name)
        },
    )


def explain_unsatisfied_bind(census: Census, bind: Bind, exports: Sequence[str]) -> str | None:
    """Return the reason why a bind is unsatisfied, or None if it is satisfied.

    A bind is satisfied if its group has a serving member and the first such member exports all of
    the required values.
    """
    serving = census.serving_members(bind.group)
    loaded = (*census.members(bind.group), *census.inactive.get(bind.group, ()))
    if not any(member.is_reachable and member.state != "down" for member in loaded):
        return f"bind {bind.name}: no host runs {bind.group}"
    if not serving:
        return f"bind {bind.name}: no ready member of {bind.group}"
    if missing_exports := sorted(set(exports) - set(serving[0].exports)):
        return f"bind {bind.name}: {bind.group} does not export {', '.join(missing_exports)}"
    return None
