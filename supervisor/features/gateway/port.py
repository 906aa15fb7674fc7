"""Open the gateway's listening socket.

This module does not use asyncio, because `stead sup run` checks the port before it starts the
supervisor.
"""

from __future__ import annotations

import errno
import socket
from typing import Final

from steadlib.errors import UnavailableError
from steadlib.server.sockets import create_listening_socket
from supervisor.gossip.messages import Address
from supervisor.model.settings import format_listen_address

# The number of ports to try if the default is taken. This exceeds the number of supervisors on one
# host.
FALLBACK_PORTS: Final = 100
# Habitat's control port and the ring's port, which are never chosen as a fallback.
RESERVED_PORTS: Final = (9632, 9638)


def listen(address: Address, *, fixed: bool) -> socket.socket:
    """Return a socket listening on the given port or, unless `fixed`, the next free one.

    Raise UnavailableError if no port can be used.
    """
    host, port = address
    last_error: OSError | None = None
    candidates = [port]
    if port and not fixed:
        port_range = range(port, port + FALLBACK_PORTS)
        candidates = [number for number in port_range if number not in RESERVED_PORTS]
    for candidate in candidates:
        try:
            return create_listening_socket(
                socket.AF_INET6 if ":" in host else socket.AF_INET, (host, candidate)
            )
        except OSError as error:
            last_error = error
            if error.errno != errno.EADDRINUSE:
                break
        except OverflowError:  # The port number is out of range.
            break
    cause = "no port is free"
    if last_error is not None and last_error.strerror:
        cause = last_error.strerror.lower()
    raise UnavailableError(
        f"--listen-http {format_listen_address(address)}",
        f"cannot listen: {cause}",
        next="choose another port, or disable the gateway with --http-disable",
    )
