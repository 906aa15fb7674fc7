"""Request a service's pages and metrics directly, for the checks in traffic_gate.py."""

from __future__ import annotations

import asyncio
from typing import Final
from urllib.parse import urljoin, urlsplit

import aiohttp

from steadlib.limits import MIB
from supervisor.base import clock
from supervisor.model.groups.web_table import WebTable
from supervisor.model.traffic.error_counter import ErrorCounter, Increase

TIMEOUT_S: Final = 10.0
REDIRECTS_MAX: Final = 3
METRICS_SIZE_MAX: Final = 16 * MIB
SCRAPE_ATTEMPTS: Final = 3
SERVER_ERROR: Final = 500
BAD_REQUEST: Final = 400  # Frameworks such as Django return this for a domain that they reject.


def _open_session(source: str = "") -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(local_addr=(source, 0) if source else None),
        timeout=aiohttp.ClientTimeout(total=TIMEOUT_S),
        headers={"User-Agent": "stead"},
    )


async def find_page_error(address: str, web: WebTable, path: str, source: str = "") -> str:
    """Request a page as the reverse proxy would, and describe its failure or return "".

    Redirects within the domain are followed, because many home pages lead to a sign-in page.
    `source` is the local address to connect from.
    """
    domain = next((name for name in web.domains if "*" not in name), "")
    if not domain:
        return ""
    headers = {"Host": domain, "X-Forwarded-Proto": "https"}
    try:
        async with _open_session(source) as session:
            for _ in range(REDIRECTS_MAX + 1):
                url = f"http://{address}{path}"
                async with session.get(url, headers=headers, allow_redirects=False) as response:
                    status, location = response.status, response.headers.get("Location", "")
                if status >= SERVER_ERROR or status == BAD_REQUEST:
                    return f"returns HTTP {status}"
                target = urlsplit(urljoin(f"https://{domain}{path}", location))
                if not location or target.hostname != domain:
                    break
                path = f"{target.path or '/'}?{target.query}".removesuffix("?")
    except TimeoutError:
        return f"does not respond within {TIMEOUT_S:g} s"
    except (aiohttp.ClientError, OSError, ValueError):
        return "does not return a valid response"
    return ""


async def scrape(counter: ErrorCounter) -> float | None:
    """Return the current value of a counter, or None if the service does not provide metrics."""
    url = f"http://127.0.0.1:{counter.port}{counter.path}"
    for _ in range(SCRAPE_ATTEMPTS):
        try:
            async with _open_session() as session, session.get(url, allow_redirects=False) as reply:
                body = bytearray()
                while len(body) < METRICS_SIZE_MAX and (chunk := await reply.content.read(MIB)):
                    body += chunk
                if reply.status == 200:
                    return await asyncio.to_thread(counter.read, body.decode(errors="replace"))
        except (aiohttp.ClientError, OSError):
            pass
        await asyncio.sleep(1)
    return None


async def measure_increase(counter: ErrorCounter, period_s: float) -> Increase | None:
    """Watch a counter for `period_s`, or return None if it cannot be read."""
    if (first := await scrape(counter)) is None:
        return None
    started_at = clock.now()
    await asyncio.sleep(period_s)
    if (last := await scrape(counter)) is None:
        return None
    was_reset = last < first
    return Increase(round(last if was_reset else last - first), clock.now() - started_at)
