"""Create aiohttp sessions and send small requests.

All of Stead's aiohttp requests go through this module, and share this behaviour:

- Certificates are verified against the system CAs or SSL_CERT_FILE.
- No cookies or passwords are taken from the environment.
- Redirects are not followed.
- Host names are resolved in dedicated threads.
- TCP keepalive detects a dead server while a slow response is pending.

Callers choose headers, timeouts and retries. See proxy.py for proxy selection and connection.py for
blocking requests.
"""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Mapping, MutableSet
from types import TracebackType
from typing import Any, Final, Self

import aiohttp
from msgspec import Struct

from steadlib.http.network_error import build_proxy_refused_error, build_proxy_unreachable_error
from steadlib.http.proxy import Proxy, choose_proxy
from steadlib.http.resolver import lookup

# These intervals (in seconds) and counts detect a dead host after 30 s, however slow a response is.
# TCP_KEEPALIVE is the macOS name for TCP_KEEPIDLE.
KEEPALIVE: Final = {"TCP_KEEPIDLE": 15, "TCP_KEEPALIVE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
KEEPALIVE_OPTIONS: Final[Mapping[int, int]] = {
    getattr(socket, name): value for name, value in KEEPALIVE.items() if hasattr(socket, name)
}


class HttpResponse(Struct, frozen=True, kw_only=True):
    """A complete HTTP response."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class HttpClient:
    """A client for small requests that honours the proxy environment variables.

    Use it as an asynchronous context manager.
    """

    def __init__(self, *, timeout_s: float, environ: Mapping[str, str] = os.environ) -> None:
        self._timeout = aiohttp.ClientTimeout(total=timeout_s)
        self._environ = environ

    async def __aenter__(self) -> Self:
        self._session = new_session(timeout=self._timeout, headers={"User-Agent": "stead"})
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._session.close()

    async def request(
        self,
        method: str,
        url: str,
        *,
        limit: int = 0,
        headers: Mapping[str, str] | None = None,
        data: bytes | Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send a request and return the response.

        `data` is either the body or a mapping of form fields. `limit` is the maximum size of the
        response body in bytes. If it is 0, the body is not read. Raise OSError if there is no valid
        response or the body is too long.
        """
        proxy = choose_proxy(url, self._environ)
        pending_response = self._session.request(
            method,
            url,
            headers=headers,
            data=data,
            proxy=proxy.url if proxy else None,
            allow_redirects=False,
        )
        try:
            async with pending_response as response:
                body = await read_all(response.content, limit + 1) if limit else b""
        except aiohttp.ClientError as error:
            raise as_os_error(error, proxy) from error
        if len(body) > limit:
            raise OSError(f"the response is larger than {limit} bytes")
        return HttpResponse(status=response.status, headers=response.headers, body=body)


def new_session(
    *,
    timeout: aiohttp.ClientTimeout,
    headers: Mapping[str, str],
    proxy: str | None = None,
    sockets: MutableSet[socket.socket] | None = None,
    auto_decompress: bool = True,
    **connector_options: Any,
) -> aiohttp.ClientSession:
    """Create an aiohttp session.

    Every socket that the session opens is added to `sockets`. `proxy` is the default proxy for its
    requests. Additional keyword arguments are passed to aiohttp's connector.
    """

    def open_socket(
        address: tuple[int | socket.AddressFamily, int | socket.SocketKind, int, str, object],
    ) -> socket.socket:
        family, socket_type, protocol = address[:3]
        sock = socket.socket(family, socket_type, protocol)
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in KEEPALIVE_OPTIONS.items():
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
        if sockets is not None:
            sockets.add(sock)
        return sock

    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(
            socket_factory=open_socket, resolver=_Resolver(), **connector_options
        ),
        headers=headers,
        auto_decompress=auto_decompress,
        trust_env=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        proxy=proxy,
        timeout=timeout,
    )


class _Resolver(aiohttp.abc.AbstractResolver):
    """A resolver that uses `steadlib/http/resolver.py`.

    aiohttp's own resolver would block the event loop's small thread pool while a name server hangs.
    """

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[aiohttp.abc.ResolveResult]:
        addresses = [
            (socket.AF_INET6 if ":" in address else socket.AF_INET, address)
            for address in await lookup(host)
        ]
        return [
            aiohttp.abc.ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=address_family,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address_family, address in addresses
            if family in (socket.AF_UNSPEC, address_family)
        ]

    async def close(self) -> None:
        """Do nothing, because the resolver holds no resources."""


async def read_all(content: aiohttp.StreamReader, limit: int) -> bytes:
    """Read a body to its end, or up to `limit` bytes.

    A single `read` call returns only the data that has already arrived.
    """
    data = b""
    while len(data) < limit and (chunk := await content.read(limit - len(data))):
        data += chunk
    return data


def as_os_error(error: aiohttp.ClientError, proxy: Proxy | str | None) -> OSError:
    """Convert an aiohttp exception to an OSError whose message contains no URL."""
    match error:
        case aiohttp.ClientConnectorCertificateError(certificate_error=ssl.SSLError() as ssl_error):
            return ssl_error
        case aiohttp.ClientProxyConnectionError():
            return build_proxy_unreachable_error(proxy, error.os_error)
        case aiohttp.ClientHttpProxyError():
            return build_proxy_refused_error(proxy, error.status)
        case aiohttp.ClientConnectorError():
            return error.os_error
        case (
            aiohttp.ServerDisconnectedError()
            | aiohttp.ClientPayloadError()
            | aiohttp.ClientOSError()
        ):
            return ConnectionResetError("the connection was closed")
        case _:
            return OSError(f"invalid response: {type(error).__name__}")


def new_direct_session(
    *, timeout_s: float, socket_factory: aiohttp.SocketFactoryType | None = None
) -> aiohttp.ClientSession:
    """Return a session for plain HTTP requests to Stead's own services, which use no proxy."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(socket_factory=socket_factory),
        timeout=aiohttp.ClientTimeout(total=timeout_s),
        headers={"User-Agent": "stead"},
    )
