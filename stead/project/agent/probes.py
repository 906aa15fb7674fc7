"""Agent operations that send a test request to the host's reverse proxy or to a webhook."""

from __future__ import annotations

import hashlib
import http.client
import socket
from typing import Final

from stead.hosts.agent.control import send
from stead.project.agent_protocol.operations import (
    CheckWebhook,
    ProbeCertificate,
    ProbeSite,
    TryWebhook,
)
from stead.project.agent_protocol.replies import SiteResponse
from stead.project.visitor import start_tls
from supervisor.base import clock
from supervisor.model.messages.ring import GetRingStatus

RESPONSE_TIMEOUT_S: Final = 35.0  # The reverse proxy waits up to 30 s for a service.


def get_served_fingerprint(request: ProbeCertificate) -> str:
    """Return the SHA-256 of the reverse proxy's certificate, or "" if it presents none."""
    try:
        with (
            socket.create_connection(("127.0.0.1", 443), RESPONSE_TIMEOUT_S) as connection,
            start_tls(connection, request.domain) as stream,
        ):
            return hashlib.sha256(stream.getpeercert(binary_form=True) or b"").hexdigest()
    except OSError:
        return ""


def probe_site(request: ProbeSite) -> SiteResponse:
    """Request a domain's home page from the local reverse proxy.

    The request bypasses the proxy's redirects and access rules. The certificate is not verified.
    """
    domain, secure, timeout_s = request.domain, request.secure, request.timeout_s
    try:
        with (
            socket.create_connection(("127.0.0.1", 443 if secure else 80), timeout_s) as plain,
            start_tls(plain, domain) if secure else plain as stream,
            stream.makefile("rb") as reader,
        ):
            headers = f"Host: {domain}\r\nUser-Agent: stead\r\nStead-Probe: 1\r\nConnection: close"
            stream.sendall(f"GET / HTTP/1.1\r\n{headers}\r\n\r\n".encode())
            status = reader.readline(200).partition(b" ")[2][:3]  # From "HTTP/1.1 200 OK".
            if not status.isdigit():
                return SiteResponse(error="no response")
            group = http.client.parse_headers(reader).get("Stead-Group", "")
            return SiteResponse(status=int(status), group=group)
    except (OSError, http.client.HTTPException) as error:
        return SiteResponse(error=str(error) or "no response")


def try_webhook(request: TryWebhook) -> None:
    """Send a test event to a webhook, and raise UnavailableError if it is not accepted."""
    import asyncio  # These imports are slow.

    from supervisor.features.notifications.core.events import Event, EventKind
    from supervisor.features.notifications.webhook import Webhook

    event = Event(
        kind=EventKind.TEST,
        subject=request.service,
        at=clock.wall(),
        detail={"group": f"{request.service}.default", "by": request.by},
    )
    ring = send(GetRingStatus()).ring or ""
    webhook = Webhook(request.address, request.secret, ring=ring)
    asyncio.run(webhook(event))


def check_webhook(request: CheckWebhook) -> None:
    """Raise FormatError if this host does not support the format of the webhook address.

    Hosts that predate the chat formats lack this operation, so they respond that they need an
    upgrade.
    """
    from supervisor.features.notifications.core.chat import detect_format

    detect_format(request.address)


OPERATIONS = (probe_site, get_served_fingerprint, try_webhook, check_webhook)
