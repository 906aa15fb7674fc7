"""A blocking client that sends a command to another host.

The command goes either to the HTTP gateway of any ring member or through the local supervisor. The
gateway protocol is as follows:

- The request is `POST $STEAD_SUP_URL/v1/control` with the header
  `Authorization: Bearer $STEAD_SUP_TOKEN`. Its body is a msgpack-encoded RemoteCall.
- A 200 response contains a sequence of control socket replies.
- Any other response has an application/problem+json body.

A token is only sent over plain HTTP if the destination is the local host. If the connection is
lost, the command is resent with the same ID, which ensures that it runs at most once.
"""

from __future__ import annotations

import json
import secrets
import ssl
import time
from collections.abc import Mapping
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from socket import gaierror
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct

from steadlib.errors import DeniedError, ErrorCode, SteadError, UnavailableError, UsageError
from steadlib.http.certificate import build_certificate_error
from steadlib.http.connection import create_connection
from steadlib.http.loopback import is_loopback
from steadlib.limits import DEPOT_RESPONSE_MAX
from steadlib.messages import to_plain
from steadlib.recovery import Recovery, classify_status
from steadlib.wire import encode
from supervisor.base.control import client
from supervisor.base.control.client import (
    IDLE_TIMEOUT_S,
    PartCallback,
    ProgressCallback,
    read_result,
)
from supervisor.base.control.signed import send_signed
from supervisor.model.lock.grants import ANY_TARGET
from supervisor.model.messages.remote import ForwardCall, RemoteCall
from supervisor.model.settings import HTTP_PORT
from supervisor.ring.lock.client import sign_request

PATH: Final = "/v1/control"
TOKEN_VARIABLE: Final = "STEAD_SUP_TOKEN"  # noqa: S105  the name of an environment variable
URL_VARIABLE: Final = "STEAD_SUP_URL"
ATTEMPTS: Final = 3
RETRY_DELAY_S: Final = 1.0  # The delay between attempts.


class GatewayAddress(Struct, frozen=True):
    """The address of a supervisor's HTTP gateway."""

    host: str
    port: int
    secure: bool

    @classmethod
    def parse(cls, text: str) -> GatewayAddress:
        """Parse a URL of the form `https://HOST[:PORT]`.

        Plain HTTP is only allowed for the local host. Raise UsageError if the URL is invalid.
        """
        try:
            parts = urlsplit(text)
            host = parts.hostname or ""
            port = parts.port or HTTP_PORT
        except ValueError:
            host = ""
            parts = urlsplit("")
        if not host or parts.scheme not in ("http", "https") or parts.path.strip("/"):
            raise UsageError(
                f"{text[:80]!r}", "is not the URL of a supervisor", next=f"https://HOST:{HTTP_PORT}"
            )
        if parts.scheme == "http" and not is_loopback(host):
            raise UsageError(
                text[:80],
                "is not encrypted, so the token cannot be sent to it",
                next="use an https:// URL; enable TLS with stead sup run --key --certs",
            )
        return cls(host, port, parts.scheme == "https")

    @property
    def url(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        scheme = "https" if self.secure else "http"
        return f"{scheme}://{host}:{self.port}"


def run_on_host(
    target: str,
    request: Mapping[str, object],
    control_socket: Path,
    environ: Mapping[str, str],
    say: ProgressCallback,
    on_part: PartCallback,
) -> Any:
    """Run a command on another host and return its result.

    `target` is either a ring member or the URL of the host's gateway. `control_socket` belongs to
    the local supervisor, which forwards the command unless STEAD_SUP_URL names a different
    supervisor. `say` receives progress messages, and `on_part` the parts of a streamed result.
    """
    token = environ.get(TOKEN_VARIABLE, "").strip()
    is_url = "://" in target
    url = target if is_url else environ.get(URL_VARIABLE, "")
    call_id = secrets.token_hex(16)
    is_challenged = False

    def transmit(fields: Mapping[str, object]) -> Any:
        call = RemoteCall(
            token=token, on="" if is_url else target, id=call_id, request=dict(fields)
        )
        return _send_call(call, url, control_socket, say, on_part)

    def sign(challenge: bytes, fields: Mapping[str, object]) -> bytes:
        nonlocal is_challenged
        is_challenged = True
        name = GatewayAddress.parse(target).host if is_url else target
        return sign_request(challenge, fields, target=name or ANY_TARGET)

    try:
        return send_signed(request, transmit, sign)
    except (DeniedError, UnavailableError) as error:
        if token or is_challenged or error.error_code == ErrorCode.SUPERVISOR_RESTARTING:
            raise
        note = ""
        if isinstance(error, UnavailableError):
            note = f" unless the ring is locked. The ring is also unreachable ({error})"
        raise DeniedError(
            TOKEN_VARIABLE,
            f"is not set, but remote commands require an operator token{note}",
            next="create a token on a ring member: stead sup token create",
        ) from None


def _send_call(
    call: RemoteCall, url: str, control_socket: Path, say: ProgressCallback, on_part: PartCallback
) -> Any:
    if url:
        return _call_gateway(GatewayAddress.parse(url), call, say, on_part)
    try:
        return client.send_raw(control_socket, to_plain(ForwardCall(call)), say, on_part)
    except UnavailableError as error:
        if error.error_code == ErrorCode.SUPERVISOR_NOT_RUNNING:
            advice = (
                f"export {URL_VARIABLE}=https://HOST:{HTTP_PORT}, where HOST is any member of the "
                "ring"
            )
            raise UnavailableError(
                f"host {call.on}" if call.on else "--on all",
                "no local supervisor is running to forward the command",
                next=advice,
            ) from None
        raise


def _call_gateway(
    address: GatewayAddress, call: RemoteCall, say: ProgressCallback, on_part: PartCallback
) -> Any:
    # The gateway adds the token to the call before it forwards the call to another member.
    client.check_request_size(encode(to_plain(call)))
    has_output = False

    def forward_part(value: Any) -> None:
        nonlocal has_output
        has_output = True
        on_part(value)

    for attempt in range(ATTEMPTS):
        try:
            return _send_request(address, call, say, forward_part)
        except (ConnectionError, EOFError, HTTPException, TimeoutError) as error:
            # Retrying after output has arrived would show log lines twice.
            if has_output or attempt == ATTEMPTS - 1:
                cause = str(error) or "no response"
                raise UnavailableError(
                    address.url,
                    f"the connection was lost: {cause}",
                    next=f"set {URL_VARIABLE} to any other member of the ring",
                    lost=True,
                ) from None
            time.sleep(RETRY_DELAY_S)
    raise AssertionError("the last attempt returns or raises")


def _send_request(
    address: GatewayAddress, call: RemoteCall, say: ProgressCallback, on_part: PartCallback
) -> Any:
    # Connections to ring members never go through a proxy.
    http_connection = create_connection(address.url, timeout_s=IDLE_TIMEOUT_S)
    try:
        body = encode({key: value for key, value in to_plain(call).items() if key != "token"})
        headers = {"Authorization": f"Bearer {call.token}", "Content-Type": "application/msgpack"}
        http_connection.request("POST", PATH, body, headers)
        response = http_connection.getresponse()
        if response.status != 200:
            raise _parse_error_response(response, address)
        return read_result(response.read, say, on_part)
    except ssl.SSLCertVerificationError as error:
        raise build_certificate_error(address.url, error) from None
    except ssl.SSLError as error:
        raise UnavailableError(
            address.url,
            f"TLS handshake failed: {error.reason}",
            next="check that this is the port of an HTTP gateway that was started with --key",
        ) from None
    except ConnectionRefusedError:
        raise UnavailableError(
            address.url,
            "connection refused: no supervisor is listening at this address",
            next="stead sup run --listen-http",
        ) from None
    except OSError as error:
        if isinstance(error, ConnectionError | TimeoutError):
            raise
        advice = (
            "check the host name"
            if isinstance(error, gaierror)
            else f"set {URL_VARIABLE} to any other member of the ring"
        )
        raise UnavailableError(
            address.url, (error.strerror or str(error)).lower(), next=advice
        ) from None
    finally:
        http_connection.close()


def _parse_error_response(response: HTTPResponse, address: GatewayAddress) -> SteadError:
    try:
        problem = json.loads(response.read(DEPOT_RESPONSE_MAX))
    except ValueError:
        problem = None
    if not isinstance(problem, dict) or "title" not in problem:
        return UnavailableError(
            address.url,
            f"returned HTTP {response.status}",
            next="check that this is the URL of a supervisor",
        )
    # A status that asks for a retry soon means that the gateway is unavailable. The exception is
    # 500, which indicates a fault in the supervisor itself.
    if classify_status(response.status) is Recovery.TRANSIENT and response.status != 500:
        error_class: type[SteadError] = UnavailableError
    else:
        error_class = DeniedError if response.status in (401, 403) else SteadError
    return error_class(
        str(problem["title"]), str(problem.get("detail")), next=str(problem.get("next") or "")
    )
