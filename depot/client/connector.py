"""Manage the depot client's HTTP connections and translate aiohttp's exceptions.

An idle connection is reused for at most `IDLE_TIMEOUT_S` seconds. A POST request always gets a new
connection, because if the server closed a reused one at the same moment, the client could not tell
whether the request had been processed.

See steadlib/http/session.py for how connections are opened, and transport.py for requests and
retries.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import ssl
import weakref
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final, Self

import aiohttp
import yarl

from depot.client import responses
from steadlib.errors import DeniedError, FormatError, SteadError, UnavailableError, UsageError
from steadlib.http.certificate import build_certificate_error
from steadlib.http.network_error import build_proxy_refused_error
from steadlib.http.session import new_session
from steadlib.limits import COPY_CHUNK_SIZE
from steadlib.recovery import classify_error

# How long an idle connection may be reused. Some servers close it after 5 seconds.
IDLE_TIMEOUT_S: Final = 4.0
# The only headers that are sent to servers other than the depot.
EXTERNAL_HEADERS: Final = frozenset({"User-Agent", "Accept-Encoding", "Accept"})
# The maximum number of event loop iterations to wait for an aborted connection to close. It
# normally takes three.
CLOSE_ITERATIONS_MAX: Final = 100


class Connections:
    """The HTTP connection pools of one depot client."""

    def __init__(
        self,
        headers: Mapping[str, str],
        proxy: str | None,
        timeout: aiohttp.ClientTimeout,
        authority: str = "",
    ) -> None:
        self._headers = headers
        self._proxy = proxy
        self._authority = authority
        self._timeout = timeout
        self._keepalive_session: aiohttp.ClientSession | None = None
        # This session opens a new connection for each request.
        self._single_use_session: aiohttp.ClientSession | None = None
        # This session connects to servers other than the depot.
        self._external_session: aiohttp.ClientSession | None = None
        self.sockets = weakref.WeakSet[socket.socket]()

    def open(self) -> None:
        tls = ssl.create_default_context(cadata=self._authority) if self._authority else True
        self._keepalive_session = self._create_session(
            self._headers, keepalive_timeout=IDLE_TIMEOUT_S, ssl=tls
        )
        self._single_use_session = self._create_session(self._headers, force_close=True, ssl=tls)

    def request(
        self, method: str, url: yarl.URL, **options: Any
    ) -> aiohttp.client._RequestContextManager:
        session = self._single_use_session if method == "POST" else self._keepalive_session
        assert session is not None, "the depot is not open: use `async with`"
        return session.request(method, url, allow_redirects=False, **options)

    def request_external(
        self, url: yarl.URL, **options: Any
    ) -> aiohttp.client._RequestContextManager:
        """Send a GET request to a server other than the depot.

        The request uses the same proxy, but neither the access token nor the depot's own CA.
        """
        if self._external_session is None:
            headers = {
                name: text for name, text in self._headers.items() if name in EXTERNAL_HEADERS
            }
            self._external_session = self._create_session(headers, keepalive_timeout=IDLE_TIMEOUT_S)
        return self._external_session.get(url, allow_redirects=False, **options)

    async def close(self) -> None:
        """Close all connections, including any with unsent data from a rejected upload."""
        for session in (self._keepalive_session, self._single_use_session, self._external_session):
            if session is not None:
                await session.close()
        self._keepalive_session = self._single_use_session = self._external_session = None
        for open_socket in [sock for sock in self.sockets if sock.fileno() >= 0]:
            with suppress(OSError):  # The server may have closed the connection already.
                open_socket.shutdown(socket.SHUT_RDWR)
            # The asyncio transport closes the socket within the next few iterations.
            for _ in range(CLOSE_ITERATIONS_MAX):
                if open_socket.fileno() < 0:
                    break
                await asyncio.sleep(0)

    def _create_session(
        self, headers: Mapping[str, str], **connector_options: Any
    ) -> aiohttp.ClientSession:
        return new_session(
            timeout=self._timeout,
            headers=headers,
            proxy=self._proxy,
            sockets=self.sockets,
            auto_decompress=False,
            **connector_options,
        )


class Blocks:
    """An async iterator over the blocks of a response body.

    It raises TimeoutError if no data arrives for `idle_timeout_s` seconds.
    """

    def __init__(self, content: aiohttp.StreamReader, idle_timeout_s: float) -> None:
        self._content = content
        self._idle_timeout_s = idle_timeout_s

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        async with asyncio.timeout(self._idle_timeout_s):
            block = await self._content.read(COPY_CHUNK_SIZE)
        if not block:
            raise StopAsyncIteration
        return block


@contextmanager
def translate_errors(base_url: str, subject: str) -> Iterator[None]:
    """Convert aiohttp's exceptions and timeouts to the errors in `steadlib/errors.py`."""
    try:
        yield
    except TimeoutError as error:
        raise UnavailableError(
            subject,
            f"the request to {base_url} timed out",
            next="try again later, or check the network",
        ) from error
    except aiohttp.ClientError as error:
        raise _convert_client_error(error, base_url, subject) from error


def _convert_client_error(error: aiohttp.ClientError, base_url: str, subject: str) -> SteadError:
    """Return the Stead error that explains an aiohttp error.

    `nobody_there` marks errors for which no server could be reached, which are retried fewer times.
    """
    depot = f"depot at {base_url}"
    match error:
        case aiohttp.ClientConnectorCertificateError():
            return build_certificate_error(
                depot, error, server="the depot", url="--url or STEAD_DEPOT_URL"
            )
        case aiohttp.ClientHttpProxyError():
            refusal = build_proxy_refused_error("proxy in STEAD_PROXY", error.status)
            advice = (
                "STEAD_PROXY=http://USER:PASSWORD@HOST:PORT"
                if error.status == 407
                else "contact the proxy operator"
            )
            error_class = DeniedError if error.status in (401, 403, 407) else UnavailableError
            return error_class(depot, str(refusal), next=advice, recovery=classify_error(refusal))
        case aiohttp.ClientConnectorSSLError():
            return FormatError(
                depot,
                "the TLS handshake failed",
                next="check the URL's scheme (http or https) and port",
            )
        case aiohttp.ClientProxyConnectionError():
            advice = "check STEAD_PROXY, or unset it"
            return UnavailableError(
                "proxy in STEAD_PROXY",
                "cannot connect to the proxy",
                next=advice,
                nobody_there=True,
            )
        case aiohttp.ClientConnectorDNSError():
            is_unknown_host = error.errno in (socket.EAI_NONAME, socket.EAI_NODATA)
            cause = (
                "unknown host name"
                if is_unknown_host
                else f"cannot resolve the host name: {error.strerror}"
            )
            advice = "check --url or STEAD_DEPOT_URL, and DNS"
            return UnavailableError(
                depot,
                cause,
                next=advice,
                nobody_there=True,
                recovery=classify_error(error.os_error),
            )
        case aiohttp.ClientConnectorError():
            is_refused = error.errno == errno.ECONNREFUSED
            cause = (
                "connection refused: no depot is listening"
                if is_refused
                else f"cannot connect: {error.strerror}"
            )
            advice = "check --url or STEAD_DEPOT_URL; to start a depot: stead depot serve"
            return UnavailableError(depot, cause, next=advice, nobody_there=True)
        case aiohttp.InvalidURL():
            return UsageError(
                f"depot URL {base_url!r}",
                "is not a valid URL",
                next="use a URL such as http://127.0.0.1:9636",
            )
        case (
            aiohttp.ClientPayloadError()
            | aiohttp.ServerDisconnectedError()
            | aiohttp.ClientOSError()
        ):
            tls_hint = (
                "; if the depot uses TLS, use an https:// URL"
                if base_url.startswith("http://")
                else ""
            )
            return UnavailableError(
                subject, f"{base_url} closed the connection", next=f"try again later{tls_hint}"
            )
        case aiohttp.ClientResponseError():
            detail = error.message.partition("\n")[0][:200]
            return responses.not_a_depot(
                subject, f"{base_url} sent an invalid HTTP response: {detail!r}"
            )
        case _:
            return UnavailableError(
                subject,
                f"the request to {base_url} failed: {type(error).__name__}",
                next="try again later",
            )
