"""Keep the host's nftables table in line with its services and the census.

The rules are derived before a service starts and after a change. A check once per second finds
new listening sockets and a table that another program has deleted. `nft` runs only if
the kernel does not have the desired rules. A failure never prevents a service from running, and is
shown in the service's status instead.

The inputs of the rules are stored, so that a new supervisor derives the same rules before it has
heard from the ring.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_address
from typing import Final

import msgspec

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from supervisor.base import clock
from supervisor.base.condition import IDLE_POLL_S, ChangeWatch, seconds_until_tick
from supervisor.features.firewall.core.clients import CLIENTS_FACT, encode_clients, read_clients
from supervisor.features.firewall.core.peers import (
    Peer,
    PeerIndex,
    drop_reused_addresses,
    list_addresses,
    normalize_address,
)
from supervisor.features.firewall.core.ports import assign_ports
from supervisor.features.firewall.core.rejections import list_sets, parse_key
from supervisor.features.firewall.core.ruleset import (
    Inputs,
    MemberPorts,
    Ruleset,
    build_exposure,
    build_ruleset,
    list_clients,
)
from supervisor.features.firewall.observation import (
    SocketScanner,
    describe_services,
    is_behind_nat,
    list_member_addresses,
    read_ephemeral_ports,
)
from supervisor.features.firewall.table import Table, report_open_ports
from supervisor.gossip.messages import MemberHealth
from supervisor.holder import sock_diag
from supervisor.model.groups.census import REACHABLE
from supervisor.model.groups.exposure import FACT_ENTRIES_MAX, TCP, UDP, Exposure, Port, Rejection
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.facts import HOST_FACT_NAME
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.host import HostResources
from supervisor.service.host_interfaces import CensusSyncPort
from supervisor.service.protection import UNFILTERED_USERS, BaseFirewall

CHECK_PERIOD_S: Final = 1.0  # The longest time for which a new port or a flushed table is open.
UPDATE_PAUSE_S: Final = 0.1  # Changes in the census within this time share one update.
RETRY_S: Final = 10.0  # The time after which rules that `nft` has refused are tried again.
# How long a new supervisor keeps the stored peers on hosts that it has not heard from.
STORED_PEERS_S: Final = 600.0
# How long it admits the stored members, which contact it within seconds if they are alive.
STORED_MEMBERS_S: Final = 30.0
STALE_RULES: Final = "the firewall rules are missing or out of date"
NOT_ROOT: Final = report_open_ports("the supervisor cannot change users", "run it as root")
NO_OWN_USER: Final = IsolationNotice(
    "it has no user of its own",
    "the ports that it opens itself are not closed",
    "remove user from the plan",
)
TOO_MANY_PORTS: Final = IsolationNotice(
    f"it has used more than {FACT_ENTRIES_MAX} ports",
    "all users of its clients' hosts can connect to some of them",
    "stop and start the service to release the ports that it no longer uses",
)
NO_UDP_DIAG: Final = IsolationNotice(
    "the kernel cannot list UDP sockets",
    "its undeclared UDP ports are not closed",
    "modprobe udp_diag",
)
UNPUBLISHED_BALANCER: Final = IsolationNotice(
    "none of its ports is published",
    "its load balancer cannot reach it",
    "load it again with --force and --publish CIDR, where CIDR is the load balancer's network",
)


class StoredState(msgspec.Struct):
    """The content of the state file, which is only a cache."""

    inputs: Inputs
    last_owners: list[tuple[Port, str]]


class Firewall(BaseFirewall):
    """The component that closes the ports of isolated services."""

    def __init__(self, host: HostResources, sync: CensusSyncPort) -> None:
        super().__init__(lambda: sync.census)
        self._host, self._sync = host, sync
        self._table = Table(host.root)
        self._scanner = SocketScanner(host)
        self._index = PeerIndex(host.sys.member_id)
        self._lock = asyncio.Lock()
        self._may_have_table = self._table.state_file.exists()
        stored = StoredState(Inputs(ports={}), [])
        with suppress(OSError, msgspec.DecodeError):
            stored = msgspec.json.decode(self._table.state_file.read_bytes(), type=StoredState)
        self._inputs, self._last_owners = stored.inputs, dict(stored.last_owners)
        self._ruleset = build_ruleset(self._inputs)
        self._stored_peers = stored.inputs.peers
        self._stored_members = set(stored.inputs.member_ports.addresses)
        self._started_at = clock.now()
        self._get_gateway_address: Callable[[], tuple[str, int]] | None = None
        self._list_member_ports: Callable[[], tuple[int, ...] | None] = tuple
        self._check_at = 0.0
        self._service_changes = ChangeWatch(host.changed)
        self._refused: tuple[Ruleset | None, float] | None = None  # With the time of the retry.
        self._problem: IsolationNotice | None = None
        self._is_closed = False
        # After a crash of the host, other hosts must not admit it before it has its table again.
        has_table = self._ruleset is not None and self._table.contains(self._ruleset.version)
        self._clients = list_clients(self._inputs) if has_table else []

    def facts(self) -> dict[str, bytes]:
        if not self._clients:
            return {}
        return {CLIENTS_FACT: encode_clients(self._clients, self._inputs.own_addresses)}

    @property
    def problem(self) -> IsolationNotice | None:
        if not self._host.can_switch_user and self._list_member_ports():
            return NOT_ROOT
        return self._problem

    def reserve_for_members(self, list_ports: Callable[[], tuple[int, ...] | None]) -> None:
        self._list_member_ports = list_ports

    def hide_gateway(self, get_address: Callable[[], tuple[str, int]]) -> None:
        self._get_gateway_address = get_address

    def get_exposure(self, name: str) -> Exposure | None:
        inputs = self._inputs
        addresses = ("", "0.0.0.0", "::", *inputs.own_addresses)  # noqa: S104  Nothing binds here.
        ports = [port for port in inputs.ports.get(name, ()) if port.address in addresses]
        if not ports:
            return None
        service = next(service for service in inputs.services if service.name == name)
        return build_exposure(service, ports)

    def hides_behind_proxy(self, spec: ServiceSpec) -> bool:
        exposure = self.get_exposure(spec.name)
        if exposure is None or self._problem or self._table.find_obstacle():
            return False
        return bool(exposure.web_ports) and all(item.is_group for item in exposure.publications)

    def list_rejections(self, name: str) -> list[Rejection]:
        names = [service.name for service in self._inputs.services if service.is_isolated]
        ruleset = self._ruleset
        if name not in names or ruleset is None or not self._table.contains(ruleset.version):
            return []
        return sorted(
            parse_key(key, kind)
            for set_name, kind, _ in list_sets(names.index(name))
            for key in self._table.list_keys(set_name)
        )

    def list_notices(self, spec: ServiceSpec) -> list[IsolationNotice]:
        if not spec.isolate:
            if self._problem and any(client.name == spec.name for client in self._clients):
                return [IsolationNotice(self._problem.problem, UNFILTERED_USERS, self._problem.fix)]
            return []
        if not self._host.can_switch_user:
            return [NOT_ROOT]
        if problem := self._table.find_obstacle() or self._problem:
            return [problem]
        service = next((item for item in self._inputs.services if item.name == spec.name), None)
        if service is None or not service.is_isolated:
            return []
        notices: list[IsolationNotice] = []
        if service.own_uid is None:
            notices.append(NO_OWN_USER)
        if (exposure := self.get_exposure(spec.name)) and len(exposure.ports) > FACT_ENTRIES_MAX:
            notices.append(TOO_MANY_PORTS)
        if not sock_diag.is_supported(socket.IPPROTO_UDP):
            notices.append(NO_UDP_DIAG)
        publications = build_exposure(service, ()).publications
        # Until its ports are known, the service may turn out to be a public reverse proxy.
        has_ports = bool(self._inputs.ports.get(spec.name))
        if spec.load_balancers and has_ports and all(item.is_group for item in publications):
            notices.append(UNPUBLISHED_BALANCER)
        return notices

    async def run(self) -> None:
        notified = self._sync.services_notified
        changes = ChangeWatch(notified)
        while self._host.can_switch_user:
            count = notified.count
            await self._update(is_starting=False)
            if self._ruleset is None and self._problem is None:
                await notified.wait_for_change_since(count, IDLE_POLL_S)
                continue
            await asyncio.sleep(UPDATE_PAUSE_S)
            while (
                await notified.wait_for_change_since(count, self._check_at - clock.now()) == count
                and not changes.consume_if_due()
                and self._is_current()
            ):
                self._schedule_check()
            if notified.count == count:
                self._check_at = 0.0  # A timer can fire slightly early.

    def _schedule_check(self) -> None:
        self._check_at = clock.now() + seconds_until_tick(CHECK_PERIOD_S)

    def _is_current(self) -> bool:
        """Return whether the kernel still has the rules, and their inputs are unchanged."""
        services, described = self._host.services, self._inputs.services
        if self._problem or self._ruleset is None or self._has_expired_members():
            return False
        try:
            if (
                self._service_changes.consume_if_due()
                and describe_services(services, described) != described
            ):
                return False
            if any(item.is_isolated for item in described) and self._scanner.is_outdated():
                return False
        except OSError, SteadError:
            return False  # The update reports the error.
        return self._table.contains(self._ruleset.version)

    async def prepare_start(self) -> None:
        await self._update(is_starting=True)

    async def close(self) -> None:
        async with self._lock:
            self._is_closed = True
            if all(service.is_down for service in self._host.services.values()):
                self._clients = []
                self._sync.publish()
                # The program behind a reserved port, such as the depot, outlives the supervisor.
                self._inputs = Inputs(ports={}, member_ports=self._inputs.member_ports)
                await self._apply(build_ruleset(self._inputs))

    async def _update(self, *, is_starting: bool) -> None:
        host = self._host
        if not host.can_switch_user:
            return
        async with self._lock:
            if self._is_closed:
                return
            is_check_due = is_starting or clock.now() >= self._check_at
            if is_check_due:
                self._schedule_check()
            try:
                inputs = await self._read_inputs(is_check_due=is_check_due)
            except (OSError, SteadError) as error:
                problem = f"the listening sockets cannot be listed ({error})"
                self._set_problem(IsolationNotice(problem, STALE_RULES, "modprobe tcp_diag"))
                return
            previous_inputs, previous_ruleset = self._inputs, self._ruleset
            if inputs != previous_inputs:
                self._inputs, self._ruleset = inputs, build_ruleset(inputs)
                for name in {*inputs.ports, *previous_inputs.ports} & host.services.keys():
                    host.services[name].published.update()
            if is_check_due or self._ruleset != previous_ruleset:
                await self._apply(self._ruleset)
            clients = list_clients(inputs)
            has_moved = inputs.own_addresses != previous_inputs.own_addresses
            if clients != self._clients or (clients and has_moved):
                self._clients = clients
                self._sync.service_changed(immediately=False)

    async def _read_inputs(self, *, is_check_due: bool) -> Inputs:
        host = self._host
        has_isolated = any(service.spec.isolate for service in host.services.values())
        peers = self._list_peers(needs_clients=has_isolated)
        if not has_isolated and not peers:
            self._last_owners = {}
            return Inputs(ports={}, member_ports=self._read_member_ports())
        services = describe_services(host.services, self._inputs.services)
        ports = self._inputs.ports if has_isolated else {}
        has_nat = has_isolated and self._inputs.is_behind_nat
        if has_isolated and (is_check_due or services != self._inputs.services):
            has_nat = is_behind_nat(host.sys)
            listeners = await self._scanner.scan(services, ports)
            ports, self._last_owners = assign_ports(
                services, listeners, self._last_owners, read_ephemeral_ports()
            )
        tunnel_address = self._sync.census.network.addresses.get(host.sys.member_id, "")
        return Inputs(
            services=services,
            ports=ports,
            peers=peers,
            own_addresses=list_addresses(host.sys.ip, host.sys.gossip_ip, tunnel_address),
            is_behind_nat=has_nat,
            trusted_uids=(0, os.geteuid()),
            supervisor_ports=self._list_supervisor_ports(),
            member_ports=self._read_member_ports(),
        )

    def _read_member_ports(self) -> MemberPorts:
        numbers = self._list_member_ports()
        if numbers is None:
            numbers = self._inputs.member_ports.numbers
        if self._has_expired_members():
            self._stored_members.clear()
        if not numbers:
            return MemberPorts()
        addresses: set[str] = set()
        for member in self._host.ring.members:
            own = list_member_addresses(member, self._sync.census.network)
            self._stored_members.difference_update(own)
            if member.health is not MemberHealth.DEPARTED:
                addresses.update(own)
        return MemberPorts(numbers, tuple(sorted(addresses | self._stored_members)))

    def _has_expired_members(self) -> bool:
        return bool(self._stored_members) and clock.now() > self._started_at + STORED_MEMBERS_S

    def _list_peers(self, *, needs_clients: bool) -> tuple[Peer, ...]:
        host, ring, census = self._host, self._host.ring, self._sync.census
        self._index.refresh(census, needs_clients=needs_clients)
        self._stored_peers = tuple(filter(self._is_unconfirmed, self._stored_peers))
        peers = self._index.peers + self._stored_peers
        if needs_clients:
            peers += tuple(read_clients(host.records, host.sys.member_id, ring.get_member_health))
        lost_ids = {
            member_id
            for member_id in {peer.member_id for peer in peers}
            if ring.get_member_health(bytes.fromhex(member_id)) not in REACHABLE
        }
        return drop_reused_addresses(peers, lost_ids, census)

    def _is_unconfirmed(self, peer: Peer) -> bool:
        """Return whether the census may still lack a peer that the last supervisor knew."""
        if clock.now() > self._started_at + STORED_PEERS_S:
            return False
        fact = read_host_fact(self._host.records, bytes.fromhex(peer.member_id), HOST_FACT_NAME)
        return not self._sync.is_initial_sync_complete or fact is None

    def _list_supervisor_ports(self) -> tuple[Port, ...]:
        """Return the gateway's port, and those of a ring that any local process could join."""
        listeners = [(TCP, self._get_gateway_address())] if self._get_gateway_address else []
        if not self._host.settings.ring.name:
            listeners += [(TCP, self._host.ring.address), (UDP, self._host.ring.address)]
        return tuple(
            Port(protocol, port, "" if ip_address(ip).is_unspecified else normalize_address(ip))
            for protocol, (ip, port) in listeners
        )

    async def _apply(self, ruleset: Ruleset | None) -> None:
        """Give the kernel these rules unless it has them. None deletes the table."""
        if self._refused and self._refused[0] == ruleset and clock.now() < self._refused[1]:
            return
        if ruleset is None:
            error = await asyncio.to_thread(self._table.remove) if self._may_have_table else ""
            self._may_have_table = bool(error)
        elif self._table.contains(ruleset.version):
            error = ""
        elif obstacle := self._table.find_obstacle():
            self._set_problem(obstacle)
            return
        else:
            self._may_have_table = True
            state = msgspec.json.encode(StoredState(self._inputs, list(self._last_owners.items())))
            with suppress(SteadError):  # A full disk must not leave the ports open.
                write_atomic(self._table.state_file, state, mode=0o600, durable=False)
            error = await asyncio.to_thread(self._table.replace, ruleset)
        self._refused = (ruleset, clock.now() + RETRY_S) if error else None
        fix = "use nftables 0.9.3 and Linux 5.3, or later versions"
        self._set_problem(IsolationNotice(error, STALE_RULES, fix) if error else None)

    def _set_problem(self, problem: IsolationNotice | None) -> None:
        if problem is not None and problem != self._problem:
            message = f"cannot update the firewall: {problem.problem}; next: {problem.fix}"
            self._host.journal.write("supervisor", self.name, message, level="warning")
        self._problem = problem
