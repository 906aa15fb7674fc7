"""Creation of the depot's listening sockets.

The depot listens on the same port on every address that the hostname resolves to. An unsupported
address family is skipped as long as another one works. Addresses are parsed in depot/address.py,
and connections are accepted in steadlib/server/listener.py.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Sequence
from typing import Any, Final

from steadlib.errors import UnavailableError
from steadlib.server.sockets import create_listening_socket

BIND_ATTEMPTS: Final = 16  # The number of attempts to find a port that is free on all addresses.
# Errors meaning that the host lacks the address family or has no address in it.
_UNSUPPORTED_FAMILY_ERRNOS: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)

# An address family and a socket address, as returned by `getaddrinfo`.
type BindAddress = tuple[socket.AddressFamily, tuple[Any, ...]]


async def listen(host: str, port: int) -> list[socket.socket]:
    """Return listening sockets for all addresses of `host`, or raise UnavailableError.

    Port 0 selects any free port.
    """
    endpoint = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    try:
        address_info = await asyncio.get_running_loop().getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        addresses = list(dict.fromkeys((family, address) for family, *_, address in address_info))
        for attempt in range(1, BIND_ATTEMPTS + 1):
            is_last_attempt = attempt == BIND_ATTEMPTS
            try:
                return _bind_all(addresses)
            except OSError as error:
                # With port 0, the kernel's choice for the first address may be taken on another.
                if port or is_last_attempt or error.errno != errno.EADDRINUSE:
                    raise
    except OSError as error:
        raise UnavailableError(
            endpoint,
            f"cannot listen: {(error.strerror or str(error)).lower()}",
            next=_suggest_fix(host, error),
        ) from error
    raise AssertionError


def _bind_all(addresses: Sequence[BindAddress]) -> list[socket.socket]:
    bound: list[socket.socket] = []
    unsupported_error: OSError | None = None
    try:
        for family, address in addresses:
            # IPv6 addresses have two extra fields. Later sockets reuse the first socket's port,
            # which the kernel may have chosen.
            ip_address, requested_port, *ipv6_fields = address
            port = bound[0].getsockname()[1] if bound else requested_port
            try:
                bound.append(create_listening_socket(family, (ip_address, port, *ipv6_fields)))
            except OSError as error:
                if error.errno not in _UNSUPPORTED_FAMILY_ERRNOS:
                    raise
                unsupported_error = error
        if not bound and unsupported_error is not None:
            raise unsupported_error
    except OSError:
        for sock in bound:
            sock.close()
        raise
    return bound


def _suggest_fix(host: str, error: OSError) -> str:
    if error.errno == errno.EAFNOSUPPORT and ":" in host:
        return "this host does not support IPv6; use --listen 0.0.0.0"
    if error.errno == errno.EADDRINUSE:
        return (
            "choose another --port, or stop the program that is using the port (find it with ss "
            "-ltnp)"
        )
    return "choose another --listen or --port"
