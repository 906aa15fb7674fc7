"""Compare a fleet's private network with its file.

The command only links the hosts, which changes no traffic. Whether a service uses the tunnel is a
field of its spec, so the hosts roll that out and back with the rest of the change.

A service outside the tunnel uses its host's *ring address*. The *declaration* is the file as the
ring stores it, and `chooses_addresses` says that one of its specs has `private_network`.

Each owner has its own network, which identifies hosts by their member IDs. Its *peers* have
links to each other, and a peer becomes a *user* once those are tested. A host that cannot be set up
keeps its place, if it has one.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterator
from typing import Final

from msgspec import Struct

from hart.toml import loads
from stead.files.fleet_file import FleetFile
from stead.hosts.tunnels import parse_config
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, FormatError
from supervisor.features.private_network.rules import Network, NetworkConfig
from supervisor.fleet.core.declaration import Declaration, parse_spec
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.fleet.messages import build_format_error
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_GROUP, NETWORK_SERVICE

SUBJECT: Final = "the private network"


class NetworkPlan(Struct, frozen=True, kw_only=True):
    """The differences between the network and a declaration.

    Attributes:
        joining: The hosts that become users.
        broken: The users whose tunnel does not run, or has a link that is down.
        gains_traffic: Whether running services are about to enter the tunnel.
        leaving: The peers that are disconnected.
        idle: The hosts whose tunnel belongs to no network.
    """

    joining: frozenset[str] = frozenset()
    broken: frozenset[str] = frozenset()
    gains_traffic: bool = False
    leaving: frozenset[str] = frozenset()
    idle: frozenset[str] = frozenset()


def read_config(state: RingState) -> NetworkConfig:
    text = state.get_group(NETWORK_GROUP).config or ""
    return parse_config(loads(text, thing=f"configuration of {NETWORK_GROUP}"), "a host")


def name_network(owner: str) -> str:
    """Return the name of an owner's network. A project's is that of its application."""
    return FLEET_NETWORK if owner == FLEET_FILE else name_application(owner)


def get_network(config: NetworkConfig, owner: str) -> Network:
    return config.networks.get(name_network(owner), Network())


def list_default_groups(network: Network) -> tuple[str, ...]:
    """Return the groups that use the tunnel unless their spec says otherwise."""
    return network.groups if network.users else ()


def choose_addresses[Fleet: FleetFile](fleet: Fleet, state: RingState, *, is_on: bool) -> Fleet:
    """Return the file with `private_network` in each spec whose group has another default.

    `is_on` says whether the file wants the network. A spec that already states that value keeps it,
    because dropping the key would change the spec again.
    """
    default_groups: Collection[str] = ()
    may_have_network = bool(fleet.ssh_hosts) or state.fleet.declaration.protection.private_network
    if (is_on or may_have_network) and NETWORK_SERVICE not in fleet.services:
        default_groups = list_default_groups(get_network(read_config(state), state.owner))
    specs = {}
    for name, service in fleet.services.items():
        declared = state.fleet.declaration.services.get(name)
        is_declared = declared is not None and declared.parse().private_network is is_on
        if is_declared or is_on != (str(service.spec.service_group) in default_groups):
            specs[name] = dataclasses.replace(service.spec, private_network=is_on)
    return fleet.with_specs(specs)


def require_newest_format(declaration: Declaration, state: RingState) -> None:
    """Refuse to publish through a supervisor whose fleet would ignore a part of the file."""
    has_new_fields = declaration.chooses_addresses or declaration.has_changeable_keys
    if has_new_fields and state.fleet.format < FORMAT:
        raise build_format_error("the supervisor")


def refuse_unlinked_network(declaration: Declaration, state: RingState, source: str) -> None:
    """Refuse to turn the network on with a command that cannot link the hosts."""
    is_needed = declaration.protection.private_network and len(declaration.hosts) > 1
    was_on = state.fleet.declaration.protection.private_network
    if is_needed and not (was_on and get_network(read_config(state), state.owner).users):
        raise ConflictError(
            source,
            f"needs {SUBJECT}, which only a command with SSH logins can set up",
            next="apply it without --on and --root",
        )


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
    """Plan for the `usable` hosts. `unlinked` are the users with a link that is down."""
    if NETWORK_SERVICE in declaration.services:
        return NetworkPlan()  # The group and its configuration belong to another program.
    config, tunnels = read_config(state), state.get_group(NETWORK_GROUP)
    network = get_network(config, state.owner)
    if not declaration.protection.private_network:
        # A host that was unreachable when the network was turned off still has the service.
        managed = {host.member_id for host in state.fleet.declaration.hosts.values()}
        idle = managed.intersection(tunnels.members, usable) - config.hosts.keys()
        return NetworkPlan(
            leaving=frozenset(network.peers),
            # Without an address range, Stead has never set up a network with this service.
            idle=frozenset(idle if config.range else ()),
        )
    listed = {host.member_id for host in declaration.hosts.values()}
    users = frozenset(usable).intersection(network.users)
    return NetworkPlan(
        joining=frozenset(usable) - users,
        broken=users.difference(tunnels.serving) | users.intersection(unlinked),
        gains_traffic=_has_services_outside(declaration, state, network),
        leaving=frozenset(network.peers) - listed,
    )


def _has_services_outside(declaration: Declaration, state: RingState, network: Network) -> bool:
    """Return whether a service of the file runs with its ring address."""
    for service in declaration.services.values():
        group = str(service.parse().service_group)
        facts = state.get_group(group)
        is_chosen = parse_spec(facts.spec).private_network if facts.spec else None
        is_inside = group in list_default_groups(network) if is_chosen is None else is_chosen
        if facts.members and not is_inside:
            return True
    return False


def list_link_lines(plan: NetworkPlan, state: RingState) -> Iterator[PlanLine]:
    reason = "traffic takes the tunnel once all links work"
    if plan.joining:
        yield PlanLine("start", SUBJECT, reason, state.name_members(plan.joining))
    elif plan.gains_traffic:
        yield PlanLine("test", SUBJECT, reason)
    if plan.broken:
        reason = "the tunnel does not run, or a link is down"
        yield PlanLine("repair", SUBJECT, reason, state.name_members(plan.broken))


def list_removal_lines(plan: NetworkPlan, state: RingState) -> Iterator[PlanLine]:
    if unused := plan.leaving | plan.idle:
        reason = "the file does not need it there"
        yield PlanLine("stop", "the tunnel", reason, state.name_members(unused))


def plan_turning_off(declaration: Declaration, state: RingState) -> Iterator[PlanLine]:
    """Yield the line to confirm if the revision takes traffic out of the tunnel."""
    old = state.fleet.declaration
    # A network of Stead 0.5.0 may carry traffic although its revision was never published.
    has_new_choices = declaration.chooses_addresses and not old.chooses_addresses
    was_on = old.protection.private_network or has_new_choices
    if was_on and not declaration.protection.private_network:
        reason = "the traffic between hosts will not be encrypted"
        yield PlanLine("stop", SUBJECT, reason, is_removal=True)


def awaits_new_addresses(row: ServiceRow) -> bool:
    """Return whether a service may still use the addresses that its peers had."""
    # `earlier` and `next` are the old and the new instance during an overlap.
    return bool(row.awaits_restart or row.earlier or row.next)
