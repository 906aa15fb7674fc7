"""Request a service's pages and metrics directly, for the checks in traffic_gate.py."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Final
from urllib.parse import urljoin, urlsplit

import aiohttp

from steadlib.http.session import new_direct_session
from steadlib.limits import MIB
from supervisor.base import clock
from supervisor.model.groups.web_table import WebTable
from supervisor.model.spec.error_counter import ErrorCounter
from supervisor.model.traffic.error_counter import Increase, is_exposition
from supervisor.service.run.reuseport_filter import CANDIDATE_TTL

TIMEOUT_S: Final = 10.0
BODY_WAIT_S: Final = 1.0
REDIRECTS_MAX: Final = 3
METRICS_SIZE_MAX: Final = 16 * MIB
SCRAPE_ATTEMPTS: Final = 3
SERVER_ERROR: Final = 500
NOT_FOUND: Final = 404
BAD_REQUEST: Final = 400  # Frameworks such as Django return this for a domain that they reject.


def _open_marked_socket(address_info: aiohttp.AddrInfoType) -> socket.socket:
    """Open a socket whose connection reaches the new instance (see reuseport_filter.py)."""
    family, kind, protocol, _, _ = address_info
    marked = socket.socket(family, kind, protocol)
    marked.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, CANDIDATE_TTL)
    return marked


async def find_page_error(
    address: str, web: WebTable, path: str, *, is_marked: bool = False, must_exist: bool = False
) -> str:
    """Request a page as the reverse proxy would, and describe its failure or return "".

    Redirects within its domains are followed, because many home pages lead to a sign-in page.
    If two instances share the port, a request with `is_marked` set goes to the new one.
    Status 404 is a failure only with `must_exist`.
    """
    domain = next((name for name in web.domains if "*" not in name), "")
    if not domain:
        return ""
    headers = {"Host": domain, "X-Forwarded-Proto": "https"}
    socket_factory = _open_marked_socket if is_marked else None
    try:
        async with new_direct_session(
            timeout_s=TIMEOUT_S, socket_factory=socket_factory
        ) as session:
            for _ in range(REDIRECTS_MAX + 1):
                url = f"http://{address}{path}"
                async with session.get(url, headers=headers, allow_redirects=False) as response:
                    status, location = response.status, response.headers.get("Location", "")
                    with suppress(TimeoutError):  # The page may be an endless stream.
                        async with asyncio.timeout(BODY_WAIT_S):
                            await _read_body(response, MIB)
                is_lost = must_exist and status == NOT_FOUND
                if status >= SERVER_ERROR or status == BAD_REQUEST or is_lost:
                    return f"returns HTTP {status}"
                target = urlsplit(urljoin(f"https://{domain}{path}", location))
                if not location or target.hostname not in web.domains:
                    break
                headers["Host"] = domain = str(target.hostname)
                path = f"{target.path or '/'}?{target.query}".removesuffix("?")
    except TimeoutError:
        return f"does not respond within {TIMEOUT_S:g} s"
    except aiohttp.ClientError, OSError, ValueError:
        return "does not return a valid response"
    return ""


async def _read_body(response: aiohttp.ClientResponse, size_max: int) -> bytearray:
    body = bytearray()
    while len(body) < size_max and (chunk := await response.content.read(MIB)):
        body += chunk
    return body


async def scrape(counter: ErrorCounter) -> str | None:
    """Return the service's metrics, or None if it does not provide any."""
    url = f"http://127.0.0.1:{counter.port}{counter.path}"
    for _ in range(SCRAPE_ATTEMPTS):
        try:
            async with (
                new_direct_session(timeout_s=TIMEOUT_S) as session,
                session.get(url, allow_redirects=False) as reply,
            ):
                text = (await _read_body(reply, METRICS_SIZE_MAX)).decode(errors="replace")
                if reply.status == 200 and is_exposition(text):
                    return text
        except aiohttp.ClientError, OSError:
            pass
        await asyncio.sleep(1)
    return None


async def measure_increase(counter: ErrorCounter, period_s: float) -> Increase | None:
    """Watch a counter for `period_s`, or return None if it cannot be read."""
    if (first_text := await scrape(counter)) is None:
        return None
    started_at = clock.now()
    await asyncio.sleep(period_s)
    if (last_text := await scrape(counter)) is None:
        return None
    seconds = clock.now() - started_at
    first = await asyncio.to_thread(counter.read, first_text) or 0.0
    if (last := await asyncio.to_thread(counter.read, last_text)) is None:
        return Increase(0, seconds, has_samples=False)
    was_reset = last < first
    return Increase(round(last if was_reset else last - first), seconds)
