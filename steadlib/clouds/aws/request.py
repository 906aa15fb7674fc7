"""Send a single HTTP request with `http.client` in a thread."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from http.client import HTTPException
from urllib.parse import urlsplit

from steadlib.background import run_in_thread
from steadlib.http.connection import create_connection


async def request(
    method: str,
    url: str,
    headers: Mapping[str, str],
    *,
    timeout_s: float,
    limit: int,
) -> tuple[int, bytes]:
    """Send a request, and return the status and up to `limit` bytes of the body.

    Redirects are not followed. Raise TimeoutError on timeout, and OSError if the connection fails
    or the response is not valid HTTP.
    """

    def send() -> tuple[int, bytes]:
        client = create_connection(url, timeout_s=timeout_s)
        try:
            client.request(method, urlsplit(url).path or "/", headers=dict(headers))
            response = client.getresponse()
            return response.status, response.read(limit)
        except HTTPException as error:
            raise OSError(f"invalid response: {type(error).__name__} {error}".rstrip()) from None
        finally:
            client.close()

    # The socket timeout applies to each step, so also limit the request as a whole.
    async with asyncio.timeout(timeout_s):
        return await run_in_thread(send, name=f"{method} {url}", nice=0)
