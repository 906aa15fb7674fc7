"""Give a fleet's SSH hosts the private network that the file asks for.

`connect` runs before the revision is published. It connects new hosts, adds new groups and moves
the traffic, so that a new service has its final address from its first start. `trim` runs once
the hosts follow the revision, and removes what no service uses any more. Both can be repeated.

A network's *peers* are the hosts that have links to each other. A peer becomes a *user* once its
links are tested, and then reaches the network's groups through the tunnel. The *contact* is the
host that receives this command's requests, and *receivers* must get a new configuration before the
command goes on.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final

from stead.clones import get_deployer_name
from stead.hosts import network_rules, tunnels
from stead.hosts.host import HostConnection, map_concurrently
from stead.plan import network_plan
from stead.plan.network_plan import NetworkPlan, get_network
from stead.plan.plan_steps import ConnectPrivateNetwork, TrimPrivateNetwork
from stead.plan.ring_state import RingState
from stead.targets.ssh.setup import Setup
from steadlib.cli.console import say, warn
from steadlib.cli.live_line import show_still_running
from steadlib.errors import ServiceError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.features.private_network.rules import Link, NetworkConfig
from supervisor.model.private_network import FLEET_NETWORK

RESTART_TIMEOUT_S: Final = 180.0  # The time for each host, because they restart in turns.
QUIET_S: Final = 2.0  # Clients learn within this time that the last member has moved.
POLL_S: Final = 0.5


class SshNetwork:
    """The private network during one `stead apply`.

    `member_ids` has the member ID of each usable host, by its entry in [hosts].
    """

    def __init__(self, setup: Setup, member_ids: Mapping[str, str]) -> None:
        self._setup, self._connections = setup, setup.connections
        self._entries = {member_id: entry for entry, member_id in member_ids.items()}
        self._broken_link: UnavailableError | None = None

    def connect(self, step: ConnectPrivateNetwork) -> None:
        plan = step.network
        # Joining hosts are about to become users. Broken ones are users without a working link.
        if plan.joining or plan.broken:
            self._link_hosts()
        if plan.joining:
            self._admit(plan)
        elif plan.added_groups:
            receivers = set[str]().union(*(step.hosts_by_group[name] for name in plan.added_groups))
            self._move(plan, users=get_network(self._read_config()).users, receivers=receivers)
        elif plan.is_turned_off:
            say("moving traffic out of the private network")
            self._move(plan, users=(), receivers=self._entries)

    def trim(self, step: TrimPrivateNetwork) -> None:
        plan = step.network
        if plan.leaving or plan.removed_groups or plan.idle:
            self._remove_unused(plan)
        if self._broken_link is not None:
            self._broken_link.cause += "; the rest of the file was applied"
            raise self._broken_link

    def _read_state(self) -> RingState:
        return self._connections.read_state(self._connections.contact)

    def _read_config(self) -> NetworkConfig:
        return network_plan.read_config(self._read_state())

    def _open(self, member_ids: Iterable[str]) -> list[HostConnection]:
        wanted = set(member_ids)
        entries = [entry for member_id, entry in self._entries.items() if member_id in wanted]
        return map_concurrently(entries, self._connections.open_member)

    def _build_writer(self, receivers: Iterable[str]) -> tunnels.ConfigWriter:
        user_name = get_deployer_name(self._setup.fleet.directory)
        return tunnels.ConfigWriter(
            self._connections.open_contact(), self._open(receivers), user_name
        )

    def list_unlinked_hosts(self, state: RingState) -> list[str]:
        """Return the users that the contact does not reach. Asking all hosts would need logins."""
        contact, users = (
            self._connections.open_contact(),
            get_network(network_plan.read_config(state)).users,
        )
        if contact.member_id not in users:
            return []
        with suppress(SteadError):
            status = tunnels.read_status(contact)
            if not status.error:
                peers = set(users) - {contact.member_id}
                return [peer for peer in peers if status.links.get(peer, Link()).state != "up"]
        return [contact.member_id]

    def _load_tunnel(self, host: HostConnection) -> None:
        entry = self._entries[host.member_id]
        if entry not in self._setup.surveys:
            self._setup.survey_host(entry)
        host.refresh_services()
        installed = self._setup.surveys[entry].system.program_idents
        tunnels.load_service(host, installed, self._setup.fleet.source)

    def _link_hosts(self) -> None:
        """Test the links of all hosts. A broken link that is already in use holds up no edit."""
        config, writer = self._read_config(), self._build_writer(self._entries)
        tunnels.check_range(config, self._connections.open_contact().label)
        members = writer.receivers
        with tunnels.connect(writer, config, FLEET_NETWORK, members, self._load_tunnel) as test:
            if (error := test.error) is None:
                return
            error.next = (
                f"{error.next}, and apply the file again; or set private-network = false in "
                "[fleet] on a network that you trust"
            )
            if not test.is_in_use:
                error.cause += "; no traffic was moved, and nothing was published"
                raise error
            warn(str(error))
            self._broken_link = error

    def _admit(self, plan: NetworkPlan) -> None:
        """Make the joining hosts users, which restarts their services with new addresses."""
        state, joining = self._read_state(), plan.joining
        users = set(get_network(network_plan.read_config(state)).users)
        serving = [state.get_group(group).serving for group in sorted(plan.groups)]
        if any(member in joining for members in serving for member in members):
            say("moving traffic into the private network")
        # A part of each group moves first, so that the rest serves while that part restarts.
        if first := network_plan.choose_first_movers(joining, serving):
            self._move(plan, users | first, self._entries)
        self._move(plan, users.union(joining), self._entries)

    def _move(self, plan: NetworkPlan, users: Collection[str], receivers: Iterable[str]) -> None:
        """Set the users, add the new groups, and wait for the services that get new addresses."""
        before = self._read_state()
        config = network_plan.read_config(before)
        if FLEET_NETWORK not in config.networks:
            return  # No host could be set up.
        groups = sorted(plan.groups.union(get_network(config).groups))
        moved = network_rules.with_users(config, FLEET_NETWORK, users, groups)
        self._build_writer(receivers).write(config, moved)
        self._await_restarts(plan, before, config, moved)

    @show_still_running("the move of the traffic")
    def _await_restarts(
        self, plan: NetworkPlan, before: RingState, old: NetworkConfig, new: NetworkConfig
    ) -> None:
        """Wait until the members that were serving have restarted with their new addresses.

        The others are ignored, because a broken service must not delay the apply that repairs it.
        """
        serving = {
            group: self._entries.keys() & before.get_group(group).serving
            for group in get_network(new).groups
        }
        # An interrupted command may have left services that still need the tunnel.
        if not (plan.is_turned_off or network_plan.has_movers(serving, old, new)):
            return
        hosts = self._open(set[str]().union(*serving.values()))
        busy_at = time.monotonic()
        for _ in poll_until(busy_at + RESTART_TIMEOUT_S * len(hosts), POLL_S):
            map_concurrently(hosts, HostConnection.refresh_services)
            moving = [
                (self._entries[host.member_id], row)
                for host in hosts
                for row in host.services.values()
                if host.member_id in serving.get(row.group or "", ())
                and network_plan.is_moving(row, host.member_id, new)
            ]
            if moving:
                busy_at = time.monotonic()
            elif time.monotonic() - busy_at >= QUIET_S:
                return
        for entry, row in moving:  # The time is up. Report the first service that is still moving.
            raise ServiceError(
                f"{row.service} on {entry}",
                f"has not switched to its new addresses: {row.because}; nothing was published",
                next=f"stead --on {entry} why {row.service}; then apply the file again",
            )

    def _remove_unused(self, plan: NetworkPlan) -> None:
        """Take unneeded hosts and groups out of the network, and unload those hosts' tunnels."""
        config = self._read_config()
        remaining = network_rules.without_peers(config, FLEET_NETWORK, plan.leaving)
        if FLEET_NETWORK in remaining.networks:
            users = get_network(remaining).users
            remaining = network_rules.with_users(
                remaining, FLEET_NETWORK, users, sorted(plan.groups)
            )
        # Leaving hosts are peers that the file no longer needs. Idle ones run a tunnel without a
        # network.
        unused = plan.leaving | plan.idle
        writer = self._build_writer(unused)
        writer.write(config, remaining)
        entries = self._connections.former_members | self._entries
        state = self._read_state()

        def unload(member_id: str) -> None:
            try:
                host = self._connections.open_member(entries[member_id])
                host.refresh_services()
                # A reinstalled host has the same login, but is another member.
                if host.member_id == member_id:
                    tunnels.unload_unused([host], remaining)
            except SteadError as error:
                warn(f"the tunnel of {entries[member_id]} stays loaded without peers: {error}")

        map_concurrently(filter(state.is_reachable, unused.intersection(entries)), unload)


def are_links_up(state: RingState, host: HostConnection) -> bool:
    """Return whether a rebooted host reaches the hosts that were reachable in `state`."""
    users = get_network(network_plan.read_config(state)).users
    member_id = host.refresh_ring_status().member
    peers = [user for user in users if user != member_id and state.is_reachable(user)]
    return member_id not in users or tunnels.reaches_peers(host, peers)
