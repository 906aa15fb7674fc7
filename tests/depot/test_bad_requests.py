"""Malformed, cut off and slow requests to `stead depot serve`, all at once: each is refused, and
ordinary ones are answered meanwhile.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest

from depot import routes
from steadlib import limits
from tests.support.depot.artifacts import KEY, artifact
from tests.support.depot.bad_requests import (
    CLOSED,
    CUT_OFF,
    ORIGINS,
    SLOW,
    UPLOAD,
    WEB,
    WHOLE,
    get,
    send,
)
from tests.support.depot.process import Served, served, token
from tests.support.depot.running_depot import parts
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
ANSWER_S = 60.0  # for a loaded machine


async def status_of(port: int, data: bytes, *, cut_off: bool = False) -> int:
    """Of the answer to these bytes."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(ANSWER_S):
            writer.write(data)
            if cut_off:
                writer.write_eof()
            line = await reader.readline()
        return int(line.split()[1]) if line else CLOSED
    except ConnectionError:
        return CLOSED
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def published(depot: Served, secret: str, workspace: Path) -> None:
    """The package acme/web."""
    made = artifact(workspace)
    query = {"checksum": made.checksum, "target": str(made.target)}
    async with aiohttp.ClientSession(
        f"{depot.url}/v1/", headers={"Authorization": f"Bearer {secret}"}, raise_for_status=True
    ) as http:
        await http.post("depot/origins", json={"name": "acme"})
        await http.post(f"depot/origins/acme/keys/{KEY.key.revision}", data=KEY.public.text())
        await http.post(routes.UPLOAD.path(**parts(made.ident))[1:], params=query, data=made.data)


async def test_bad_requests_are_refused_while_others_are_answered(tmp_path: Path) -> None:
    """None is a failure of the server, and none leaves a file."""
    data = tmp_path / "depot"
    with served(data) as depot:
        port, secret = int(depot.url.rsplit(":", 1)[1]), await asyncio.to_thread(token, data)
        await published(depot, secret, tmp_path / "w")
        expected = {name: status for name, (_, status) in (WHOLE | CUT_OFF).items()}
        assert len(expected) == len(WHOLE) + len(CUT_OFF) > 60
        asked = {
            name: asyncio.ensure_future(
                status_of(port, bad.replace(b"TOKEN", secret.encode()), cut_off=name in CUT_OFF)
            )
            for name, (bad, _) in (WHOLE | CUT_OFF).items()
        }
        ordinary = []
        while not all(each.done() for each in asked.values()):
            ordinary.append(await status_of(port, get(WEB)))
            await asyncio.sleep(0.01)
        assert {name: await each for name, each in asked.items()} == expected
        assert set(ordinary) == {200}
        await until_async(
            "the temporary files are removed", lambda: not list((data / "tmp").iterdir())
        )
        assert '"request.bug"' not in depot.log.read_text()


async def until_closed(port: int, data: bytes, pause_s: float | None) -> int:
    """The status of the answer, after the server has closed the connection; a byte more follows
    after each pause.
    """
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    status: list[bytes] = []

    async def read() -> None:
        # by itself: a reset for the bytes after it would hide it
        status.append(await reader.readline())
        await reader.read()

    writer.write(data)
    answer = asyncio.ensure_future(read())
    try:
        async with asyncio.timeout(ANSWER_S):
            while not (await asyncio.wait([answer], timeout=pause_s))[0]:
                writer.write(b"1")
        with suppress(ConnectionError):
            await answer
        return int(status[0].split()[1]) if status and status[0] else CLOSED
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def never_read(port: int) -> None:
    """Ask again and again without reading, until the server has closed the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
    with suppress(ConnectionError):
        async with asyncio.timeout(ANSWER_S):
            while True:
                writer.write(get(b"/v1/openapi.json", b"X: not a simple request"))
                await writer.drain()
    assert not reader.at_eof()
    writer.close()
    with suppress(ConnectionError):
        await writer.wait_closed()


async def test_slow_clients_are_disconnected_while_others_are_answered(tmp_path: Path) -> None:
    """Those that send slowly, and one that does not read."""
    data = tmp_path / "depot"
    times = {
        "HEADER_S": 2.0,
        "UPLOAD_GRACE_S": 1.0,
        "UPLOAD_READ_TIMEOUT_S": 1.0,
        "REFUSED_BODY_S": 1.0,
        "DOWNLOAD_GRACE_S": 1.0,
    }
    with served(data, changed=times | {"SERVER_DOWNLOAD_RATE_MIN": 1e9}) as depot:
        port, secret = int(depot.url.rsplit(":", 1)[1]), await asyncio.to_thread(token, data)
        await published(depot, secret, tmp_path / "w")
        asked = {
            name: asyncio.ensure_future(
                until_closed(
                    port,
                    slow.replace(b"TOKEN", secret.encode()),
                    None if name.endswith("silence") else 0.1,
                )
            )
            for name, (slow, _) in SLOW.items()
        }
        unread = asyncio.ensure_future(never_read(port))
        async with aiohttp.ClientSession() as http:
            while not all(each.done() for each in (unread, *asked.values())):
                async with http.get(f"{depot.url}/v1/status") as answer:
                    assert answer.status == 200
                await asyncio.sleep(0.05)
        await unread
        assert {name: await each for name, each in asked.items()} == {
            name: status for name, (_, status) in SLOW.items()
        }
        assert not list((data / "tmp").iterdir())


async def test_what_is_too_large_is_refused_before_it_is_sent(tmp_path: Path) -> None:
    """Or as soon as it is, if nothing says how long it is. The memory for what is not too large is
    bounded.
    """
    data = tmp_path / "depot"
    with served(data, "--max-upload", "1000000") as depot:
        port, secret = int(depot.url.rsplit(":", 1)[1]), await asyncio.to_thread(token, data)
        await published(depot, secret, tmp_path / "w")

        async def answer(method: bytes, path: bytes, length: int, body: bytes = b"") -> int:
            header = b"Content-Length: %d" % length if length else b"Transfer-Encoding: chunked"
            return await status_of(
                port, send(method, path, body, header).replace(b"TOKEN", secret.encode())
            )

        state = b"/v1/depot/channels/acme/stable/state"
        assert await answer(b"POST", UPLOAD, 1_000_001) == 413
        assert await answer(b"POST", UPLOAD, 0, b"%x\r\n" % 2_000_000 + bytes(2_000_000)) == 413
        assert await answer(b"POST", ORIGINS, limits.REQUEST_TEXT_MAX + 1) == 413
        assert await answer(b"POST", WEB + b"/evidence", limits.ATTESTATIONS_MAX + 1) == 413
        assert await answer(b"PUT", state, limits.CHANNEL_STATE_MAX + 1) == 413
        nothing = bytes(limits.ATTESTATIONS_MAX)
        async with asyncio.TaskGroup() as group:
            asked = [
                group.create_task(answer(b"POST", WEB + b"/evidence", len(nothing), nothing))
                for _ in range(10)
            ]
        assert {each.result() for each in asked} == {422}
        assert not list((data / "tmp").iterdir())
        assert depot.peak_kib() < 300 * 1024
