"""Build the gateway's JSON and error responses."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from steadlib.errors import (
    ConflictError,
    DeniedError,
    InputError,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)

PROBLEM_CONTENT_TYPE: Final = "application/problem+json"
HEADERS: Final = {
    "Server": "stead",
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
}
STATUS_BY_ERROR_CLASS: Final = {
    UsageError: 400,
    InputError: 400,
    NotFoundError: 404,
    DeniedError: 403,
    ConflictError: 409,
    UnavailableError: 503,
}


def respond(status: int, body: bytes, headers: Mapping[str, str]) -> web.Response:
    """Return a complete response that closes the connection once it is sent."""
    response = web.Response(status=status, body=body, headers={**HEADERS, **headers})
    response.force_close()
    return response


def build_json_response(data: Any, *, status: int = 200) -> web.Response:
    body = json.dumps(data, separators=(",", ":"), default=str).encode() + b"\n"
    return respond(status, body, {"Content-Type": "application/json"})


def _choose_status(error: SteadError) -> int:
    explicit_status = error.data.get("status")
    if isinstance(explicit_status, int):
        return explicit_status
    for error_class in type(error).__mro__:
        if error_class in STATUS_BY_ERROR_CLASS:
            return STATUS_BY_ERROR_CLASS[error_class]
    return 500


def build_problem_response(error: SteadError) -> web.Response:
    """Convert an error to an RFC 9457 problem details response."""
    status = _choose_status(error)
    details = {
        "type": "about:blank",
        "title": error.thing,
        "status": status,
        "detail": error.cause,
        "next": error.next or None,
    }
    headers = {"Content-Type": PROBLEM_CONTENT_TYPE}
    if status == 401:
        headers["WWW-Authenticate"] = 'Bearer realm="stead"'
    if status == 405:
        headers["Allow"] = "GET, HEAD"
    return respond(status, json.dumps(details).encode() + b"\n", headers)
