"""Relay connections from an image's host names, such as db:5432, to the real addresses.

pasta cannot change the port of another machine. The relay therefore listens on loopback addresses
in the image's network namespace, and connects from the host's. It runs as the service's user, so
the firewall applies to it.
"""

from __future__ import annotations

import os
import resource
import selectors
import socket
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address
from typing import Final

from hart.image.host_names import SELF, is_external, split_target
from hart.image.launch import Address, Request
from hart.image.launcher.network import INBOUND_ADDRESS
from hart.image.owners import Owner
from steadlib.limits import KIB

LOOPBACK: Final = "127.0.0.1"
FIRST_ADDRESS: Final = IPv4Address("127.0.2.1")
CONNECT_TIMEOUT_S: Final = 10.0
BUFFER_SIZE: Final = 64 * KIB
# The client's own keepalives end at the relay. These detect a lost server within two minutes.
KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S = 30, 10
ACCEPT_RETRY_S: Final = 0.1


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
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    os.setgroups([])
    os.setgid(owner[1])
    os.setuid(owner[0])
    selector = selectors.DefaultSelector()
    for listener in listeners:
        selector.register(listener, selectors.EVENT_READ, listener)
    while True:
        for key, _ in selector.select():
            try:
                client, _ = key.data.accept()
                threading.Thread(target=relay, args=(client, listeners[key.data])).start()
            except (OSError, RuntimeError):  # The service has reached a limit on files or tasks.
                time.sleep(ACCEPT_RETRY_S)


def relay(client: socket.socket, destination: Address) -> None:
    host, port = destination
    with client, socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as server:
        server.settimeout(CONNECT_TIMEOUT_S)
        try:
            server.connect(destination)
        except OSError as error:
            sys.stderr.write(f"stead: cannot connect to {host}:{port}: {error}\n")
            return
        server.settimeout(None)
        server.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
        responses = threading.Thread(target=_copy, args=(server, client))
        responses.start()
        _copy(client, server)
        responses.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    try:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(BUFFER_SIZE):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
    except OSError:
        with suppress(OSError):  # This also ends the other direction.
            sink.shutdown(socket.SHUT_RDWR)
