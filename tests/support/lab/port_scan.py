"""A scan of a test host's ports from the lab's network."""

import socket
from concurrent.futures import ThreadPoolExecutor

from tests.support.lab.lab import Lab
from tests.support.network_isolation import entered


def list_responding_ports(lab: Lab, host: str) -> set[int]:
    """Return those of a host's listening TCP ports that accept a connection from outside."""
    tables = lab.run(host, "cat /proc/net/tcp /proc/net/tcp6").stdout.splitlines()
    ports = {int(row[1].partition(":")[2], 16) for row in map(str.split, tables) if row[3] == "0A"}

    def responds(port: int) -> bool:
        with entered(lab.network), socket.socket() as client:
            client.settimeout(2)
            return client.connect_ex((lab.address(host), port)) == 0

    with ThreadPoolExecutor(len(ports)) as pool:
        return {
            port for port, is_open in zip(ports, pool.map(responds, ports), strict=True) if is_open
        }
