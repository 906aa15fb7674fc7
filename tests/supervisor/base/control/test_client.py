"""Tests for the supervisor's control socket: requests, error reporting and misbehaving clients."""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import ConflictError, FormatError, SteadError, UnavailableError
from steadlib.limits import CONTROL_FRAME_MAX
from supervisor.base.control import server
from supervisor.base.control.client import encode_frame, error_from_wire, send_raw
from supervisor.base.control.server import ControlServer
from supervisor.holder.main import acquire_lock
from tests.support.errors import raises_error
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio


class StrangeError(ConflictError):
    """An error of a module that the client does not load."""


async def handle_request(request: Mapping[str, Any], report_progress: Callable[[str], None]) -> Any:
    match request.get("command"):
        case "echo":
            report_progress("first")
            return {"said": request["text"]}
        case "much":
            return "x" * request["size"]
        case "unspeakable":
            return float("nan")
        case "flood":
            for _ in range(1000):
                report_progress("x" * 10_000)
            return None
        case "refuse":
            raise StrangeError("thing", "cause", next="help", current=3)
        case _:
            raise ZeroDivisionError("a bug")


@asynccontextmanager
async def run_server(path: Path) -> AsyncIterator[Path]:
    server = ControlServer(path, handle_request)
    await server.start()
    try:
        yield path
    finally:
        await server.close(timeout_s=5)


def socket_path(tmp_path: Path, depth: int = 0) -> Path:
    return tmp_path.joinpath(*["deep" * 10] * depth, "root", "sup", "default", "control.sock")


@pytest.mark.parametrize("depth", [0, 4], ids=["short", "longer than a socket's address"])
async def test_request_returns_progress_and_result(tmp_path: Path, depth: int) -> None:
    messages: list[str] = []
    async with run_server(socket_path(tmp_path, depth)) as path:
        assert path.stat().st_mode & 0o777 == 0o600
        result = await asyncio.to_thread(
            send_raw, path, {"command": "echo", "text": "x"}, messages.append
        )
    assert (result, messages) == ({"said": "x"}, ["first"])


async def test_large_response_is_not_truncated(tmp_path: Path) -> None:
    """The status of 256 services exceeds the socket buffer, so the server must buffer the rest."""
    async with run_server(socket_path(tmp_path)) as path:
        for size in (*range(200_000, 300_000, 10_000), 1_000_000):
            assert (
                len(
                    await asyncio.to_thread(
                        send_raw, path, {"command": "much", "size": size}, print
                    )
                )
                == size
            )


async def test_unknown_error_class_becomes_its_nearest_known_base_class(tmp_path: Path) -> None:
    """The error keeps its suggested next step (`next`) and its extra data."""
    async with run_server(socket_path(tmp_path)) as path:
        with pytest.raises(ConflictError, match="thing: cause") as caught:
            await asyncio.to_thread(send_raw, path, {"command": "refuse"}, print)
    assert (type(caught.value), caught.value.next, caught.value.data) == (
        ConflictError,
        "help",
        {"current": 3},
    )


async def test_handler_crash_is_reported_and_server_keeps_running(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with run_server(socket_path(tmp_path)) as path:
        with pytest.raises(SteadError, match="bug: ZeroDivisionError"):
            await asyncio.to_thread(send_raw, path, {"command": "break"}, print)
        assert "ZeroDivisionError" in capsys.readouterr().err
        await asyncio.to_thread(send_raw, path, {"command": "echo", "text": ""}, print)


async def test_unencodable_result_is_reported_to_the_client(tmp_path: Path) -> None:
    async with run_server(socket_path(tmp_path)) as path:
        with pytest.raises(FormatError, match="contains a NaN value"):
            await asyncio.to_thread(send_raw, path, {"command": "unspeakable"}, print)


async def test_client_that_does_not_read_is_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "IDLE_TIMEOUT_S", 0.1)
    async with run_server(socket_path(tmp_path)) as path:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client:
            client.connect(str(path))
            client.sendall(encode_frame({"command": "flood"}))
            # The server runs one task per connection, in addition to this test's own task.
            await until_async("the request is being served", lambda: len(asyncio.all_tasks()) > 1)
            await until_async("the handler has finished", lambda: len(asyncio.all_tasks()) == 1)


MALFORMED_FRAMES = {
    "a huge length": struct.pack(">I", 0xFFFFFFFF),
    "just over the cap": struct.pack(">I", CONTROL_FRAME_MAX + 1) + b"x",
    "no msgpack": struct.pack(">I", 3) + b"\xc1\xc1\xc1",
    "a list": struct.pack(">I", 1) + b"\x90",
    "an array that claims a billion": struct.pack(">I", 5) + b"\xdd\x3b\x9a\xca\x00",
    "half a frame": struct.pack(">I", 100) + b"\x81",
    "nothing": b"",
}


@pytest.mark.parametrize("name", MALFORMED_FRAMES)
async def test_malformed_frame_closes_only_its_own_connection(tmp_path: Path, name: str) -> None:
    async with run_server(socket_path(tmp_path)) as path:
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(MALFORMED_FRAMES[name])
        writer.write_eof()
        async with asyncio.timeout(60):
            assert await reader.read() == b""
        writer.close()
        await writer.wait_closed()
        await asyncio.to_thread(send_raw, path, {"command": "echo", "text": ""}, print)


async def test_untrusted_peer_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_server(socket_path(tmp_path)) as path:
        monkeypatch.setattr(server, "is_trusted_peer", lambda _: False)
        with pytest.raises(UnavailableError):
            await asyncio.to_thread(send_raw, path, {"command": "echo", "text": ""}, print)


async def test_without_a_supervisor_the_error_says_how_to_start_one(tmp_path: Path) -> None:
    path = socket_path(tmp_path)
    with raises_error("supervisor_not_running") as caught:
        send_raw(path, {"command": "echo"}, print)
    assert caught.value.next == f"start it: stead sup run --root {tmp_path / 'root'}"
    async with run_server(path):
        pass
    with raises_error("supervisor_not_running"):
        send_raw(path, {"command": "echo"}, print)


async def test_error_suggests_waiting_while_the_holder_restarts_the_supervisor(
    tmp_path: Path,
) -> None:
    """The holder, the supervisor's parent process, holds the lock during the restart.

    Suggesting `stead sup run` would be wrong, because that command fails while the lock is held.
    """
    path = socket_path(tmp_path)
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = acquire_lock(str(path.parent))
    with raises_error("supervisor_restarting") as caught:
        send_raw(path, {"command": "echo"}, print)
    assert "in a few seconds" in caught.value.next
    os.close(lock)
    with raises_error("supervisor_not_running"):
        send_raw(path, {"command": "echo"}, print)


async def test_malformed_error_payload_decodes_to_stead_error() -> None:
    assert isinstance(error_from_wire(7), SteadError)
