"""Read a request body within a size limit and a time limit."""

from __future__ import annotations

import asyncio

from aiohttp import web

from steadlib.errors import LimitError, UnavailableError
from steadlib.limits import CONTROL_FRAME_MAX, CONTROL_REQUEST_S


async def read_body(request: web.BaseRequest, subject: str) -> bytes:
    """Return the complete body of a request.

    Raise LimitError if it is too large, or UnavailableError if it does not arrive in time.
    `subject` names the request in error messages.
    """
    data = b""
    try:
        async with asyncio.timeout(CONTROL_REQUEST_S):
            while block := await request.content.readany():
                data += block
                if len(data) > CONTROL_FRAME_MAX:
                    raise LimitError(
                        subject, f"is larger than {CONTROL_FRAME_MAX} bytes", status=413
                    )
    except TimeoutError:
        raise UnavailableError(
            subject,
            f"was not received within {CONTROL_REQUEST_S:g} s",
            next="retry the request",
            status=408,
        ) from None
    return data
