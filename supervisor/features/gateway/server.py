"""Start and stop the HTTP gateway, which serves the API, web pages and operator commands.

At most GATEWAY_CONNECTIONS connections are open at once. Each carries one request and lasts at most
GATEWAY_CONNECTION_S seconds, including the TLS handshake and the time that the client takes to
read. Streaming responses (streaming_response.py) are exempt from the time limit.

See router.py for routing, access.py for access control and connection.py for connection handling.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from steadlib.background import import_in_thread
from steadlib.errors import SteadError
from steadlib.http.loopback import is_loopback
from steadlib.limits import GATEWAY_CONNECTIONS
from steadlib.server.connection_slots import ConnectionSlots
from steadlib.server.listener import Listener, ProtocolFactory
from steadlib.server.tls import ReloadingTls, TlsFiles
from steadlib.wire import encode
from supervisor.base.part import HostPart
from supervisor.features.gateway.access import (
    AccessControl,
    get_gateway_token,
    get_tls_files,
    refuse_open_access,
)
from supervisor.features.gateway.counts import GatewayCounts
from supervisor.features.gateway.port import listen
from supervisor.gossip.messages import Address
from supervisor.model.settings import format_listen_address

if TYPE_CHECKING:
    from ssl import SSLContext

    from supervisor.api.host import Host
    from supervisor.features.gateway.connection import Connections

# The name of the gossip record that contains a gateway certificate's expiry time.
CERTIFICATE: Final = "certificate"
# The retry interval when the port is in use or the certificate is missing.
GATEWAY_RETRY_S: Final = 10.0


class Gateway(HostPart):
    """The supervisor's HTTP server."""

    name = "gateway"

    def __init__(
        self,
        host: Host,
        address: Address,
        token: str = "",
        tls: TlsFiles | None = None,
        *,
        fixed: bool = True,
        allow_open: bool = False,
    ) -> None:
        refuse_open_access(address, is_authenticated=bool(token or tls), allow_open=allow_open)
        self.host = host
        self._address = address
        # Whether to insist on the port instead of trying the following ones.
        self.is_port_fixed = fixed
        self.counts = GatewayCounts()
        self.last_error = ""  # The reason why the gateway is not listening, if any.
        is_local = is_loopback(address[0])
        is_authenticated = bool(token or allow_open or (tls and tls.client_authorities))
        self._access = AccessControl(
            token,
            requires_loopback_host=is_local and not is_authenticated,
            operators_only=not is_local and not is_authenticated,
            is_operator=host.remote.is_operator,
        )
        # Whether a local program can read from the gateway without any credentials.
        self.is_open = (is_local or allow_open) and not (token or (tls and tls.client_authorities))
        self._tls = tls
        self._reloading_tls: ReloadingTls | None = None
        self._listener: Listener | None = None
        self._connections: Connections | None = None
        self._retry_timer: asyncio.TimerHandle | None = None

    @property
    def address(self) -> Address:
        """The bound address, or the requested address before `start` is called."""
        return self._address

    async def start(self) -> None:
        """Start listening, or log the error and keep retrying.

        A port that is in use or an invalid certificate must not prevent services from running. When
        the supervisor is started from a terminal, `check_gateway_settings` reports such errors
        beforehand.
        """
        self.counts.lag.start()
        self._try_to_listen()

    def _try_to_listen(self) -> None:
        """Try to listen, and schedule another attempt if that fails."""
        try:
            self._reloading_tls = (
                ReloadingTls(self._tls, self._report_renewal) if self._tls is not None else None
            )
            sock = listen(self._address, fixed=self.is_port_fixed)
        except SteadError as error:
            if str(error) != self.last_error:
                self.host.journal.write(
                    "gateway",
                    "gateway",
                    f"{error}; retrying every {GATEWAY_RETRY_S:g} s",
                    level="error",
                )
            self.last_error = str(error)
            self._retry_timer = asyncio.get_running_loop().call_later(
                GATEWAY_RETRY_S, self._try_to_listen
            )
            return
        _, requested_port = self._address
        self._address = sock.getsockname()[:2]
        self.last_error = ""
        get_tls_context = (
            partial(self._get_tls_context, self._reloading_tls)
            if self._reloading_tls is not None
            else None
        )
        self._listener = Listener(
            [sock],
            self._get_protocol_factory,
            ConnectionSlots(GATEWAY_CONNECTIONS),
            self.counts.count_refusal,
            get_tls_context,
        )
        scheme = "https" if self._tls else "http"
        url = f"{scheme}://{format_listen_address(self._address)}"
        _, bound_port = self._address
        port_note = ""
        if requested_port not in (0, bound_port):
            port_note = f" because port {requested_port} is in use"
        self.host.journal.write("gateway", "gateway", f"listening on {url}{port_note}")

    def _report_renewal(self, error: SteadError | None) -> None:
        text = "reloaded the changed certificate files"
        if error is not None:
            text = f"{error}; keeping the previous certificate until the files change again"
        self.host.journal.write("gateway", "tls", text)

    def _get_tls_context(self, tls: ReloadingTls) -> SSLContext:
        """Return the TLS context for the next connection."""
        context = tls.get_context()
        self.counts.set_certificate_expiry(tls.expires_at)
        return context

    def facts(self) -> dict[str, bytes]:
        """Return the certificate's expiry time, which this host publishes for notifications."""
        expires_at = self._reloading_tls.expires_at if self._reloading_tls is not None else 0.0
        return {CERTIFICATE: encode({"until": expires_at})} if expires_at else {}

    async def close(self) -> None:
        """Stop listening and give requests in progress one second to finish."""
        self.counts.lag.stop()
        if self._retry_timer is not None:
            self._retry_timer.cancel()
        if self._listener is not None:
            await self._listener.close()
        if self._connections is not None:
            await self._connections.close(1.0)

    async def _get_protocol_factory(self) -> ProtocolFactory:
        """Return the protocol factory, importing the HTTP library on the first connection.

        Many hosts never receive a connection, and the import would account for a sixth of the
        startup time.
        """
        if self._connections is None:
            await import_in_thread("supervisor.features.gateway.connection")
            from supervisor.features.gateway.connection import Connections
            from supervisor.features.gateway.router import Router

            # Another connection may have done this during the import.
            if self._connections is None:
                self._connections = Connections(Router(self.host, self._access, self.counts).handle)
        return self._connections.create_connection


def create_gateway(host: Host) -> Gateway | None:
    """Create the gateway from the host's settings, or return None if it is disabled.

    Raise UsageError if the settings and environment are inconsistent.
    """
    http = host.settings.http
    if http.listen is None:
        return None
    token = get_gateway_token(host.environ)
    return Gateway(
        host,
        http.listen,
        token,
        get_tls_files(http),
        fixed=http.listen_fixed,
        allow_open=http.anybody,
    )
