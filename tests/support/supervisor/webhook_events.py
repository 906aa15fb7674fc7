"""One sample event of each kind and a signing secret, for webhook tests."""

from __future__ import annotations

import base64

from supervisor.features.notifications.core.events import Event, EventKind

DETAIL = {
    "group": "web.default",
    "to": "t/web/2",
    "by": "ann",
    "because": "exit code 1",
    "host": "web-1",
    "what": "Token x",
    "until": "2026-02-01",
    "since": "2026-01-31T12:00:00Z",
    "next": "stead why web",
    "event": "host lost",
}
EVENTS = [
    Event(kind=kind, subject=str(kind), at=1_800_000_000.0, detail=DETAIL) for kind in EventKind
]
SECRET = "whsec_" + base64.b64encode(b"k" * 24).decode()
