"""Give each host a ring address that the other hosts reach. No address changes before its test."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stead.hosts.address_rules import HostAddresses, choose_addresses, list_candidates
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import ListAddresses, PreferAddress, ProbeRing
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.model.messages.ring import ListMembers

MOVE_TIMEOUT_S: Final = 15.0  # A supervisor checks its address every two seconds.
POLL_S: Final = 0.2


class AddressSettings(Struct, frozen=True, kw_only=True):
    """What a file says about the hosts' addresses. Hosts are given by their labels.

    Attributes:
        stated: The addresses in the file.
        deployed: The addresses that the file had at the last deployment.
        is_encrypted: Whether the traffic between the services passes through a tunnel.
    """

    file: str
    assume_yes: bool
    stated: Mapping[str, str] = {}
    deployed: Mapping[str, str] = {}
    is_encrypted: bool = False


@contextmanager
def assign_addresses(
    members: Sequence[HostConnection], settings: AddressSettings
) -> Iterator[None]:
    """Move the hosts to their best addresses, and move them back if the block fails."""
    moves, stated = plan_moves(members, settings), settings.stated
    previous = {host: get_ip(host) for host in moves}
    try:
        map_concurrently(moves, lambda host: move(host, moves[host], stated.get(host.label, "")))
        yield
    except SteadError:
        with suppress(SteadError):  # Report the original error.
            map_concurrently(moves, lambda host: move(host, previous[host], ""))
        raise
    for host in members:
        if host not in moves and stated.get(host.label) == get_ip(host):
            host.call(PreferAddress(get_ip(host)))  # This replaces any earlier preference.


def plan_moves(
    members: Sequence[HostConnection], settings: AddressSettings
) -> dict[HostConnection, str]:
    """Return the addresses that are newly stated, belong to new hosts, or replace broken ones."""
    map_concurrently(members, HostConnection.refresh_ring_status)
    known = {host: describe_host(members, settings, host) for host in members}
    if all(entry.is_settled and entry.stated in ("", entry.current) for entry in known.values()):
        return {}
    entries = map_concurrently(members, lambda host: detect_addresses(host, known[host]))
    chosen = choose_addresses(entries, probe_candidates(members, entries))
    for host in members:
        check_stated_address(members, settings, host, known[host], chosen[host.label])
    moving = [host for host in members if chosen[host.label] != get_ip(host)]
    plan = [
        f"{host.label}: change its ring address from {get_ip(host)} to {chosen[host.label]}, which "
        "interrupts projects without a private network until `stead up` has run for each"
        for host in moving
        if host.services
    ]
    confirm_plan(plan, yes=settings.assume_yes)
    return {host: chosen[host.label] for host in moving}


def get_ip(host: HostConnection) -> str:
    return host.ring_address.rpartition(":")[0].strip("[]")


def get_port(host: HostConnection) -> int:
    return int(host.ring_address.rpartition(":")[2])


def describe_host(
    members: Sequence[HostConnection], settings: AddressSettings, host: HostConnection
) -> HostAddresses:
    peers = {row.member: row.health for row in host.send(ListMembers()).rows if not row.me}
    has_lost_peer = any(peers.get(other.member_id) in ("suspect", "dead") for other in members)
    other_peers = peers.keys() - {other.member_id for other in members}
    runs_alone = len(members) == 1 and bool(host.services)
    return HostAddresses(
        label=host.label,
        current=get_ip(host),
        stated=settings.stated.get(host.label, ""),
        has_services=bool(host.services),
        is_encrypted=settings.is_encrypted,
        has_other_peers=any(peers[member_id] == "alive" for member_id in other_peers),
        is_settled=runs_alone or ("alive" in peers.values() and not has_lost_peer),
    )


def detect_addresses(host: HostConnection, entry: HostAddresses) -> HostAddresses:
    assigned = host.call(ListAddresses())
    # The last two words are the server's address and port. sudo would remove the variable.
    words = host.ssh.run('echo "${SSH_CONNECTION-}"', as_root=False).split()
    server = next((word for word in words[-2:] if word in assigned), "")
    return replace(entry, assigned=assigned, ssh_server=server, ssh_target=host.ssh.resolve_ipv4())


def probe_candidates(
    members: Sequence[HostConnection], entries: Sequence[HostAddresses]
) -> Mapping[str, Mapping[str, str]]:
    def probe(host: HostConnection) -> tuple[str, dict[str, str]]:
        ports = {
            address: get_port(other)
            for other, entry in zip(members, entries, strict=True)
            if other is not host
            for address in list_candidates(entry, entries)
        }
        return host.label, host.call(ProbeRing(ports))

    return dict(map_concurrently(members, probe))


def check_stated_address(
    members: Sequence[HostConnection],
    settings: AddressSettings,
    host: HostConnection,
    entry: HostAddresses,
    chosen: str,
) -> None:
    """Refuse a new entry in [addresses] that does not work, and warn about an older one."""
    stated = settings.stated.get(host.label, chosen)
    if stated == chosen:
        return
    cause = f"cannot be reached by all other hosts at {stated}"
    next_step = (
        f"allow TCP and UDP port {get_port(host)} at that address, or correct [addresses] in "
        f"{settings.file}; then run the command again"
    )
    if entry.has_other_peers:
        cause = (
            f"cannot move to {stated}, because hosts outside {settings.file} depend on its address"
        )
        next_step = "remove the entry, and set it in a project that lists all hosts of the ring"
    elif len(members) == 1:
        cause = f"has no interface with the address {stated}"
        next_step = "correct [addresses]; behind NAT, add the entry together with the second host"
    if settings.deployed.get(host.label) != stated:
        raise UnavailableError(host.label, cause, next=next_step)
    warn(f"{host.label} {cause}, so it uses {chosen}; next: {next_step}")


def move(host: HostConnection, address: str, stated: str) -> None:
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
