"""Choose the address to advertise when none is configured, and follow network changes.

The source address of the default route is preferred. The fallback is any interface address, so that
networks without a default route also work. Loopback addresses are never chosen, because other hosts
cannot use them. Addresses that change by design, such as temporary IPv6 addresses, are the last
resort.

The advertised address is kept while the host still has it, because it is rendered into
configuration files and a change may restart services. An address that disappears is replaced after
a delay. The delay grows with each change in the past day, so that a flapping network restarts a
service only a few times.

`stead up` can store a preferred address. It takes effect at once, and outranks the default route
for as long as the host has it.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from typing import Final

from msgspec import Struct

from steadlib.backoff import compute_backoff_s

WILDCARD_ADDRESSES: Final = ("0.0.0.0", "::")  # noqa: S104  compared, not bound
# The initial delay before a missing address is replaced. Renewing a DHCP lease or moving a cable
# takes less time.
SETTLE_S: Final = 10.0
SETTLE_MAX_S: Final = 3600.0  # The maximum delay before a missing address is replaced.
# The period for which a change increases the delay of the next change.
CHANGE_WINDOW_S: Final = 86_400.0
# Every IPv6-only host that reaches IPv4 through a translator uses this range (RFC 7335), so its
# addresses are never unique.
TRANSLATOR_NETWORK: Final = ip_network("192.0.0.0/24")


class InterfaceAddress(Struct, frozen=True):
    """An address assigned to an interface.

    `is_stable` is False for a temporary address that the kernel replaces automatically.
    """

    host: str
    interface: int = 0
    is_stable: bool = True

    @property
    def version(self) -> int:
        return 6 if ":" in self.host else 4


class Network(Struct, frozen=True):
    """The addresses of this host.

    `sources` holds the source addresses of the default routes, at most one each for IPv4 and IPv6.
    """

    assigned: tuple[InterfaceAddress, ...] = ()
    sources: tuple[InterfaceAddress, ...] = ()
    preferred: str = ""
    preferred_at: float = 0.0  # The time of the request, which may repeat an earlier address.
    is_behind_nat: bool = False  # Whether `preferred` is valid without being on an interface.

    def has(self, host: str) -> bool:
        if self.is_behind_nat and host == self.preferred:
            return True
        return any(address.host == host for address in self.assigned)


class AddressChoice(Struct, frozen=True):
    """An address, and whether it was on the default route when it was chosen."""

    host: str
    is_on_default_route: bool


def get_ip_versions(listen_host: str, *, is_explicit: bool = True) -> tuple[int, ...]:
    """Return the IP versions that can reach a listen address, in order of preference.

    `::` accepts both versions. If the user did not specify the address, IPv4 is preferred because
    all hosts of a ring usually have it.
    """
    if not is_explicit:
        return 4, 6
    return (6, 4) if listen_host == "::" else (4,)


def choose_address(network: Network, ip_versions: tuple[int, ...]) -> AddressChoice | None:
    """Return the address to advertise, or None if none is usable by other hosts."""
    if (
        network.has(network.preferred)
        and InterfaceAddress(network.preferred).version in ip_versions
    ):
        return AddressChoice(network.preferred, is_on_default_route=False)
    for version in ip_versions:
        for source in network.sources:
            if source.version == version and is_usable(source.host):
                same_interface = (
                    address
                    for address in network.assigned
                    if address.interface == source.interface and address.version == version
                )
                return AddressChoice(
                    pick_best_address([source, *same_interface]), is_on_default_route=True
                )
    for version in ip_versions:
        candidates = (address for address in network.assigned if address.version == version)
        if host := pick_best_address(candidates):
            return AddressChoice(host, is_on_default_route=False)
    return None


def pick_best_address(addresses: Iterable[InterfaceAddress]) -> str:
    """Return the first usable address, preferring stable ones, or else an empty string."""
    for address in sorted(addresses, key=lambda address: not address.is_stable):
        if is_usable(address.host):
            return address.host
    return ""


def is_usable(host: str) -> bool:
    """Return whether the address is reachable by other hosts and unique to this host."""
    address = ip_address(host.partition("%")[0])
    return not (
        address.is_loopback
        or address.is_link_local
        or address.is_unspecified
        or address.is_multicast
        or address in TRANSLATOR_NETWORK
    )


def compute_settle_delay(change_count: int) -> float:
    """Return how long an address must be missing, given the changes in the past day."""
    return compute_backoff_s(change_count + 1, SETTLE_S, SETTLE_MAX_S)


class AddressTracker:
    """The advertised address, which is updated as the host's addresses change.

    `host` is empty until a usable address exists. `last` is the choice made by the previous
    process.
    """

    def __init__(
        self, ip_versions: tuple[int, ...], network: Network, last: AddressChoice | None = None
    ) -> None:
        self._ip_versions = ip_versions
        self._request = network.preferred, network.preferred_at
        self.choice = choose_address(network, ip_versions)
        if (
            last is not None
            and self.choice is not None
            and self.choice.host != network.preferred
            and network.has(last.host)
            and InterfaceAddress(last.host).version in ip_versions
        ):
            # Keep the previous address, unless only the new one is on the default route.
            is_improvement = self.choice.is_on_default_route and not last.is_on_default_route
            self.choice = self.choice if is_improvement else last
        # The candidate that would replace the current address.
        self._candidate: AddressChoice | None = None
        self._candidate_since = 0.0  # The time at which the candidate was first seen.
        self._change_times: list[float] = []

    @property
    def host(self) -> str:
        return self.choice.host if self.choice is not None else ""

    def refresh(self, network: Network, now: float) -> bool:
        """Re-evaluate the address and return whether it has changed."""
        current = self.choice
        candidate = choose_address(network, self._ip_versions)
        request = network.preferred, network.preferred_at
        is_requested, self._request = request != self._request, request
        if candidate is None or not self._should_replace(candidate, network):
            self._candidate = None
            return False
        if current is not None and not is_requested:
            if self._candidate is None or self._candidate.host != candidate.host:
                self._candidate, self._candidate_since = candidate, now
            self._change_times = [
                changed_at
                for changed_at in self._change_times
                if now - changed_at < CHANGE_WINDOW_S
            ]
            has_settled = now - self._candidate_since >= compute_settle_delay(
                len(self._change_times)
            )
            # The default route may come up only after the supervisor has started. Its address is
            # then adopted without a delay, unless the address has already changed in the past day.
            is_first_improvement = not self._change_times and network.has(current.host)
            if not has_settled and not is_first_improvement:
                return False
            self._change_times.append(now)
        self.choice, self._candidate = candidate, None
        return True

    def _should_replace(self, candidate: AddressChoice, network: Network) -> bool:
        """Return whether the current address is missing, or worse than `candidate`."""
        current = self.choice
        if current is None:
            return True
        if candidate.host == current.host:
            return False
        if candidate.host == network.preferred:
            return True
        return not network.has(current.host) or (
            candidate.is_on_default_route and not current.is_on_default_route
        )
