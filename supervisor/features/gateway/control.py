"""Handle `POST /v1/control`, which runs operator commands.

ring/remote_commands/control.py runs the commands, and ring/remote_commands/client.py describes the
wire format.

- A token is accepted only over TLS or from loopback, where a proxy may have terminated TLS.
- A request that is rejected before the command starts gets an HTTP error status. After that point,
  the response body carries the same replies as the control socket.
- The connection stays open until the command finishes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from aiohttp import web

from steadlib.errors import DeniedError, SteadError, UsageError
from steadlib.http.loopback import is_loopback
from steadlib.limits import CONTROL_FRAME_MAX
from steadlib.wire import decode_map
from supervisor.base.control.conversation import serve_request
from supervisor.base.control.messages import OperatorRole
from supervisor.features.gateway.access import get_bearer_token
from supervisor.features.gateway.request_body import read_body
from supervisor.features.gateway.streaming_response import StreamingResponse

if TYPE_CHECKING:
    from supervisor.api.host import Host


async def handle_control_request(host: Host, request: web.BaseRequest) -> web.StreamResponse:
    if request.method != "POST":
        raise UsageError("method", "must be POST", next="stead --on HOST COMMAND", status=405)
    require_private_connection(request)
    token = get_bearer_token(request.headers)
    if not host.records.is_locked:  # In a locked ring, a signature can take the token's place.
        host.remote.get_operator(token)  # This raises DeniedError for an invalid token.
    body = await read_body(request, "request")
    call = {**decode_map(body, subject="request", limit=CONTROL_FRAME_MAX), "token": token}
    response = await StreamingResponse.open(request, {"Content-Type": "application/octet-stream"})
    with suppress(ConnectionError, TimeoutError):  # The client has disconnected.
        await serve_request(host.remote.handle_raw_call, call, response.send)
        await response.write_eof()
    return response


def require_private_connection(request: web.BaseRequest) -> None:
    """Raise DeniedError if the request's token could have been read in transit."""
    if request.secure or is_loopback(request.remote or ""):
        return
    raise DeniedError(
        "connection",
        "is not encrypted: operator access requires TLS",
        next="start the supervisor with `stead sup run --key FILE --certs FILE` and connect with https://",
        status=403,
    )


def is_administrator(host: Host, request: web.BaseRequest) -> bool:
    """Return whether the request has an `administer` token and a private connection."""
    token = get_bearer_token(request.headers)
    with suppress(SteadError):
        if token:
            require_private_connection(request)
            return host.remote.get_operator(token).role is OperatorRole.ADMINISTER
    return False
