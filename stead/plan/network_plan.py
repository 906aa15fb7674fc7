"""Compare a fleet's private network with its declaration.

The network is called `FLEET_NETWORK`. Its peers and users are the listed hosts, and its groups are
those of the declared services. A host that cannot be set up keeps its place, if it has one. Hosts
are identified by their member IDs.

*Peers* have links to each other. A peer becomes a *user* once its links are tested, and then
reaches the groups through the tunnel. The *contact* is the host that receives the command's
requests.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from msgspec import UNSET, Struct

from hart.toml import loads
from stead.hosts.tunnels import parse_config
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import FormatError
from steadlib.listing import summarize_names
from supervisor.features.private_network.rules import Network, NetworkConfig
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_GROUP, NETWORK_SERVICE

SUBJECT: Final = "the private network"

Serving = Mapping[str, Collection[str]]  # The IDs of the serving members, by group.


class NetworkPlan(Struct, frozen=True, kw_only=True):
    """The differences between the network and a declaration.

    Attributes:
        groups: The groups that must take the tunnel.
        joining: The hosts that become users.
        broken: The users whose tunnel does not run, or has a link that is down.
        is_turned_off: Whether the whole network goes.
        leaving: The peers that are disconnected.
        idle: The hosts whose tunnel belongs to no network.
    """

    groups: frozenset[str] = frozenset()
    added_groups: frozenset[str] = frozenset()
    removed_groups: frozenset[str] = frozenset()
    joining: frozenset[str] = frozenset()
    broken: frozenset[str] = frozenset()
    is_turned_off: bool = False
    leaving: frozenset[str] = frozenset()
    idle: frozenset[str] = frozenset()


def read_config(state: RingState) -> NetworkConfig:
    text = state.get_group(NETWORK_GROUP).config or ""
    return parse_config(loads(text, thing=f"configuration of {NETWORK_GROUP}"), "a host")


def get_network(config: NetworkConfig) -> Network:
    return config.networks.get(FLEET_NETWORK, Network())


def check_names(declaration: Declaration, source: str) -> None:
    """Refuse a file that would overwrite the tunnel's service or configuration."""
    is_taken = NETWORK_SERVICE in declaration.services or NETWORK_GROUP in declaration.config_scopes
    if declaration.protection.private_network and is_taken:
        raise FormatError(
            source,
            f"declares or configures {NETWORK_GROUP}, which belongs to {SUBJECT}",
            next="rename the service; or remove the table, and set its keys with "
            f"stead config apply {NETWORK_GROUP}",
        )


def plan_network(
    declaration: Declaration, state: RingState, usable: Collection[str], unlinked: Collection[str]
) -> NetworkPlan:
    """Plan for the `usable` hosts. `unlinked` are the users that the contact does not reach."""
    if NETWORK_SERVICE in declaration.services:
        return NetworkPlan()  # The group and its configuration belong to another program.
    config, tunnels = read_config(state), state.get_group(NETWORK_GROUP)
    network = get_network(config)
    if not declaration.protection.private_network:
        # A host that was unreachable when the network was turned off still has the service.
        managed = {host.member_id for host in state.fleet.declaration.hosts.values()}
        idle = managed.intersection(tunnels.members, usable) - config.hosts.keys()
        return NetworkPlan(
            is_turned_off=bool(network.peers),
            leaving=frozenset(network.peers),
            # Without an address range, Stead has never set up a network with this service.
            idle=frozenset(idle if config.range else ()),
        )
    groups = frozenset(str(item.parse().service_group) for item in declaration.services.values())
    listed = {host.member_id for host in declaration.hosts.values()}
    users = frozenset(usable).intersection(network.users)
    return NetworkPlan(
        groups=groups,
        added_groups=groups.difference(network.groups),
        removed_groups=frozenset(network.groups) - groups,
        joining=frozenset(usable) - users,
        broken=users.difference(tunnels.serving) | users.intersection(unlinked),
        leaving=frozenset(network.peers) - listed,
    )


def list_lines(plan: NetworkPlan, state: RingState) -> Iterator[PlanLine]:
    restarts = "the running services restart in turns with their new addresses"
    if plan.joining:
        reason = "traffic takes the tunnel once all links work"
        if any(plan.joining.intersection(state.get_group(name).members) for name in plan.groups):
            reason += f"; {restarts}"
        yield PlanLine("start", SUBJECT, reason, state.name_members(plan.joining))
    if plan.broken:
        reason = "the tunnel does not run, or a link is down"
        yield PlanLine("repair", SUBJECT, reason, state.name_members(plan.broken))
    changes = [
        f"{verb} {summarize_names(sorted(groups))}"
        for verb, groups in (("add", plan.added_groups), ("remove", plan.removed_groups))
        if groups
    ]
    if changes:
        yield PlanLine("change", SUBJECT, f"its groups differ: {'; '.join(changes)}")
    if plan.is_turned_off:
        reason = f"the traffic between hosts will not be encrypted; {restarts}"
        yield PlanLine("stop", SUBJECT, reason, is_removal=True)
    elif unused := plan.leaving | plan.idle:
        yield PlanLine(
            "stop", SUBJECT, "the file does not need it there", state.name_members(unused)
        )


def choose_first_movers(joining: Collection[str], groups: Iterable[Collection[str]]) -> set[str]:
    """Return the hosts whose traffic moves before that of the other `joining` hosts.

    `groups` has the serving members of each group. A member that listens only on `sys.ip` refuses
    connections until it has restarted, so a part of each group should move while the rest serves.
    For example, if `web` runs on the joining hosts a and b, a moves first and b serves meanwhile.
    """
    redundant = [set(members) for members in groups if len(members) > 1]
    first: set[str] = set()
    for members in redundant:
        if not members.issubset(joining) or not members.isdisjoint(first):
            continue  # One of its members stays as it is, or already moves first.
        for member in sorted(members):
            # The host must not be the last one of any group that would still be serving.
            if not any(others <= first | {member} for others in redundant):
                first.add(member)
                break
    return first


def get_tunnel_address(config: NetworkConfig, group: str, member_id: str) -> str:
    """Return the address of a group's member in any network, or "" if it uses its ring address."""
    networks = config.networks.values()
    is_user = any(member_id in item.users and group in item.groups for item in networks)
    return config.hosts[member_id].address if is_user else ""


def has_movers(serving: Serving, old: NetworkConfig, new: NetworkConfig) -> bool:
    """Return whether the address of any serving member changes."""
    return any(
        get_tunnel_address(old, group, member_id) != get_tunnel_address(new, group, member_id)
        for group, member_ids in serving.items()
        for member_id in member_ids
    )


def is_moving(row: ServiceRow, member_id: str, config: NetworkConfig) -> bool:
    """Return whether a service has yet to serve with its own and its peers' new addresses."""
    if row.desired == "down" or row.runs is not UNSET:  # A job gets them with its next run.
        return False
    host = config.hosts.get(member_id)
    has_tunnel_address = host is not None and row.address == host.address
    if has_tunnel_address != bool(get_tunnel_address(config, row.group or "", member_id)):
        return True
    # `earlier` and `next` are the old and the new instance during an overlap.
    return not row.ready or bool(row.awaits_restart or row.earlier or row.next)
