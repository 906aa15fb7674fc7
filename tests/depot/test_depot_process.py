"""Tests for the `stead depot serve` process: startup, shutdown, full disks and large files."""

from __future__ import annotations

import asyncio
import os
import random
import resource
import signal
import socket
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from depot import routes
from depot.server.store import open_store
from depot.server.verify import check_store
from hart.artifact import checksum, sign_payload
from steadlib.limits import MIB
from tests.support.depot.artifacts import KEY, artifact, ident
from tests.support.depot.client import Client, session
from tests.support.depot.process import START_S, create_depot_token, run_depot_process, stead
from tests.support.depot.running_depot import ident_params
from tests.support.disks import fill_disk, small_disk
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.asyncio]


async def test_server_reports_readiness_and_exits_cleanly_on_sigterm(tmp_path: Path) -> None:
    """No write-ahead log or socket is left behind, and the server can start again."""
    data = tmp_path / "depot"
    for _ in range(2):
        with run_depot_process(data) as server:
            async with session(await asyncio.to_thread(create_depot_token, data)) as http:
                assert await Client(http, server.url).status(routes.PROFILE) == 200
            assert f"listening on {server.url}\n" in server.log.read_text()
            assert await asyncio.to_thread(server.stop) == 0
        assert sorted(path.name for path in data.iterdir()) == [
            "LOCK",
            "blobs",
            "depot.sqlite",
            "tmp",
        ]
    # A new depot tells the operator how to create a token.
    assert "stead depot token create" in (tmp_path / "depot.log").read_text()


@pytest.mark.skipif(not socket.has_ipv6, reason="this host has no IPv6")
async def test_ipv6_wildcard_serves_both_ip_versions_and_prints_a_usable_url(
    tmp_path: Path,
) -> None:
    """`http://[::]` cannot be opened. IPv4 clients are logged with their IPv4 address."""
    with run_depot_process(tmp_path / "depot", "--listen", "[::]") as server:
        port = server.url.rsplit(":", 1)[1]
        async with aiohttp.ClientSession() as http:
            for url in (server.url, f"http://127.0.0.1:{port}", f"http://[::1]:{port}"):
                assert await Client(http, url).status(routes.STATUS) == 200
            async with http.post(f"http://127.0.0.1:{port}/v1/depot/origins") as response:
                assert response.status == 401
        log = server.log.read_text()
    assert f"listening on {server.url}\n" in log
    assert "all addresses of this host" in log
    assert '"remote": "127.0.0.1"' in log


async def test_old_orphaned_blobs_are_removed_at_startup(tmp_path: Path) -> None:
    """A recent blob is kept because it may belong to an upload that is still in progress."""
    data = tmp_path / "depot"
    old, recent = (data / "blobs" / (digit * 2) / (digit * 64) for digit in "ab")
    for path in (old, recent):
        path.parent.mkdir(parents=True)
        path.write_bytes(b"orphan")
    os.utime(old, (0, 0))
    with run_depot_process(data) as server:
        await until_async(
            "the files are removed", lambda: '"files.removed"' in server.log.read_text()
        )
    assert not old.exists()
    assert recent.exists()


async def test_server_waits_for_a_briefly_locked_data_directory(tmp_path: Path) -> None:
    """`stead depot token create`, run right after `stead depot serve &`, may get the lock first."""
    data = tmp_path / "depot"
    store = await asyncio.to_thread(open_store, data)
    server = await asyncio.create_subprocess_exec(
        *stead("depot", "serve", "--data", str(data), "--port", "0"), stderr=asyncio.subprocess.PIPE
    )
    assert server.stderr is not None
    try:
        async with asyncio.timeout(START_S):
            while b"start.waits" not in (line := await server.stderr.readline()):
                assert line, "the server exited"
            await store.close()
            while b"listening on" not in (line := await server.stderr.readline()):
                assert line, "the server exited"
    finally:
        server.terminate()
        await server.communicate()


async def test_a_second_server_on_the_same_data_is_refused(tmp_path: Path) -> None:
    data = tmp_path / "depot"
    with run_depot_process(data) as server:
        command = stead("depot", "serve", "--data", str(data), "--port", "0")
        result = await asyncio.to_thread(
            subprocess.run, command, capture_output=True, timeout=START_S, check=False
        )
        # Exit code 6 means "conflict".
        assert result.returncode == 6
        assert b"in use by another process" in result.stderr
        assert server.process.poll() is None


@pytest.mark.parametrize("freed", [True, False])
async def test_startup_on_a_full_disk_waits_for_free_space(tmp_path: Path, *, freed: bool) -> None:
    """After a reboot, no operator may be present to start the server again.

    The waiting server logs the reason and can be stopped.
    """
    log = tmp_path / "depot.log"
    with small_disk(tmp_path / "disk", "1m") as disk:
        await (await asyncio.to_thread(open_store, disk / "depot")).close()
        fill_disk(disk / "hog")
        with log.open("w") as stderr:
            command = stead("depot", "serve", "--data", str(disk / "depot"), "--port", "0")
            process = await asyncio.to_thread(subprocess.Popen, command, stderr=stderr)
        try:
            await until_async("the server waits", lambda: '"start.waits"' in log.read_text())
            assert "no space left on the device" in log.read_text()
            if freed:
                (disk / "hog").unlink()
                await until_async(
                    "the server listens", lambda: "listening on http://" in log.read_text()
                )
            process.terminate()
            assert await asyncio.to_thread(process.wait, 60) == 0
        finally:
            process.kill()
            process.wait()


async def test_upload_over_the_file_size_limit_returns_507(tmp_path: Path) -> None:
    """RLIMIT_FSIZE simulates a full disk without requiring root."""
    data = tmp_path / "depot"
    small = artifact(tmp_path / "w", ident("small"), content=random.Random(1).randbytes(100_000))
    large = artifact(tmp_path / "w", ident("large"), content=random.Random(2).randbytes(900_000))
    with run_depot_process(data, largest_file=800_000) as server:
        async with session(await asyncio.to_thread(create_depot_token, data)) as http:
            client = Client(http, server.url)
            await client.create_acme_origin()
            assert await client.upload(small) == 201
            assert await client.upload(large) == 507
            assert not list((data / "tmp").iterdir())
            assert (await client.download(small.ident))[:2] == (200, small.checksum)
        assert await asyncio.to_thread(server.stop) == 0


async def test_catalog_recovers_without_a_restart_when_the_file_size_limit_is_raised(
    tmp_path: Path,
) -> None:
    """SQLite reports "disk I/O error" here, as it does for an exhausted quota."""
    data = tmp_path / "depot"
    with run_depot_process(data, largest_file=600_000) as server:
        async with session(await asyncio.to_thread(create_depot_token, data)) as http:
            client = Client(http, server.url)
            await client.create_acme_origin()
            # Channels are created (201) until the database reaches the limit (507).
            statuses = {
                await client.status(routes.CHANNEL_CREATE, origin="acme", channel=f"c{number}")
                for number in range(60)
            }
            assert statuses == {201, 507}
            assert "file size limit is exceeded" in server.log.read_text()
            _, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
            resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (hard_limit, hard_limit))
            assert await client.status(routes.CHANNEL_CREATE, origin="acme", channel="last") == 201
        assert await asyncio.to_thread(server.stop) == 0


async def test_large_files_are_streamed_in_constant_memory(tmp_path: Path) -> None:
    """The memory limit is smaller than the file.

    The first download is hashed, and the second uses sendfile.
    """
    data, package = tmp_path / "depot", artifact(tmp_path / "w", ident("large"))
    payload, file = tmp_path / "payload", tmp_path / "large.hart"
    # Pad a small archive. The server parses only the leading metadata and hashes the rest.
    with payload.open("wb") as out:
        out.write(package.data.split(b"\n\n", 1)[1])
        chunk = random.Random(3).randbytes(MIB)
        for _ in range(120):
            out.write(chunk)
    sign_payload(payload, file, KEY)
    payload.unlink()
    digest, size = checksum(file), file.stat().st_size

    async def stream_chunks() -> AsyncIterator[bytes]:
        with file.open("rb") as source:
            while block := source.read(MIB):
                yield block

    with run_depot_process(data) as server:
        async with session(await asyncio.to_thread(create_depot_token, data)) as http:
            client = Client(http, server.url)
            await client.create_acme_origin()
            query = {"checksum": digest, "target": str(package.target)}
            assert (
                await client.status(
                    routes.UPLOAD, query=query, data=stream_chunks(), **ident_params(package.ident)
                )
                == 201
            )
            for _ in range(2):
                assert await client.download(package.ident) == (200, digest, size)
        peak = server.peak_kib()
        assert peak < 120_000, f"{peak} KiB resident"


async def test_sigterm_waits_for_an_upload_in_progress(tmp_path: Path) -> None:
    data = tmp_path / "depot"
    package = artifact(tmp_path / "w", content=random.Random(1).randbytes(300_000))
    with run_depot_process(data) as server:
        async with session(await asyncio.to_thread(create_depot_token, data)) as http:
            client = Client(http, server.url)
            await client.create_acme_origin()

            async def stream_chunks() -> AsyncIterator[bytes]:
                yield package.data[:1000]
                await until_async(
                    "the upload has started", lambda: bool(list((data / "tmp").iterdir()))
                )
                server.process.send_signal(signal.SIGTERM)
                await until_async(
                    "the server is stopping", lambda: "stopping" in server.log.read_text()
                )
                yield package.data[1000:]

            assert await client.upload(package, data=stream_chunks()) == 201
        assert await asyncio.to_thread(server.process.wait, 60) == 0
    store = await asyncio.to_thread(open_store, data)
    assert (await check_store(store)).packages == 1
    await store.close()
