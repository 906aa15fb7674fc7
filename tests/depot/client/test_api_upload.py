"""Tests for how the depot client uploads packages and public signing keys.

A depot is a package server. These tests use one behind a proxy, which injects the failures in
`simulator.faults` and logs each request as (method, path, headers). To promote a release is to add
it to a channel, which is a named set of releases.
"""

import asyncio
import random
from pathlib import Path
from unittest.mock import ANY

import pytest

from depot import routes
from depot.client.requests import ClientSettings, DepotRequest
from depot.client.transport import Transport
from hart.keys.cache import KeyName
from steadlib.errors import LimitError, UnavailableError, UsageError
from tests.support.depot.client_factory import (
    APP,
    IMPATIENT_SETTINGS,
    ClientFactory,
    build_artifact,
)
from tests.support.depot.install_host import simulator
from tests.support.depot.simulator import RELEASE, TARGET, Simulator, key_of
from tests.support.errors import raises_error

__all__ = ["simulator"]  # Fixtures.


# --- Packages


@pytest.mark.asyncio
async def test_an_upload_is_streamed_with_its_length_and_promoted(
    simulator: Simulator, tmp_path: Path
) -> None:
    """The client creates the missing channel and reports progress up to the full size."""
    path = build_artifact(tmp_path)
    simulator.add_key(key_of("acme"))
    progress_calls: list[tuple[int, int | None]] = []
    async with ClientFactory(simulator).client() as depot:
        result = await depot.upload(
            path,
            channel="next",
            progress=lambda so_far, total, /: progress_calls.append((so_far, total)),
        )
        assert result.new
        names = {channel.name for channel in await depot.channels(APP, TARGET)}
    assert names == {"unstable", "next"}
    assert simulator.read_file(APP) == path.read_bytes()
    size = path.stat().st_size
    assert progress_calls[-1] == (size, size)
    upload_headers = next(
        headers
        for method, url_path, headers in simulator.requests
        if method == "POST" and "checksum=" in url_path
    )
    assert upload_headers["Content-Length"] == str(size)


@pytest.mark.asyncio
async def test_upload_is_idempotent(simulator: Simulator, tmp_path: Path) -> None:
    path = build_artifact(tmp_path)
    simulator.add_key(key_of("acme"))
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.upload(path)).new
        assert not (await depot.upload(path)).new


@pytest.mark.asyncio
async def test_upload_of_different_content_for_a_release_is_a_conflict(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add_bytes(b"other", APP, needs=())
    async with ClientFactory(simulator).client() as depot:
        with raises_error("conflict", depot=ANY, ours=ANY):
            await depot.upload(build_artifact(tmp_path))


@pytest.mark.asyncio
async def test_upload_restarts_from_the_beginning_after_503(
    simulator: Simulator, tmp_path: Path
) -> None:
    path = build_artifact(tmp_path)
    simulator.add_key(key_of("acme"))
    simulator.faults.statuses = [503]
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.upload(path)).new
    assert simulator.read_file(APP) == path.read_bytes()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_upload_without_a_response_times_out(simulator: Simulator, tmp_path: Path) -> None:
    simulator.faults.hang_times = 9
    async with ClientFactory(simulator).client(pace=IMPATIENT_SETTINGS) as depot:
        with pytest.raises(UnavailableError):
            await depot.upload(
                build_artifact(tmp_path, files={"big": random.Random(3).randbytes(3_000_000)})
            )


@pytest.mark.asyncio
async def test_upload_rejected_midway_leaks_no_socket(tmp_path: Path) -> None:
    """The server responds after the first byte of the body and never reads the rest."""

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(1)
        client_sockets.extend(transport.connections.sockets)
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        await finished.wait()
        writer.transport.abort()

    client_sockets = []
    finished = asyncio.Event()
    server = await asyncio.start_server(refuse, "127.0.0.1", 0)
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(50_000_000)  # Larger than the socket buffers.
    request = DepotRequest(
        subject="it",
        route=routes.CHANNEL_LATEST,
        path_params={"origin": "acme", "channel": "stable", "name": "app"},
        query={},
    )
    transport = Transport(
        f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}",
        {},
        proxy=None,
        pace=ClientSettings(),
        chance=random.Random(1),
        sleep=asyncio.sleep,
        retrying=lambda _error, _wait_s: None,
    )
    transport.connections.open()
    try:
        with pytest.raises(LimitError):
            await transport.send_file(request, large, lambda _sent, _size: None)
    finally:
        await transport.connections.close()
        finished.set()
        server.close()
    (client_socket,) = client_sockets
    assert client_socket.fileno() == -1, "the socket is still open"


# --- Keys


@pytest.mark.asyncio
async def test_public_key_round_trip(simulator: Simulator) -> None:
    """Uploading a key twice is allowed, but a different key with the same name is a conflict."""
    key = key_of("acme")
    simulator.add_origins("acme")
    async with ClientFactory(simulator).client() as depot:
        # The result says whether the key was new to the depot.
        assert await depot.upload_public_key(key.public.text())
        assert not await depot.upload_public_key(key.public.text())
        assert await depot.public_keys("acme") == [KeyName("acme", RELEASE)]
        assert await depot.public_key(KeyName("acme", RELEASE)) == key.public.text()
        with raises_error("conflict", thing="public key acme-20260101000000"):
            await depot.upload_public_key(key_of("acme", seed=1).public.text())


@pytest.mark.asyncio
async def test_a_secret_key_is_never_sent(simulator: Simulator) -> None:
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UsageError):
            await depot.upload_public_key(key_of("acme").text())
    assert simulator.requests == []
