"""Tests for sending events to EventBridge in batches, including partial failures."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from steadlib.errors import SteadError, UnavailableError
from supervisor.features.clouds.aws.event_bridge import EventBridge
from supervisor.features.notifications.core.events import Event, EventKind

EVENTS = [
    Event(kind=EventKind.DONE, subject=str(number), at=1000.0, detail={"group": "web.default"})
    for number in range(12)
]


def send(*responses: Any) -> tuple[list[Event], SteadError | None]:
    """Send EVENTS to a stub, and return the accepted events and the error.

    Each response is an exception to raise, or maps entry indexes to error codes. A batch holds ten
    events, so there are two calls.
    """
    remaining = iter(responses)

    # `Entries` is the parameter name in the AWS API.
    async def call(*_: str, Entries: list[dict[str, Any]]) -> dict[str, Any]:  # noqa: N803
        response = next(remaining)
        if isinstance(response, SteadError):
            raise response
        return {"Entries": [{"ErrorCode": response.get(index)} for index in range(len(Entries))]}

    aws: Any = SimpleNamespace(call=call)
    return asyncio.run(EventBridge(aws, bus="ops", ring="prod").send(EVENTS))


def test_rejected_event_does_not_affect_the_rest_of_its_batch() -> None:
    assert send({}, {}) == (EVENTS, None)
    accepted, error = send({3: "ThrottlingException"}, {})
    assert accepted == [event for event in EVENTS if event.subject != "3"]
    assert error is not None
    assert error.data["code"] == "ThrottlingException"


def test_failed_call_keeps_events_accepted_earlier() -> None:
    accepted, error = send({}, UnavailableError("AWS", "no answer"))
    assert (accepted, str(error)) == (EVENTS[:10], "AWS: no answer")


def test_rejected_event_suggests_checking_the_event_bus() -> None:
    """One possible cause is that the bus does not exist."""
    _, error = send({0: "InvalidArgument"}, {})
    assert error is not None
    assert error.next == "aws events describe-event-bus --name ops"
