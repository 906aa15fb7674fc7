"""`stead depot serve` as a process: killed in the middle of publishing, on a full disk, with large
files.
"""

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
from tests.support.depot.process import START_S, served, stead, token
from tests.support.depot.running_depot import parts
from tests.support.disks import fill, small_disk
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.asyncio]


async def test_a_server_is_ready_when_it_says_so_and_ends_at_term(tmp_path: Path) -> None:
    """The readiness line on stderr, exit code 0, no log and no socket left behind; the next one
    starts on the same data.
    """
    data = tmp_path / "depot"
    for _ in range(2):
        with served(data) as server:
            async with session(await asyncio.to_thread(token, data)) as http:
                assert await Client(http, server.url).status(routes.PROFILE) == 200
            assert f"listening on {server.url}\n" in server.log.read_text()
            assert await asyncio.to_thread(server.stop) == 0
        assert sorted(path.name for path in data.iterdir()) == [
            "LOCK",
            "blobs",
            "depot.sqlite",
            "tmp",
        ]
    assert "stead depot token create" in (tmp_path / "depot.log").read_text()


@pytest.mark.skipif(not socket.has_ipv6, reason="this host has no IPv6")
async def test_all_addresses_are_ipv4_and_ipv6_and_the_printed_url_opens(tmp_path: Path) -> None:
    """`--listen '[::]'` is for everybody, and nobody can open `http://[::]`. An IPv4 client is
    logged as such.
    """
    with served(tmp_path / "depot", "--listen", "[::]") as server:
        port = server.url.rsplit(":", 1)[1]
        async with aiohttp.ClientSession() as http:
            for url in (server.url, f"http://127.0.0.1:{port}", f"http://[::1]:{port}"):
                assert await Client(http, url).status(routes.STATUS) == 200
            async with http.post(f"http://127.0.0.1:{port}/v1/depot/origins") as answer:
                assert answer.status == 401
        log = server.log.read_text()
    assert f"listening on {server.url}\n" in log
    assert "all addresses of this host" in log
    assert '"remote": "127.0.0.1"' in log


async def test_a_server_collects_old_orphans_from_its_start(tmp_path: Path) -> None:
    """What a killed publish left behind a day ago goes, what is younger may yet get its package."""
    data = tmp_path / "depot"
    old, young = (data / "blobs" / (digit * 2) / (digit * 64) for digit in "ab")
    for path in (old, young):
        path.parent.mkdir(parents=True)
        path.write_bytes(b"orphan")
    os.utime(old, (0, 0))
    with served(data) as server:
        await until_async(
            "the files are removed", lambda: '"files.removed"' in server.log.read_text()
        )
    assert not old.exists()
    assert young.exists()


async def test_a_server_waits_for_a_command_that_has_its_data_for_a_moment(tmp_path: Path) -> None:
    """`stead depot token create` right behind `stead depot serve &` may come first."""
    data = tmp_path / "depot"
    store = await asyncio.to_thread(open_store, data)
    server = await asyncio.create_subprocess_exec(
        *stead("depot", "serve", "--data", str(data), "--port", "0"), stderr=asyncio.subprocess.PIPE
    )
    assert server.stderr is not None
    try:
        async with asyncio.timeout(START_S):
            while b"start.waits" not in (line := await server.stderr.readline()):
                assert line, "it has ended"
            await store.close()
            while b"listening on" not in (line := await server.stderr.readline()):
                assert line, "it has ended"
    finally:
        server.terminate()
        await server.communicate()


async def test_a_second_server_on_the_same_data_is_refused(tmp_path: Path) -> None:
    """Exit code 6, and the first one goes on."""
    data = tmp_path / "depot"
    with served(data) as server:
        command = stead("depot", "serve", "--data", str(data), "--port", "0")
        done = await asyncio.to_thread(
            subprocess.run, command, capture_output=True, timeout=START_S, check=False
        )
        assert done.returncode == 6
        assert b"in use by another process" in done.stderr
        assert server.process.poll() is None


@pytest.mark.parametrize("freed", [True, False])
async def test_a_start_on_a_full_disk_waits_for_room(tmp_path: Path, *, freed: bool) -> None:
    """After a reboot nobody is there to start it again. It says what it waits for, and can be
    stopped meanwhile.
    """
    log = tmp_path / "depot.log"
    with small_disk(tmp_path / "disk", "1m") as disk:
        await (await asyncio.to_thread(open_store, disk / "depot")).close()
        fill(disk / "hog")
        with log.open("w") as stderr:
            command = stead("depot", "serve", "--data", str(disk / "depot"), "--port", "0")
            process = await asyncio.to_thread(subprocess.Popen, command, stderr=stderr)
        try:
            await until_async("the second server waits", lambda: '"start.waits"' in log.read_text())
            assert "no space left on the device" in log.read_text()
            if freed:
                (disk / "hog").unlink()
                await until_async(
                    "the second server listens", lambda: "listening on http://" in log.read_text()
                )
            process.terminate()
            assert await asyncio.to_thread(process.wait, 60) == 0
        finally:
            process.kill()
            process.wait()


async def test_a_file_size_limit_is_507_too(tmp_path: Path) -> None:
    """The unprivileged way to run out of room: RLIMIT_FSIZE, which is EFBIG."""
    data = tmp_path / "depot"
    small = artifact(tmp_path / "w", ident("small"), content=random.Random(1).randbytes(100_000))
    large = artifact(tmp_path / "w", ident("large"), content=random.Random(2).randbytes(900_000))
    with served(data, largest_file=800_000) as server:
        async with session(await asyncio.to_thread(token, data)) as http:
            client = Client(http, server.url)
            await client.acme()
            assert await client.upload(small) == 201
            assert await client.upload(large) == 507
            assert not list((data / "tmp").iterdir())
            assert (await client.download(small.ident))[:2] == (200, small.checksum)
        assert await asyncio.to_thread(server.stop) == 0


async def test_a_catalog_at_a_limit_changes_again_when_the_limit_is_raised(tmp_path: Path) -> None:
    """As with a used-up quota SQLite says "disk I/O error"; nothing is lost, and nobody has to
    restart the depot.
    """
    data = tmp_path / "depot"
    with served(data, largest_file=600_000) as server:
        async with session(await asyncio.to_thread(token, data)) as http:
            client = Client(http, server.url)
            await client.acme()
            answers = {
                await client.status(routes.CHANNEL_CREATE, origin="acme", channel=f"c{number}")
                for number in range(60)
            }
            assert answers == {201, 507}
            assert "file size limit is exceeded" in server.log.read_text()
            _, most = resource.getrlimit(resource.RLIMIT_FSIZE)
            resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (most, most))
            assert await client.status(routes.CHANNEL_CREATE, origin="acme", channel="last") == 201
        assert await asyncio.to_thread(server.stop) == 0


async def test_large_files_go_through_in_constant_memory(tmp_path: Path) -> None:
    """120 MB up, and down twice (hashed, then by sendfile), below 120 MB resident: not even one
    copy fits.
    """
    data, made = tmp_path / "depot", artifact(tmp_path / "w", ident("large"))
    payload, file = tmp_path / "payload", tmp_path / "large.hart"
    # a small archive with its metafiles first, and ballast behind it that only hashing reads
    with payload.open("wb") as out:
        out.write(made.data.split(b"\n\n", 1)[1])
        chunk = random.Random(3).randbytes(MIB)
        for _ in range(120):
            out.write(chunk)
    sign_payload(payload, file, KEY)
    payload.unlink()
    name, size = checksum(file), file.stat().st_size

    async def pieces() -> AsyncIterator[bytes]:
        with file.open("rb") as source:
            while block := source.read(MIB):
                yield block

    with served(data) as server:
        async with session(await asyncio.to_thread(token, data)) as http:
            client = Client(http, server.url)
            await client.acme()
            query = {"checksum": name, "target": str(made.target)}
            assert (
                await client.status(routes.UPLOAD, query=query, data=pieces(), **parts(made.ident))
                == 201
            )
            for _ in range(2):
                assert await client.download(made.ident) == (200, name, size)
        peak = server.peak_kib()
        assert peak < 120_000, f"{peak} KiB resident"


async def test_a_stop_waits_for_an_upload_under_way(tmp_path: Path) -> None:
    """TERM refuses new connections, finishes what was begun, and ends with 0."""
    data = tmp_path / "depot"
    made = artifact(tmp_path / "w", content=random.Random(1).randbytes(300_000))
    with served(data) as server:
        async with session(await asyncio.to_thread(token, data)) as http:
            client = Client(http, server.url)
            await client.acme()

            async def pieces() -> AsyncIterator[bytes]:
                yield made.data[:1000]
                await until_async(
                    "the upload has started", lambda: bool(list((data / "tmp").iterdir()))
                )
                server.process.send_signal(signal.SIGTERM)
                await until_async(
                    "the server is stopping", lambda: "stopping" in server.log.read_text()
                )
                yield made.data[1000:]

            assert await client.upload(made, data=pieces()) == 201
        assert await asyncio.to_thread(server.process.wait, 60) == 0
    store = await asyncio.to_thread(open_store, data)
    assert (await check_store(store)).packages == 1
    await store.close()
