"""Relay connections from an image's host names, such as db:5432, to the real addresses.

pasta cannot change the port of another machine. The relay therefore listens on loopback addresses
in the image's network namespace, and connects from the host's. It runs as the service's user, so
the firewall applies to it.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address
from typing import Final

from hart.image.host_names import SELF, is_external, split_target
from hart.image.launch import Address, Request
from hart.image.launcher.network import INBOUND_ADDRESS
from hart.image.owners import Owner
from hart.relay import forwarding
from hart.relay.route import LOOPBACK

FIRST_ADDRESS: Final = IPv4Address("127.0.2.1")
CONNECT_TIMEOUT_S: Final = 10.0


def plan_routes(
    hosts: Mapping[str, str], request: Request, *, is_main: bool
) -> tuple[dict[str, str], dict[Address, Address]]:
    """Return the address of each name, and the destination of each address to listen on."""
    names, routes = {}, {}
    for index, (name, target) in enumerate(hosts.items()):
        address = str(FIRST_ADDRESS + index)
        bind, port = split_target(target)
        if bind == SELF and is_main:
            names[name] = INBOUND_ADDRESS
        elif bind == SELF:
            names[name] = address
            own_address = _find_own_address(request.listen_address)
            for host_port, image_port in request.inbound_ports:
                routes[address, image_port or host_port] = (own_address, host_port)
        elif bind in request.servers or is_external(target):
            names[name] = address
            routes[address, port] = request.servers.get(bind, (bind, port))
    # pasta cannot listen on the same ports, so the relay forwards those to the host as well.
    for port in {port for _, port in routes}.intersection(request.outbound_ports):
        routes[LOOPBACK, port] = (LOOPBACK, port)
    return names, routes


def _find_own_address(listen_address: str) -> str:
    with suppress(ValueError):
        if not IPv4Address(listen_address).is_unspecified:
            return listen_address
    return LOOPBACK


def serve(listeners: Mapping[socket.socket, Address], owner: Owner) -> None:
    """Become the service's user, and relay connections until the process is killed."""
    forwarding.become_user(owner)
    forwarding.serve(
        {listener: partial(relay, destination=address) for listener, address in listeners.items()}
    )


def relay(client: socket.socket, destination: Address) -> None:
    host, port = destination
    with client, forwarding.create_socket(host) as server:
        server.settimeout(CONNECT_TIMEOUT_S)
        try:
            server.connect(destination)
        except OSError as error:
            sys.stderr.write(f"stead: cannot connect to {host}:{port}: {error}\n")
            return
        forwarding.forward(client, server)
