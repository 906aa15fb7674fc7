"""Determine the address on which this host listens for gossip and the address it advertises.

A configured address never changes. Otherwise, the address is detected by addresses.py and updated
as the network changes. The last address is saved to disk, so that a supervisor that starts while
the network is down renders the same configuration files as before.

A loopback address is never advertised to other hosts. If no other address exists, the member
restricts gossip to the local host and reports the problem.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from steadlib.errors import UnavailableError
from steadlib.files import make_dirs, write_atomic
from supervisor.gossip.discovery.names import normalize_ip
from supervisor.gossip.wire.sockets import Sockets, open_sockets
from supervisor.model.addresses import (
    WILDCARD_ADDRESSES,
    AddressChoice,
    AddressTracker,
    Network,
    choose_address,
    get_ip_versions,
    is_usable,
)
from supervisor.model.settings import (
    ALL_INTERFACES,
    LOOPBACK,
    RingSettings,
    Settings,
    format_listen_address,
)
from supervisor.ring.netlink import read_network

PREFERENCE_FILE: Final = "PREFERRED_ADDRESS"  # This file is in the ring's state directory.


def save_preference(directory: Path, address: str) -> None:
    """Ask the supervisor to advertise an address. One that no interface has is taken for NAT."""
    line = address if read_network().has(address) else f"{address} nat"
    make_dirs(directory, mode=0o700)
    write_atomic(directory / PREFERENCE_FILE, f"{line}\n".encode())


def read_address_file(path: Path) -> tuple[str, str]:
    """Return a stored address and its flag, which are empty if the file is missing or invalid."""
    try:
        host, _, flag = path.read_text(errors="replace").strip().partition(" ")
    except OSError:
        return "", ""
    return (host, flag) if host and normalize_ip(host) == host and is_usable(host) else ("", "")


class HostAddress:
    """The address at which other members reach this host.

    `host` is the advertised address, which templates see as `sys.ip`. While
    `is_waiting_for_address` is true, it is the last saved address or a loopback address.
    `listening` is the address of the gossip sockets, if they are open.
    """

    def __init__(self, settings: Settings, listening: str = "") -> None:
        self._path = settings.ring_state_dir / "ADDRESS"
        network = self._read_network()
        configured_host, _ = settings.ring.listen
        listening = listening or choose_listen_host(settings.ring, network)
        self._saved = self._read_saved_address()
        self.host = normalize_ip(settings.ip)
        if not self.host and listening not in WILDCARD_ADDRESSES:
            self.host = listening
        self._detector: AddressTracker | None = None
        if not self.host:
            self._detector = AddressTracker(
                get_ip_versions(listening, is_explicit=listening == configured_host),
                network,
                self._saved,
            )
            fallback_host = self._saved.host if self._saved is not None else LOOPBACK
            self.host = self._detector.host or fallback_host

    @property
    def is_waiting_for_address(self) -> bool:
        return self._detector is not None and not self._detector.host

    def refresh(self, now: float) -> bool:
        """Check the network interfaces and return whether `host` has changed."""
        if self._detector is None or not self._detector.refresh(self._read_network(), now):
            return False
        old_host, self.host = self.host, self._detector.host
        return self.host != old_host

    @property
    def needs_saving(self) -> bool:
        """Whether the current address has yet to be saved to disk."""
        return self._detector is not None and self._detector.choice not in (None, self._saved)

    def save(self) -> None:
        """Save the address for the next start. Raise StorageError on failure."""
        choice = self._detector.choice if self._detector is not None else None
        if choice is not None:
            make_dirs(self._path.parent, mode=0o700)
            line = f"{choice.host} routed" if choice.is_on_default_route else choice.host
            write_atomic(self._path, f"{line}\n".encode())
            self._saved = choice

    def _read_saved_address(self) -> AddressChoice | None:
        """Return the saved address, or None if it is missing or unreadable."""
        host, flag = read_address_file(self._path)
        return AddressChoice(host, is_on_default_route=flag == "routed") if host else None

    def _read_network(self) -> Network:
        path, network = self._path.with_name(PREFERENCE_FILE), read_network()
        try:
            written_at = path.stat().st_mtime
        except OSError:
            return network
        host, flag = read_address_file(path)
        return replace(
            network, preferred=host, preferred_at=written_at, is_behind_nat=flag == "nat"
        )


def choose_listen_host(ring: RingSettings, network: Network) -> str:
    """Return the IP address to listen on.

    The wildcard address also covers IPv6, unless the user explicitly requested IPv4 and the host
    has an IPv4 address.
    """
    host, _ = ring.listen
    if host != ALL_INTERFACES or not ring.name:
        return host
    if ring.listen_fixed and choose_address(network, (4,)) is not None:
        return host
    return "::"


def bind_gossip_sockets(ring: RingSettings, say: Callable[[str, str], None]) -> Sockets:
    """Bind the gossip sockets.

    If the port is in use, fall back to a free port, provided that the port was not configured
    explicitly and the ring is restricted to loopback.
    """
    host, port = ring.listen
    if (wildcard := choose_listen_host(ring, read_network())) != host:
        try:
            return open_sockets((wildcard, port), is_encrypted=True)
        except UnavailableError:
            # Either the kernel lacks IPv6, or the port is in use and the next attempt will report
            # that.
            pass
    try:
        return open_sockets(ring.listen, is_encrypted=bool(ring.name))
    except UnavailableError:
        if ring.listen_fixed or ring.name:
            raise
        sockets = open_sockets((host, 0), is_encrypted=False)
        say(
            "ring",
            f"port {port} is in use by another process; the ring listens on "
            f"{format_listen_address(sockets.address)} instead",
        )
        return sockets


def resolve_advertised_address(listen_address: str, host_address: str) -> str:
    """Return the address at which other hosts can reach a listener.

    A wildcard address is replaced with this host's own address.
    """
    # The wildcard address is only compared here. Nothing binds to it.
    return host_address if listen_address in ("0.0.0.0", "::") else listen_address  # noqa: S104
