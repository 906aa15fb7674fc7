"""The Unix socket through which `stead depot token` talks to a running local server.

The socket is `admin.sock` in the data directory. Each connection carries one line of JSON in each
direction and is then closed. See admin_messages.py for the messages and steadlib/local_socket.py
for the socket helpers.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from depot.server.accounts_and_login import admin
from depot.server.admin_messages import AdminError, AdminRequest
from depot.server.log import log
from depot.server.store import Store
from steadlib import limits
from steadlib.errors import DeniedError, SteadError, UnavailableError, UsageError
from steadlib.limits import KIB, MIB
from steadlib.local_socket import (
    bind,
    decode_error,
    get_base_error_name,
    is_listening,
    is_trusted_peer,
    open_connection,
)
from steadlib.messages import to_plain
from steadlib.server.listening import stop_listening

MAX_REQUEST_BYTES: Final = 16 * KIB  # The maximum request size, enough for 100 scopes.
MAX_RESPONSE_BYTES: Final = 16 * MIB  # The maximum response size, enough for about 50,000 tokens.
_SOCKET_NAME = "admin.sock"


@asynccontextmanager
async def serve_admin_socket(store: Store) -> AsyncIterator[None]:
    """Serve the admin socket for the duration of the context.

    An existing socket file is replaced, which is safe because the caller holds the store's lock.
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            reply = await _handle_request(store, reader, writer)
            writer.write(json.dumps(to_plain(reply)).encode() + b"\n")
            await writer.drain()
        writer.close()

    path = store.directory / _SOCKET_NAME
    server = await asyncio.start_unix_server(serve, sock=bind(path), limit=MAX_REQUEST_BYTES)
    try:
        yield
    finally:
        await stop_listening(server)
        path.unlink(missing_ok=True)


async def _handle_request(
    store: Store, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> Struct:
    try:
        if not is_trusted_peer(writer.get_extra_info("socket")):
            raise DeniedError(
                "the admin socket",
                "accepts connections only from the depot's user and root",
                next="run the command as the depot's user",
            )
        async with asyncio.timeout(limits.ADMIN_SOCKET_TIMEOUT_S):
            line = await reader.readline()
        reply = await admin.execute_request(store, admin.parse_request(json.loads(line)))
    except SteadError as error:
        return AdminError(
            get_base_error_name(error), error.thing, error.cause, error.next, error.error_code
        )
    except ValueError, RecursionError, TimeoutError:
        return AdminError(
            error="UsageError",
            thing="admin request",
            cause="is not one line of JSON",
            next="",
            error_code=UsageError.error_code,
        )
    log("admin", id=getattr(reply, "id", None), account=getattr(reply, "account", None))
    return reply


def is_server_running(directory: Path) -> bool:
    """Return whether a server is running for the data directory. This call blocks."""
    return is_listening(directory / _SOCKET_NAME, limits.ADMIN_SOCKET_TIMEOUT_S)


def send_request[Reply](directory: Path, request: AdminRequest[Reply]) -> Reply:
    """Send a request to the data directory's server and block until it replies.

    Raise UnavailableError if no server is running. Errors from the server are re-raised.
    """
    advice = "the depot may be starting or stopping: try again"
    try:
        with open_connection(directory / _SOCKET_NAME, limits.ADMIN_SOCKET_TIMEOUT_S) as connection:
            # The server may have sent an error and closed the connection.
            with suppress(ConnectionError):
                connection.sendall(json.dumps(to_plain(request)).encode() + b"\n")
            with connection.makefile("rb") as stream:
                line = stream.readline(MAX_RESPONSE_BYTES)
        response = json.loads(line)
    except (OSError, ValueError) as error:
        raise UnavailableError(
            f"depot in {directory}", "is not responding on its admin socket", next=advice
        ) from error
    if not isinstance(response, dict):
        raise UnavailableError(
            f"depot in {directory}", "sent an invalid response on its admin socket", next=advice
        )
    if "error" in response:
        raise decode_error(response["error"], response)
    return request.read_reply(response)
