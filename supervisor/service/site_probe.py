"""Send test requests to this host's reverse proxy, which blocks, and test other hosts' ports."""

from __future__ import annotations

import asyncio
import http.client
import socket
from typing import Final
from urllib.parse import quote

from steadlib.http.unverified_tls import get_fingerprint, start_tls
from supervisor.model.reverse_proxy import SiteResponse

LOOPBACK: Final = "127.0.0.1"
HTTP_PORT: Final = 80
HTTPS_PORT: Final = 443
CONNECT_TIMEOUT_S: Final = 4.0


async def try_connection(address: str, port: int) -> OSError | None:
    """Open and close a TCP connection, and return the error if that fails."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError as error:
        return error
    writer.close()
    return None


def read_served_fingerprint(domain: str, timeout_s: float, port: int = HTTPS_PORT) -> str:
    """Return the SHA-256 of the proxy's certificate for a domain, or "" if it presents none."""
    try:
        with (
            socket.create_connection((LOOPBACK, port), timeout_s) as connection,
            start_tls(connection, domain) as stream,
        ):
            return get_fingerprint(stream)
    except OSError:
        return ""


def request_page(
    domain: str, timeout_s: float, *, is_secure: bool, path: str = "/", port: int = 0
) -> SiteResponse:
    """Request a page of a domain. The default `port` is the usual one of HTTP or HTTPS.

    A request for the home page bypasses the proxy's redirects and access rules.
    """
    port = port or (HTTPS_PORT if is_secure else HTTP_PORT)
    try:
        with (
            socket.create_connection((LOOPBACK, port), timeout_s) as plain,
            start_tls(plain, domain) if is_secure else plain as stream,
            stream.makefile("rb") as reader,
        ):
            headers = f"Host: {domain}\r\nUser-Agent: stead\r\nStead-Probe: 1\r\nConnection: close"
            stream.sendall(f"GET {quote(path)} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
            status = reader.readline(200).partition(b" ")[2][:3]  # From "HTTP/1.1 200 OK".
            if not status.isdigit():
                return SiteResponse(error="no response")
            group = http.client.parse_headers(reader).get("Stead-Group", "")
            return SiteResponse(status=int(status), group=group)
    except (OSError, http.client.HTTPException) as error:
        return SiteResponse(error=str(error) or "no response")
