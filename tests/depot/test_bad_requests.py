"""Tests that the depot server rejects malformed, truncated, slow and oversized requests.

The bad requests are sent concurrently, and valid requests must succeed in the meantime.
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
    MALFORMED,
    ORIGINS,
    SLOW,
    TRUNCATED,
    UPLOAD,
    WEB,
    build_get,
    build_request,
)
from tests.support.depot.process import DepotProcess, create_depot_token, run_depot_process
from tests.support.depot.running_depot import ident_params
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
RESPONSE_TIMEOUT_S = 60.0  # This allows for a heavily loaded machine.


async def send_raw(port: int, data: bytes, *, cut_off: bool = False) -> int:
    """Send raw bytes and return the response status, or CLOSED if there is no response."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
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


async def publish_package(depot: DepotProcess, secret: str, workspace: Path) -> None:
    """Create the origin acme and upload acme/web."""
    package = artifact(workspace)
    query = {"checksum": package.checksum, "target": str(package.target)}
    async with aiohttp.ClientSession(
        f"{depot.url}/v1/", headers={"Authorization": f"Bearer {secret}"}, raise_for_status=True
    ) as http:
        await http.post("depot/origins", json={"name": "acme"})
        await http.post(f"depot/origins/acme/keys/{KEY.key.revision}", data=KEY.public.text())
        await http.post(
            routes.UPLOAD.path(**ident_params(package.ident))[1:], params=query, data=package.data
        )


async def test_bad_requests_are_rejected_while_valid_ones_succeed(tmp_path: Path) -> None:
    """No request may cause an internal error or leave a temporary file."""
    data = tmp_path / "depot"
    with run_depot_process(data) as depot:
        port, secret = (
            int(depot.url.rsplit(":", 1)[1]),
            await asyncio.to_thread(create_depot_token, data),
        )
        await publish_package(depot, secret, tmp_path / "w")
        expected = {name: status for name, (_, status) in (MALFORMED | TRUNCATED).items()}
        # The two tables share no case name, and together have more than 60 cases.
        assert len(expected) == len(MALFORMED) + len(TRUNCATED) > 60
        tasks = {
            name: asyncio.ensure_future(
                send_raw(port, bad.replace(b"TOKEN", secret.encode()), cut_off=name in TRUNCATED)
            )
            for name, (bad, _) in (MALFORMED | TRUNCATED).items()
        }
        valid_statuses = []
        while not all(task.done() for task in tasks.values()):
            valid_statuses.append(await send_raw(port, build_get(WEB)))
            await asyncio.sleep(0.01)
        assert {name: await task for name, task in tasks.items()} == expected
        assert set(valid_statuses) == {200}
        await until_async(
            "the temporary files are removed", lambda: not list((data / "tmp").iterdir())
        )
        # The server logs this event for an unhandled exception.
        assert '"request.bug"' not in depot.log.read_text()


async def send_slowly(port: int, data: bytes, pause_s: float | None) -> int:
    """Send `data`, then one byte every `pause_s` until disconnected, and return the status."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    status: list[bytes] = []

    async def read() -> None:
        # Read the status line separately, because a later connection reset would discard it.
        status.append(await reader.readline())
        await reader.read()

    writer.write(data)
    read_task = asyncio.ensure_future(read())
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            while not (await asyncio.wait([read_task], timeout=pause_s))[0]:
                writer.write(b"1")
        with suppress(ConnectionError):
            await read_task
        return int(status[0].split()[1]) if status and status[0] else CLOSED
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def never_read(port: int) -> None:
    """Send requests without reading the responses until the server disconnects."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
    with suppress(ConnectionError):
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            while True:
                writer.write(build_get(b"/v1/openapi.json", b"X: not a simple request"))
                await writer.drain()
    assert not reader.at_eof()
    writer.close()
    with suppress(ConnectionError):
        await writer.wait_closed()


async def test_slow_senders_and_readers_are_disconnected_while_others_are_served(
    tmp_path: Path,
) -> None:
    data = tmp_path / "depot"
    timeouts = {
        "HEADER_TIMEOUT_S": 2.0,
        "UPLOAD_GRACE_S": 1.0,
        "UPLOAD_READ_TIMEOUT_S": 1.0,
        "REFUSED_BODY_S": 1.0,
        "DOWNLOAD_GRACE_S": 1.0,
    }
    with run_depot_process(
        data, limit_overrides=timeouts | {"SERVER_DOWNLOAD_RATE_MIN": 1e9}
    ) as depot:
        port, secret = (
            int(depot.url.rsplit(":", 1)[1]),
            await asyncio.to_thread(create_depot_token, data),
        )
        await publish_package(depot, secret, tmp_path / "w")
        tasks = {
            name: asyncio.ensure_future(
                send_slowly(
                    port,
                    slow.replace(b"TOKEN", secret.encode()),
                    None if name.endswith("silence") else 0.1,
                )
            )
            for name, (slow, _) in SLOW.items()
        }
        stalled_reader = asyncio.ensure_future(never_read(port))
        async with aiohttp.ClientSession() as http:
            while not all(task.done() for task in (stalled_reader, *tasks.values())):
                async with http.get(f"{depot.url}/v1/status") as response:
                    assert response.status == 200
                await asyncio.sleep(0.05)
        await stalled_reader
        assert {name: await task for name, task in tasks.items()} == {
            name: status for name, (_, status) in SLOW.items()
        }
        assert not list((data / "tmp").iterdir())


async def test_oversized_body_is_rejected_early_and_memory_stays_bounded(tmp_path: Path) -> None:
    """The server checks Content-Length before reading, and stops a chunked body at the limit."""
    data = tmp_path / "depot"
    with run_depot_process(data, "--max-upload", "1000000") as depot:
        port, secret = (
            int(depot.url.rsplit(":", 1)[1]),
            await asyncio.to_thread(create_depot_token, data),
        )
        await publish_package(depot, secret, tmp_path / "w")

        async def send_body(method: bytes, path: bytes, length: int, body: bytes = b"") -> int:
            """Send a request that declares `length` bytes, or is chunked if `length` is 0."""
            header = b"Content-Length: %d" % length if length else b"Transfer-Encoding: chunked"
            return await send_raw(
                port, build_request(method, path, body, header).replace(b"TOKEN", secret.encode())
            )

        state = b"/v1/depot/channels/acme/stable/state"
        assert await send_body(b"POST", UPLOAD, 1_000_001) == 413
        assert await send_body(b"POST", UPLOAD, 0, b"%x\r\n" % 2_000_000 + bytes(2_000_000)) == 413
        assert await send_body(b"POST", ORIGINS, limits.REQUEST_TEXT_MAX + 1) == 413
        assert await send_body(b"POST", WEB + b"/evidence", limits.ATTESTATIONS_MAX + 1) == 413
        assert await send_body(b"PUT", state, limits.CHANNEL_STATE_MAX + 1) == 413
        # Ten bodies of the maximum size are read and rejected as invalid, using less than 300 MiB.
        zeros = bytes(limits.ATTESTATIONS_MAX)
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(send_body(b"POST", WEB + b"/evidence", len(zeros), zeros))
                for _ in range(10)
            ]
        assert {task.result() for task in tasks} == {422}
        assert not list((data / "tmp").iterdir())
        assert depot.peak_kib() < 300 * 1024
