"""Create listening TCP sockets with the options that all of Stead's servers use."""

from __future__ import annotations

import socket
from typing import Any, Final

from steadlib import limits
from steadlib.http.loopback import is_wildcard

BACKLOG: Final = 128  # The number of connections that may wait to be accepted.


def create_listening_socket(
    family: socket.AddressFamily, address: tuple[Any, ...]
) -> socket.socket:
    """Return a socket that listens on an address from getaddrinfo, or raise OSError.

    The address `::` accepts both IPv4 and IPv6 connections.
    """
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        # The previous process may have left connections in TIME_WAIT.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if hasattr(socket, "TCP_USER_TIMEOUT"):  # macOS lacks this option.
            # Accepted connections inherit the timeout.
            sock.setsockopt(
                socket.IPPROTO_TCP,
                socket.TCP_USER_TIMEOUT,
                int(limits.CLIENT_READ_TIMEOUT_S * 1000),
            )
        if family == socket.AF_INET6:
            # Set the option explicitly, regardless of the system default.
            is_ipv6_only = not is_wildcard(str(address[0]))
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, int(is_ipv6_only))
        sock.bind(address)
        sock.listen(BACKLOG)
    except OSError, OverflowError:  # A port above 65535 raises OverflowError.
        sock.close()
        raise
    return sock
