"""The agent operation that sends a test message to a webhook from this host."""

from __future__ import annotations

from stead.hosts.operations import TryWebhook
from supervisor.base import clock
from supervisor.client.local_supervisor import send
from supervisor.model.messages.ring import GetRingStatus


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


OPERATIONS = (try_webhook,)
