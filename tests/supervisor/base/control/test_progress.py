"""Tests for progress events on the control socket, including plain text from older supervisors."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from supervisor.base.control.client import ProgressCallback, send_raw
from supervisor.base.control.progress import (
    Progress,
    RolloutEvent,
    decode_progress,
    get_event,
)
from supervisor.base.control.server import ControlServer
from supervisor.base.journal.redaction import Redactor

switching = partial(RolloutEvent, state="rolling", host="h1", step="switching")


@pytest.mark.asyncio
async def test_events_survive_unredaction_and_the_control_socket(tmp_path: Path) -> None:
    """The host name "db1" is redacted internally and restored in both the text and the event."""
    redactor, received = Redactor(), list[str]()
    redacted = redactor.redact("cannot reach db1", {"db1": "db.host"})

    async def run(say: ProgressCallback) -> None:
        say(Progress(redacted, switching(reason=redacted)))
        say("plain")

    control = ControlServer(
        tmp_path / "control.sock", lambda _, say: redactor.run_unredacted(run, say)
    )
    await control.start()
    try:
        await asyncio.to_thread(send_raw, control.path, {}, received.append)
    finally:
        await control.close(timeout_s=5)
    assert received == ["cannot reach db1", "plain"]
    assert list(map(get_event, received)) == [switching(reason="cannot reach db1"), None]


@pytest.mark.parametrize("event", [None, 5, {"type": "future"}, {"type": "rollout", "state": 1}])
def test_invalid_event_falls_back_to_plain_text(event: object) -> None:
    message = decode_progress({"say": "text", "event": event})
    assert (message, get_event(message)) == ("text", None)
