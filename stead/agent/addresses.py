"""Agent operations that list, test and set the addresses at which hosts reach each other."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from stead.agent.supervisor_setup import RING_DIRECTORY
from stead.hosts.operations import ListAddresses, PreferAddress, ProbeRing
from supervisor.model.addresses import choose_address
from supervisor.ring.netlink import read_network
from supervisor.ring.own_address import save_preference

CONNECT_TIMEOUT_S: Final = 4.0  # TCP sends a lost SYN twice more within this time.
PROBES_AT_ONCE: Final = 64


def list_addresses(_: ListAddresses) -> list[str]:
    """Return the addresses of the host's interfaces, starting with that of the default route."""
    network = read_network()
    if (default := choose_address(network, (4, 6))) is None:
        return []
    return list(dict.fromkeys([default.host, *(address.host for address in network.assigned)]))


def probe_ring(request: ProbeRing) -> dict[str, str]:
    """Return the source address of a connection to each address that accepts one."""

    def connect(target: tuple[str, int]) -> str:
        try:
            with socket.create_connection(target, CONNECT_TIMEOUT_S) as connection:
                return str(connection.getsockname()[0])
        except OSError:
            return ""

    with ThreadPoolExecutor(PROBES_AT_ONCE) as pool:
        sources = zip(request.ports, pool.map(connect, request.ports.items()), strict=True)
        return {address: source for address, source in sources if source}


def prefer_address(request: PreferAddress) -> None:
    save_preference(RING_DIRECTORY, request.address)


OPERATIONS = (list_addresses, probe_ring, prefer_address)
