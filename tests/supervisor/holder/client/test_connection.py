"""Tests for HolderClient against a scripted server.

The supervisor uses this client to control the holder, the parent process of all services. An
error's `thing` attribute is its subject, and `next` is the suggested next step.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from steadlib.errors import ServiceError, UnavailableError
from supervisor.holder.client import connection
from supervisor.holder.client.connection import (
    Exited,
    HolderClient,
    Lost,
    SaidReady,
    SaidStatus,
    StopRequested,
    to_event,
)
from supervisor.holder.protocol import HeldProcess, StartRequest, to_dict

HELD = HeldProcess(
    service="web", start_id="ab", pid=7, boot_id="b", start_time=9, started_at=1.5, running=True
)
REQUEST = StartRequest(argv=["/bin/web"], env={}, cwd="/", log="/log")
EXITED = {
    "event": "exited",
    "service": "web",
    "start_id": "ab",
    "code": 1,
    "signal": None,
    "unknown": False,
}

pytestmark = pytest.mark.asyncio


class ScriptedHolder:
    """A fake holder that queues requests and sends the responses that the test supplies."""

    def __init__(self) -> None:
        self.requests: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        self._writer: asyncio.StreamWriter | None = None

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        while line := await reader.readline():
            self.requests.put_nowait(json.loads(line))
        writer.close()

    async def next_request(self) -> dict[str, Any]:
        return await self.requests.get()

    def send(self, *messages: dict[str, Any]) -> None:
        self.send_bytes(b"".join(json.dumps(message).encode() + b"\n" for message in messages))

    def send_bytes(self, data: bytes) -> None:
        assert self._writer is not None
        self._writer.write(data)

    def hang_up(self) -> None:
        assert self._writer is not None
        self._writer.close()


@pytest_asyncio.fixture
async def holder(tmp_path: Path) -> AsyncIterator[ScriptedHolder]:
    scripted = ScriptedHolder()
    server = await asyncio.start_unix_server(scripted.serve, tmp_path / "holder.sock")
    yield scripted
    server.close()
    await server.wait_closed()


@pytest_asyncio.fixture
async def client(holder: ScriptedHolder, tmp_path: Path) -> AsyncIterator[HolderClient]:
    connected = await HolderClient.connect(tmp_path / "holder.sock")
    yield connected
    await connected.close()


async def call_with_reply(holder: ScriptedHolder, call: Awaitable[Any], **reply: Any) -> Any:
    """Run a client call, respond to it with `reply`, and return its result."""
    task = asyncio.ensure_future(call)
    request = await holder.next_request()
    holder.send({"id": request["id"], **reply})
    return await task


async def test_out_of_order_replies_are_matched_to_their_requests(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    """Requests do not wait for each other."""
    first = asyncio.ensure_future(client.signal("web", "ab", 15))
    second = asyncio.ensure_future(client.signal("api", "cd", 9, group=False))
    one, two = await holder.next_request(), await holder.next_request()
    assert one == {
        "id": one["id"],
        "request": "signal",
        "service": "web",
        "start_id": "ab",
        "signal": 15,
        "group": True,
    }
    assert two == {
        "id": two["id"],
        "request": "signal",
        "service": "api",
        "start_id": "cd",
        "signal": 9,
        "group": False,
    }
    holder.send(
        {"id": 99, "ok": True},  # A reply to no request is ignored.
        {"id": two["id"], "ok": True, "sent": False},
        {"id": one["id"], "ok": True, "sent": True},
    )
    # Each call returns the `sent` field of its own reply.
    assert list(await asyncio.gather(first, second)) == [True, False]


async def test_replies_are_decoded(holder: ScriptedHolder, client: HolderClient) -> None:
    """Each method returns its documented type."""
    assert (
        await call_with_reply(holder, client.hello(), ok=True, version=1, boot_id="b", pid=3)
    ).pid == 3
    assert (
        await call_with_reply(
            holder, client.start("web", REQUEST), ok=True, held=to_dict(HELD) | {"news": 1}
        )
        == HELD
    )
    assert await call_with_reply(holder, client.list(), ok=True, held=[to_dict(HELD)]) == [HELD]
    for call in (client.forget("web", "ab"), client.shutdown()):
        assert await call_with_reply(holder, call, ok=True) is None
    assert (
        await call_with_reply(holder, client.upgrade_holder("/python"), ok=True, version="9.1")
        == "9.1"
    )


async def test_unsupported_fields_are_not_sent_to_an_older_holder(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    await call_with_reply(
        holder,
        client.hello(),
        ok=True,
        version=1,
        boot_id="b",
        pid=3,
        takes=["argv", "env", "cwd", "log"],  # The start request fields that it supports.
    )
    task = asyncio.ensure_future(client.start("web", REQUEST))
    request = await holder.next_request()
    assert set(request["start"]) == {"argv", "env", "cwd", "log"}
    task.cancel()


async def test_start_fails_if_holder_lacks_readiness_notification(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    """Otherwise, the service would miss its readiness deadline on every start."""
    await call_with_reply(
        holder,
        client.hello(),
        ok=True,
        version=1,
        boot_id="b",
        pid=3,
        takes=["argv", "env", "cwd", "log"],  # The start request fields that it supports.
    )
    for overrides in ({"notify": "/run/n"}, {"notify_fd": 3}):
        with pytest.raises(ServiceError, match="which this holder does not support") as caught:
            await client.start("web", replace(REQUEST, **overrides))  # type: ignore[arg-type]
        assert caught.value.next == "stead sup upgrade"


async def test_rejected_request_raises_service_error_with_the_reason(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    with pytest.raises(ServiceError, match="web: exec: No such file") as caught:
        await call_with_reply(
            holder, client.start("web", REQUEST), ok=False, error="exec: No such file"
        )
    assert caught.value.thing == "web"


@pytest.mark.parametrize(
    "reply",
    [{}, {"held": None}, {"held": {"service": "web"}}, {"held": to_dict(HELD) | {"pid": "7"}}],
)
async def test_invalid_start_response_closes_the_connection(
    holder: ScriptedHolder, client: HolderClient, reply: dict[str, Any]
) -> None:
    """The process may have started anyway, which only a new connection can determine."""
    with pytest.raises(UnavailableError, match="invalid response"):
        await call_with_reply(holder, client.start("web", REQUEST), ok=True, **reply)
    async with asyncio.timeout(60):
        assert [type(event) async for event in client.events()] == [Lost]


async def test_incompatible_protocol_raises_unavailable_error(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    with pytest.raises(UnavailableError, match="invalid response"):
        await call_with_reply(holder, client.list(), ok=True, held=None)
    with pytest.raises(UnavailableError, match="uses protocol version 2"):
        await call_with_reply(holder, client.hello(), ok=True, version=2, boot_id="b", pid=3)


async def test_events_arrive_in_order_and_end_with_lost(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    """Unknown event types from a newer holder are skipped."""
    task = asyncio.ensure_future(client.list())
    await holder.next_request()
    holder.send(EXITED, {"event": "dance"}, {"event": "stop", "reason": "SIGTERM"})
    holder.hang_up()
    async with asyncio.timeout(60):
        events = [event async for event in client.events()]
        assert events == [
            Exited(service="web", start_id="ab", code=1, signal=None, is_status_unknown=False),
            StopRequested(reason="SIGTERM"),
            Lost(reason="the holder closed the connection"),
        ]
        with pytest.raises(UnavailableError, match="closed the connection"):
            await task
        assert [event async for event in client.events()] == events[-1:], (
            "a later subscriber must also receive Lost"
        )
    with pytest.raises(UnavailableError, match="closed the connection"):
        await client.list()


@pytest.mark.parametrize(
    "garbage",
    [
        b"hello\n",
        b"[]\n",
        b'{"event": "exited"}\n',
        b"{}\n",
        b'{"event":"exited","service":1,"start_id":"","code":"x","signal":1,"unknown":1}\n',
    ],
)
async def test_malformed_message_closes_the_connection(
    holder: ScriptedHolder, client: HolderClient, garbage: bytes
) -> None:
    """The stream cannot be trusted after a parse error."""
    task = asyncio.ensure_future(client.list())
    await holder.next_request()
    holder.send_bytes(garbage)
    async with asyncio.timeout(60):
        (event,) = [event async for event in client.events()]
        assert isinstance(event, Lost)
        assert "cannot process a message from the holder" in event.reason
        with pytest.raises(UnavailableError):
            await task


async def test_oversized_message_closes_the_connection(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    asyncio.ensure_future(client.list()).add_done_callback(lambda task: task.exception())
    await holder.next_request()
    holder.send_bytes(b"x" * 300_000)
    async with asyncio.timeout(60):
        (event,) = [event async for event in client.events()]
    assert event == Lost(reason="the holder sent a message that exceeds the size limit")


async def test_event_queue_overflow_closes_the_connection(
    holder: ScriptedHolder, client: HolderClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next connection recovers the missed state with `list`."""
    monkeypatch.setattr(connection, "HOLDER_EVENTS_MAX", 3)
    task = asyncio.ensure_future(client.list())
    await holder.next_request()
    holder.send(*[EXITED] * 4)
    with pytest.raises(UnavailableError):
        await task
    async with asyncio.timeout(60):
        events = [event async for event in client.events()]
    assert [type(event) for event in events] == [Exited, Exited, Exited, Lost]


class Clock:
    """An offset to the event loop's clock that tests advance manually."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        loop = asyncio.get_running_loop()
        real, self.ahead_s = loop.time, 0.0
        monkeypatch.setattr(loop, "time", lambda: real() + self.ahead_s)

    async def advance(self, seconds: float) -> None:
        """Advance the clock and run the callbacks that become due."""
        self.ahead_s += seconds
        for _ in range(10):
            await asyncio.sleep(0)


CLIENT_CALLS: list[Callable[[HolderClient], Awaitable[Any]]] = [
    lambda client: client.start("web", REQUEST),
    lambda client: client.signal("web", "ab", 15),
    lambda client: client.forget("web", "ab"),
    lambda client: client.list(),
]


@pytest.mark.parametrize("call", CLIENT_CALLS)
async def test_response_timeout_closes_the_connection(
    holder: ScriptedHolder,
    client: HolderClient,
    monkeypatch: pytest.MonkeyPatch,
    call: Callable[[HolderClient], Awaitable[Any]],
) -> None:
    """The holder may still execute the request, so the supervisor's view could become stale."""
    clock = Clock(monkeypatch)
    task = asyncio.ensure_future(call(client))
    kind = (await holder.next_request())["request"]
    await clock.advance(connection.HOLDER_REPLY_S + 1)
    async with asyncio.timeout(60):
        with pytest.raises(UnavailableError, match=f"no response to `{kind}`"):
            await task
        assert [type(event) async for event in client.events()] == [Lost]
    with pytest.raises(UnavailableError):
        await client.list()


async def test_slow_holder_does_not_time_out_while_it_keeps_responding(
    holder: ScriptedHolder, client: HolderClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two hundred sequential starts can take minutes on a slow disk."""
    clock = Clock(monkeypatch)
    tasks = [asyncio.ensure_future(client.start("web", REQUEST)) for _ in range(5)]
    for task in tasks:
        request = await holder.next_request()
        await clock.advance(connection.HOLDER_REPLY_S * 0.9)
        holder.send({"id": request["id"], "ok": True, "held": to_dict(HELD)})
        assert await task == HELD


async def test_oversized_request_fails_without_closing_the_connection(
    holder: ScriptedHolder, client: HolderClient
) -> None:
    with pytest.raises(ServiceError, match="too long") as caught:
        await client.start("web", replace(REQUEST, argv=["/bin/web", "\n" * 200_000]))
    assert (caught.value.thing, caught.value.next) == ("web", "pass long values in a file")
    assert await call_with_reply(holder, client.list(), ok=True, held=[to_dict(HELD)]) == [HELD]


async def test_missing_holder_error_suggests_starting_the_supervisor(tmp_path: Path) -> None:
    """The error is the same if the path exceeds the socket address limit."""
    for path in (tmp_path / "holder.sock", tmp_path / ("d" * 150) / "holder.sock"):
        with pytest.raises(UnavailableError) as caught:
            await HolderClient.connect(path)
        assert caught.value.next == "start the supervisor: stead sup run"


async def test_close_is_idempotent_and_emits_lost(holder: ScriptedHolder, tmp_path: Path) -> None:
    client = await HolderClient.connect(tmp_path / "holder.sock")
    await client.close()
    await client.close()
    async with asyncio.timeout(60):
        assert [event async for event in client.events()] == [
            Lost(reason="the client closed the connection")
        ]


async def test_known_events_are_decoded_and_unknown_events_ignored() -> None:
    assert to_event({"event": "stop", "reason": "SIGINT"}) == StopRequested(reason="SIGINT")
    assert to_event({"event": "?"}) is None
    fields = {"service": "web", "start_id": "ab"}
    assert to_event({"event": "ready", **fields}) == SaidReady(service="web", start_id="ab")
    assert to_event({"event": "status", **fields, "text": "loading"}) == SaidStatus(
        service="web", start_id="ab", text="loading"
    )
