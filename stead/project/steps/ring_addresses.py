"""Give each host a ring address that the other hosts reach. No address changes before its test."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from stead.project.address_rules import HostAddresses, choose_addresses, list_candidates
from stead.project.agent_protocol.operations import ListAddresses, PreferAddress, ProbeRing
from stead.project.configuration.project_file import PROJECT_FILE
from stead.project.confirmation import confirm_plan
from stead.project.hosts import Host, Hosts, map_concurrently
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.model.messages.ring import ListMembers

MOVE_TIMEOUT_S: Final = 15.0  # A supervisor checks its address every two seconds.
POLL_S: Final = 0.2


@contextmanager
def assign_addresses(hosts: Hosts) -> Iterator[None]:
    """Move the hosts to their best addresses, and move them back if the block fails."""
    moves, stated = plan_moves(hosts), hosts.project.addresses
    previous = {host: get_ip(host) for host in moves}
    try:
        map_concurrently(moves, lambda host: move(host, moves[host], stated.get(host.label, "")))
        yield
    except SteadError:
        with suppress(SteadError):  # Report the original error.
            map_concurrently(moves, lambda host: move(host, previous[host], ""))
        raise
    for host in hosts.configured:
        if host not in moves and stated.get(host.label) == get_ip(host):
            host.call(PreferAddress(get_ip(host)))  # This replaces any earlier preference.


def plan_moves(hosts: Hosts) -> dict[Host, str]:
    """Return the addresses that are newly stated, belong to new hosts, or replace broken ones."""
    members = hosts.configured
    for label in sorted(hosts.project.addresses.keys() - {host.label for host in hosts.connected}):
        warn(f"[addresses] lists {label}, which is not in hosts; next: correct {PROJECT_FILE}")
    if not all(host.supports_addresses for host in members):
        return {}
    map_concurrently(members, Host.refresh_ring_status)
    known = {host: describe_host(hosts, host) for host in members}
    if all(entry.is_settled and entry.stated in ("", entry.current) for entry in known.values()):
        return {}
    entries = map_concurrently(members, lambda host: detect_addresses(host, known[host]))
    chosen = choose_addresses(entries, probe_candidates(members, entries))
    for host in members:
        check_stated_address(hosts, host, known[host], chosen[host.label])
    moving = [host for host in members if chosen[host.label] != get_ip(host)]
    plan = [
        f"{host.label}: change its ring address from {get_ip(host)} to {chosen[host.label]}, which "
        "interrupts projects without a private network until `stead up` has run for each"
        for host in moving
        if host.services
    ]
    confirm_plan(plan, yes=hosts.assume_yes)
    return {host: chosen[host.label] for host in moving}


def get_ip(host: Host) -> str:
    return host.ring_address.rpartition(":")[0].strip("[]")


def get_port(host: Host) -> int:
    return int(host.ring_address.rpartition(":")[2])


def describe_host(hosts: Hosts, host: Host) -> HostAddresses:
    peers = {row.member: row.health for row in host.send(ListMembers()).rows if not row.me}
    has_lost_peer = any(
        peers.get(other.member_id) in ("suspect", "dead") for other in hosts.configured
    )
    other_peers = peers.keys() - {other.member_id for other in hosts.configured}
    runs_alone = len(hosts.configured) == 1 and bool(host.services)
    return HostAddresses(
        label=host.label,
        current=get_ip(host),
        stated=hosts.project.addresses.get(host.label, ""),
        has_services=bool(host.services),
        is_encrypted=hosts.uses_private_network,
        has_other_peers=any(peers[member_id] == "alive" for member_id in other_peers),
        is_settled=runs_alone or ("alive" in peers.values() and not has_lost_peer),
    )


def detect_addresses(host: Host, entry: HostAddresses) -> HostAddresses:
    assigned = host.call(ListAddresses())
    # The last two words are the server's address and port. sudo would remove the variable.
    words = host.ssh.run('echo "${SSH_CONNECTION-}"', as_root=False).split()
    server = next((word for word in words[-2:] if word in assigned), "")
    return replace(entry, assigned=assigned, ssh_server=server, ssh_target=host.ssh.resolve_ipv4())


def probe_candidates(
    members: Sequence[Host], entries: Sequence[HostAddresses]
) -> Mapping[str, Mapping[str, str]]:
    def probe(host: Host) -> tuple[str, dict[str, str]]:
        ports = {
            address: get_port(other)
            for other, entry in zip(members, entries, strict=True)
            if other is not host
            for address in list_candidates(entry, entries)
        }
        return host.label, host.call(ProbeRing(ports))

    return dict(map_concurrently(members, probe))


def check_stated_address(hosts: Hosts, host: Host, entry: HostAddresses, chosen: str) -> None:
    """Refuse a new entry in [addresses] that does not work, and warn about an older one."""
    stated = hosts.project.addresses.get(host.label, chosen)
    if stated == chosen:
        return
    cause = f"cannot be reached by all other hosts at {stated}"
    next_step = (
        f"allow TCP and UDP port {get_port(host)} at that address, or correct [addresses] in "
        f"{PROJECT_FILE}; then run the command again"
    )
    if entry.has_other_peers:
        cause = (
            f"cannot move to {stated}, because hosts outside {PROJECT_FILE} depend on its address"
        )
        next_step = "remove the entry, and set it in a project that lists all hosts of the ring"
    elif len(hosts.configured) == 1:
        cause = f"has no interface with the address {stated}"
        next_step = "correct [addresses]; behind NAT, add the entry together with the second host"
    if hosts.project_record.get_stated_address(host.label) != stated:
        raise UnavailableError(host.label, cause, next=next_step)
    warn(f"{host.label} {cause}, so it uses {chosen}; next: {next_step}")


def move(host: Host, address: str, stated: str) -> None:
    """Change a host's ring address. An address in the supervisor's own options takes precedence."""
    host.call(PreferAddress(address))
    deadline = time.monotonic() + MOVE_TIMEOUT_S
    for _ in poll_until(deadline, POLL_S, refresh=host.refresh_ring_status):
        if get_ip(host) == address:
            break
    if address == stated != get_ip(host):
        raise ConflictError(
            f"the supervisor on {host.label}",
            f"keeps the address {get_ip(host)} instead of {address}",
            next="remove --sys-ip-address and --listen-gossip from stead.service, and restart it",
        )
