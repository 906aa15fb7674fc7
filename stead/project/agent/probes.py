"""Agent operations that send a test request to the host's reverse proxy or to a webhook."""

from __future__ import annotations

from typing import Final

from stead.project.agent_protocol.operations import (
    CheckWebhook,
    ProbeCertificate,
    ProbeSite,
    TryWebhook,
)
from supervisor.base import clock
from supervisor.client.local_supervisor import send
from supervisor.model.messages.ring import GetRingStatus
from supervisor.model.reverse_proxy import SiteResponse
from supervisor.service.site_probe import read_served_fingerprint, request_page

RESPONSE_TIMEOUT_S: Final = 35.0  # The reverse proxy waits up to 30 s for a service.


def get_served_fingerprint(request: ProbeCertificate) -> str:
    return read_served_fingerprint(request.domain, RESPONSE_TIMEOUT_S)


def probe_site(request: ProbeSite) -> SiteResponse:
    return request_page(request.domain, request.timeout_s, is_secure=request.secure)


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
    """Raise FormatError for an unknown format. Only a client with Stead 0.5.0 asks this."""
    from supervisor.features.notifications.core.chat import detect_format

    detect_format(request.address)


OPERATIONS = (probe_site, get_served_fingerprint, try_webhook, check_webhook)
