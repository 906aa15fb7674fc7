"""Pass listening sockets to the holder and retrieve them again.

The holder keeps a service's listening sockets open across restarts, so that no connection is
refused.

Each request uses its own blocking connection, because asyncio cannot send file descriptors. Only
one request runs at a time, because the holder accepts only a few connections.

See `keep` and `kept` in `supervisor/holder/protocol.py` for the message format.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from pathlib import Path
from threading import Lock
from typing import Final

from steadlib.errors import ServiceError
from steadlib.limits import HOLDER_REPLY_S
from steadlib.local_socket import open_connection
from supervisor.holder import protocol
from supervisor.holder.protocol import holder_unavailable

_REQUEST_LOCK: Final = Lock()
SOCKETS_MAX: Final = 64  # The maximum number of sockets in one reply.
_REQUEST_ID: Final = 1  # Each connection carries only one request.


def store_sockets(holder_socket: Path, service: str, sockets: Mapping[str, socket.socket]) -> None:
    """Give the holder the sockets to pass to the service each time it starts.

    `sockets` is keyed by address. If it is empty, the holder closes the service's current sockets.
    This function blocks, so call it in a thread.
    """
    _send_request(
        holder_socket,
        "keep",
        {"service": service, "addresses": [*sockets]},
        [sock.fileno() for sock in sockets.values()],
    )


def fetch_sockets(holder_socket: Path, service: str) -> list[tuple[str, socket.socket]]:
    """Return (address, socket) pairs with duplicates of a service's listening sockets.

    These are the sockets that the holder keeps or that the service opened itself. This function
    blocks, so call it in a thread.
    """
    addresses, fds = _send_request(holder_socket, "kept", {"service": service}, fds=())
    sockets = [socket.socket(fileno=fd) for fd in fds]
    return list(zip(addresses, sockets, strict=False))


def fetch_sockets_by_address(holder_socket: Path, service: str) -> dict[str, socket.socket]:
    """Return the result of `fetch_sockets()` as a dictionary keyed by address.

    Raise ServiceError if several sockets have the same address.
    """
    sockets = fetch_sockets(holder_socket, service)
    by_address = dict(sockets)
    if len(by_address) < len(sockets):
        for _, sock in sockets:
            sock.close()
        raise ServiceError(service, "several of its processes are listening on the same port")
    return by_address


def _send_request(
    holder_socket: Path, kind: str, fields: protocol.RequestFields, fds: Sequence[int]
) -> tuple[list[str], list[int]]:
    """Send a request and return the addresses and file descriptors in the reply.

    Raise ServiceError if the holder refuses the request, or UnavailableError if it does not
    respond.
    """
    try:
        with _REQUEST_LOCK, open_connection(holder_socket, HOLDER_REPLY_S) as connection:
            socket.send_fds(connection, [protocol.encode_request(_REQUEST_ID, kind, fields)], fds)
            received_fds: list[int] = []
            partial_line = b""
            while True:
                data, new_fds, _, _ = socket.recv_fds(connection, protocol.MAX_LINE, SOCKETS_MAX)
                received_fds += new_fds
                if not data:
                    raise holder_unavailable(f"did not respond to `{kind}`")
                *lines, partial_line = (partial_line + data).split(b"\n")
                for reply in map(protocol.decode, lines):
                    if reply.get("id") != _REQUEST_ID:
                        continue  # Skip events.
                    if reply.get("ok") is not True:
                        raise ServiceError(
                            str(fields["service"]),
                            str(reply.get("error", "the request was rejected without a reason")),
                        )
                    return [*map(str, reply.get("addresses", ()))], received_fds
    except OSError as error:
        raise holder_unavailable(f"is not responding: {error.strerror or error}") from error
