"""Send events to an Amazon EventBridge event bus."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from steadlib.clouds.aws.client import Aws
from steadlib.clouds.aws.errors import translate_error
from steadlib.errors import SteadError
from supervisor.features.notifications.core.events import Event

SOURCE: Final = "stead"
MAX_BATCH_SIZE: Final = 10  # The maximum number of entries in one PutEvents call.


class EventBridge:
    """A sender of events to one event bus.

    `bus` is the name or ARN of the bus, or an empty string for the account's default bus.
    """

    def __init__(self, aws: Aws, *, bus: str, ring: str) -> None:
        self._aws = aws
        self._bus = bus
        self._ring = ring

    async def send(self, events: Sequence[Event]) -> tuple[list[Event], SteadError | None]:
        """Send events, and return those that were accepted and the last error, if any.

        AWS accepts or rejects each event in a batch individually.
        """
        accepted: list[Event] = []
        last_error = None
        for start in range(0, len(events), MAX_BATCH_SIZE):
            batch = events[start : start + MAX_BATCH_SIZE]
            try:
                response = await self._aws.call(
                    "events", "PutEvents", Entries=[self.build_entry(event) for event in batch]
                )
            except SteadError as error:
                return accepted, error
            for event, entry in zip(batch, response.get("Entries", ()), strict=False):
                if entry.get("ErrorCode"):
                    last_error = translate_error(
                        "events:PutEvents",
                        entry["ErrorCode"],
                        entry.get("ErrorMessage", ""),
                        status=400,
                    )
                    if not last_error.next:
                        bus_name = self._bus or "default"
                        last_error.next = f"aws events describe-event-bus --name {bus_name}"
                else:
                    accepted.append(event)
        return accepted, last_error

    def build_entry(self, event: Event) -> dict[str, object]:
        entry: dict[str, object] = {
            "Source": SOURCE,
            "DetailType": str(event.kind),
            "Detail": json.dumps({"ring": self._ring, **event.detail}),
            "Time": datetime.fromtimestamp(event.at, UTC),
        }
        if self._bus:
            entry["EventBusName"] = self._bus
        return entry
