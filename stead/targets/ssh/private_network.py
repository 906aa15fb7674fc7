"""Link a fleet's SSH hosts with the private network's tunnels, and unlink them again.

`link` runs before the revision is published, and `unlink` once the hosts follow it. Both can be
repeated. Neither changes the address of a running service, unless its host joins a network that the
service already uses elsewhere. stead/plan/network_plan.py has the rules.

A host with a tunnel is a *peer*, and becomes a *user* of the network once its links are tested. A
service outside the network uses its host's *ring address*.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from stead.clones import get_deployer_name
from stead.hosts import network_rules, tunnels
from stead.hosts.host import HostConnection, map_concurrently
from stead.plan import network_plan
from stead.plan.network_plan import NetworkPlan, get_network, list_default_groups
from stead.plan.ring_state import RingState
from stead.targets.ssh.setup import Setup
from steadlib.cli.console import warn
from steadlib.cli.live_line import show_still_running
from steadlib.errors import ServiceError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.features.private_network.rules import Link, NetworkConfig

RESTART_TIMEOUT_S: Final = 180.0  # The time for each host, because they restart in turns.
QUIET_S: Final = 2.0  # Clients learn the last member's new address within this time.
POLL_S: Final = 0.5


class SshNetwork:
    """The private network during one `stead apply`.

    `member_ids` has the member ID of each usable host, by its entry in [hosts].
    """

    def __init__(self, setup: Setup, member_ids: Mapping[str, str]) -> None:
        self._setup, self._connections = setup, setup.connections
        self._entries = {member_id: entry for entry, member_id in member_ids.items()}
        self._name = network_plan.name_network(setup.fleet.owner)
        self._broken_link: UnavailableError | None = None

    def link(self, plan: NetworkPlan) -> None:
        self._test_links(plan)
        if plan.joining:
            config = self._read_config()
            network = get_network(config, self._setup.fleet.owner)
            users, groups = plan.joining.union(network.users), list_default_groups(network)
            admitted = network_rules.with_users(config, self._name, users, groups)
            self._build_writer(self._entries).write(config, admitted)

    def unlink(self, plan: NetworkPlan) -> None:
        config = self._read_config()
        remaining = network_rules.without_peers(config, self._name, plan.leaving)
        if plan.leaving and self._name not in remaining.networks:
            self._await_clients()
        unused = plan.leaving | plan.idle
        self._build_writer(unused).write(config, remaining)
        self._unload_tunnels(unused, remaining)

    def report_broken_link(self) -> None:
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
        """Return the users that the responding host does not reach. Others would need logins."""
        contact, users = (
            self._connections.open_contact(),
            get_network(network_plan.read_config(state), state.owner).users,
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

    def _test_links(self, plan: NetworkPlan) -> None:
        """Test the links of all hosts. A broken link that is already in use holds up no edit."""
        state, writer = self._read_state(), self._build_writer(self._entries)
        config = network_plan.read_config(state)
        absent_ids = config.hosts.keys() - set(state.list_reachable())
        tunnels.check_range(config, self._connections.open_contact().label)
        members = writer.receivers
        stated = [host.member_id for host in members if host.label in self._setup.fleet.addresses]
        with tunnels.connect(
            writer, config, self._name, members, self._load_tunnel, stated, absent_ids
        ) as test:
            if (error := test.error) is None:
                return
            error.next = (
                f"{error.next}, and apply the file again; or set private-network = false in "
                "[fleet] on a network that you trust"
            )
            if plan.gains_traffic or not test.is_in_use:
                error.cause += "; nothing was published"
                raise error
            warn(str(error))
            self._broken_link = error

    @show_still_running("the wait for the clients' new addresses")
    def _await_clients(self) -> None:
        """Wait until the clients have restarted with their servers' ring addresses."""
        hosts, busy_at = self._open(self._entries), time.monotonic()
        for _ in poll_until(busy_at + RESTART_TIMEOUT_S * len(hosts), POLL_S):
            map_concurrently(hosts, HostConnection.refresh_services)
            waiting = [
                (self._entries[host.member_id], row)
                for host in hosts
                for row in host.services.values()
                if network_plan.awaits_new_addresses(row)
            ]
            if waiting:
                busy_at = time.monotonic()
            elif time.monotonic() - busy_at >= QUIET_S:
                return
        for entry, row in waiting:  # The time is up. Report the first service.
            raise ServiceError(
                f"{row.service} on {entry}",
                f"has not restarted, so the tunnels stay loaded: {row.because}",
                next=f"stead --on {entry} why {row.service}; then apply the file again",
            )

    def _unload_tunnels(self, unused: frozenset[str], remaining: NetworkConfig) -> None:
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
    users = get_network(network_plan.read_config(state), state.owner).users
    member_id = host.refresh_ring_status().member
    peers = [user for user in users if user != member_id and state.is_reachable(user)]
    return member_id not in users or tunnels.reaches_peers(host, peers)
