"""Connect hosts with WireGuard, and test their links. Projects and fleets move the traffic.

A *peer* of a network has a tunnel to the other peers. It becomes a *user*, whose traffic takes the
tunnel, only after its links have passed the test.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import permutations
from typing import Final

import msgspec
from msgspec import Struct

from stead.hosts import network_rules
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import ReadFile
from stead.hosts.program_services import TUNNEL_PACKAGE, find_newest, plan_tunnel
from stead.hosts.ring import encode_config, wait_for_replication
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, DeniedError, FormatError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.features.private_network.rules import (
    STATUS_FILE,
    Link,
    Network,
    NetworkConfig,
    TunnelStatus,
    describe_link,
)
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.messages.service import UnloadService
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE

# WireGuard repeats a lost handshake after five seconds.
HANDSHAKE_TIMEOUT_S: Final = 6.0
TEST_TIMEOUT_S: Final = 40.0  # The tunnel tries each of up to five paths for seven seconds.
POLL_S: Final = 0.3


class ConfigWriter(Struct, frozen=True):
    """The host through which a user changes the configuration, and those that must receive it."""

    source: HostConnection
    receivers: Sequence[HostConnection]
    user_name: str

    def write(self, old: NetworkConfig, new: NetworkConfig) -> None:
        if new == old:
            return
        changes, removed = network_rules.diff_configs(old, new)
        body = encode_config(NETWORK_GROUP, changes)
        # The request does not wait, because the group may have unreachable members.
        self.source.send(
            ApplyConfig(group=NETWORK_GROUP, body=body, unset=removed, by=self.user_name, wait_s=0)
        )
        wait_for_replication(self.source, self.receivers)


class LinkTest(Struct, frozen=True):
    config: NetworkConfig
    error: UnavailableError | None
    is_in_use: bool  # Whether all the hosts were users already.


def parse_config(table: Mapping[str, object], label: str) -> NetworkConfig:
    try:
        return msgspec.convert(table, NetworkConfig)
    except msgspec.ValidationError as error:
        raise FormatError(
            f"configuration of {NETWORK_GROUP}",
            f"is invalid: {error}",
            next=f"on {label}: sudo stead config history {NETWORK_GROUP}",
        ) from None


def check_range(config: NetworkConfig, label: str) -> None:
    if config.range and not network_rules.is_valid_range(config.range):
        raise FormatError(
            f"range {config.range!r} of {NETWORK_GROUP}",
            "is not an IPv4 network without host bits, such as 10.99.0.0/20",
            next=f"on {label}: sudo stead config apply {NETWORK_GROUP} range=NETWORK",
        )


def load_service(host: HostConnection, installed: Collection[str], file: str) -> None:
    """Run the newest installed release of the tunnel. `file` is the file that lists the host."""
    if not find_newest(TUNNEL_PACKAGE, installed):
        raise ConflictError(
            f"Stead on {host.label}",
            f"lacks the package {TUNNEL_PACKAGE}",
            next=f"use a newer release of Stead, with this host listed in {file}",
        )
    host.apply(plan_tunnel(host.services.get(NETWORK_SERVICE), installed))
    host.refresh_services()


@contextmanager
def connect(
    writer: ConfigWriter,
    original: NetworkConfig,
    name: str,
    members: Sequence[HostConnection],
    load: Callable[[HostConnection], None],
    stated: Collection[str] = (),
    absent_ids: Collection[str] = (),
) -> Iterator[LinkTest]:
    """Start the tunnels with `load`, make the hosts peers of a network, and test all their links.

    The block judges the result. After an error, also in the block, the configuration is as before.
    `stated` has the IDs of the hosts whose address the user has chosen, and `absent_ids` those of
    the peers that the ring does not reach.
    """
    current = original
    try:
        map_concurrently(members, load)
        users = original.networks.get(name, Network()).users
        # A tunnel that has only just started must not be mistaken for a broken one.
        await_links(
            [host for host in members if host.member_id in users], original, HANDSHAKE_TIMEOUT_S
        )
        statuses = read_statuses(members)
        is_in_use = statuses.keys() <= set(users)
        outdated = network_rules.list_failed_peers(statuses)
        attempt = network_rules.with_peers(original, name, statuses, outdated, stated)
        attempt = network_rules.without_former_identities(attempt, statuses, absent_ids)
        if attempt != original or outdated or not is_in_use:
            say("testing the private network between all hosts")
        if not is_in_use or network_rules.with_peers(original, name, statuses) != original:
            reject_collisions(members, statuses, attempt)
        try:
            writer.write(original, attempt)
            current = attempt
        except DeniedError as denial:
            if not is_in_use:
                raise
            warn(f"the private network keeps its paths: {denial}")  # They may still work.
        error = await_links(members, current, TEST_TIMEOUT_S)
        yield LinkTest(current, error, is_in_use)
        if error is None:
            report_paths(members)
    except SteadError:
        with suppress(SteadError):  # Report the original error rather than a failure to clean up.
            writer.write(current, original)
            unload_unused(members, original)
        raise


def read_status(host: HostConnection) -> TunnelStatus:
    chunks: list[bytes] = []
    host.call(ReadFile(f"/hab/svc/{NETWORK_SERVICE}/{STATUS_FILE}"), sink=chunks.append)
    return msgspec.json.decode(b"".join(chunks), type=TunnelStatus)


def read_statuses(members: Sequence[HostConnection]) -> dict[str, TunnelStatus]:
    statuses = map_concurrently(members, read_status)
    return {host.member_id: status for host, status in zip(members, statuses, strict=True)}


def runs_tunnel(host: HostConnection) -> bool:
    """Return whether a host has Stead's tunnel, as opposed to another service with that name."""
    row = host.services.get(NETWORK_SERVICE)
    return row is not None and f"{row.ident}/".startswith(f"{TUNNEL_PACKAGE}/")


def unload_unused(candidates: Sequence[HostConnection], config: NetworkConfig) -> None:
    for host in candidates:
        if host.member_id not in config.hosts and runs_tunnel(host):
            host.send(UnloadService(name=NETWORK_SERVICE))
            host.refresh_services()


def report_paths(members: Sequence[HostConnection]) -> None:
    """Print the addresses at which each host receives the encrypted packets of the others."""
    statuses = read_statuses(members).values()
    paths = {
        f"{host.label} at {link.endpoint}"
        + (f" (fallback, because {link.preferred} does not work)" if link.preferred else "")
        for host in members
        for status in statuses
        if (link := status.links.get(host.member_id))
    }
    if paths:
        say(f"private network: {', '.join(sorted(paths))}")


def reject_collisions(
    members: Sequence[HostConnection], statuses: network_rules.Statuses, config: NetworkConfig
) -> None:
    for host in members:
        entry = config.hosts[host.member_id]
        if route := network_rules.find_collision(config.range, statuses[host.member_id]):
            cause = f"already uses {route}, which overlaps the private network {config.range}"
        elif not entry.address:
            cause = f"cannot get an address, because the private network {config.range} is full"
        elif sum(other.public_key == entry.public_key for other in config.hosts.values()) > 1:
            raise ConflictError(
                host.label,
                "has the same WireGuard key as another host",
                next=f"delete /hab/svc/{NETWORK_SERVICE}/data on it, then run the command again",
            )
        else:
            continue
        next_step = 'see "Choose the address range" in docs/reference/private-network.md'
        raise ConflictError(host.label, cause, next=next_step)


def await_links(
    members: Sequence[HostConnection], config: NetworkConfig, timeout_s: float
) -> UnavailableError | None:
    """Wait until full-size packets pass between every pair of hosts, or return the reason."""
    deadline = time.monotonic() + timeout_s
    refresh = members[0].forget_replies if members else None
    for _ in poll_until(deadline, POLL_S, refresh=refresh):
        if not (error := find_broken_link(members, config)):
            break
    return error


def find_broken_link(
    members: Sequence[HostConnection], config: NetworkConfig
) -> UnavailableError | None:
    statuses = read_statuses(members)
    for host in members:
        if cause := statuses[host.member_id].error:
            return UnavailableError(f"the private network on {host.label}", cause, next="fix that")
    for host, peer in permutations(members, 2):
        link = statuses[host.member_id].links.get(peer.member_id)
        if (link or Link()).state != "up":
            cause, advice = describe_link(link, peer.label, config.port)
            return UnavailableError(host.label, cause, next=advice)
    return None


def reaches_peers(host: HostConnection, peers: Collection[str]) -> bool:
    if not peers:
        return True
    status = read_status(host)
    return not status.error and all(status.links.get(peer, Link()).state == "up" for peer in peers)
