"""Tests for successive and pipelined requests on one connection."""

from __future__ import annotations

import asyncio
import random
import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from depot.routes import Route
from hart.ident import Ident
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)


class Client:
    """A raw HTTP client on one keep-alive connection."""

    def __init__(
        self, depot: RunningDepot, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._depot, self._reader, self.writer = depot, reader, writer

    def build_request(
        self, route: Route, params: dict[str, str], *, query: str = "", extra_headers: str = ""
    ) -> bytes:
        path_params = {
            name: text for name, text in params.items() if f"{{{name}}}" in route.pattern
        }
        return (
            f"GET {self._depot.prefix}{route.path(**path_params)}{query} HTTP/1.1\r\nHost: x\r\n"
            f"{extra_headers}\r\n"
        ).encode()

    async def send(self, request: bytes) -> bytes:
        self.writer.write(request)
        return await self.read()

    async def read(self) -> bytes:
        """Return the next response without its Date header."""
        async with asyncio.timeout(20):
            head = await self._reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"Content-Length: (\d+)", head)
            data = await self._reader.readexactly(int(length[1])) if length else b""
        return re.sub(rb"Date: [^\r]+", b"", head) + data


@asynccontextmanager
async def depot_with_client(
    directory: Path,
) -> AsyncIterator[tuple[RunningDepot, Client, Artifact, str]]:
    """Yield a running depot, a client, a published package and the owner's token."""
    async with running_depot(directory / "data") as depot:
        token, package = await depot.create_acme_origin(), artifact(directory)
        assert (await depot.upload(package, token)).status == 201
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        try:
            yield depot, Client(depot, reader, writer), package, token
        finally:
            writer.close()


@pytest.mark.asyncio
async def test_every_committed_change_is_visible_at_once(tmp_path: Path) -> None:
    async with depot_with_client(tmp_path) as (depot, client, archive, token):
        newer = artifact(tmp_path, Ident("acme", "web", "1.1", archive.ident.release))
        latest = client.build_request(
            routes.CHANNEL_LATEST, {"origin": "acme", "name": "web", "channel": "test"}
        )
        package = client.build_request(routes.PACKAGE, ident_params(archive.ident))
        bulk_params = {"origin": "acme", "channel": "unstable"}

        async def get_state() -> tuple[str, str]:
            """Return the latest version in the channel `test`, and the first release's channels."""
            responses = [await client.send(head) for head in (latest, package)]
            match = re.search(rb'"version":"([^"]+)"', responses[0])
            channels = re.search(rb'"channels":\[([^]]*)\]', responses[1])
            assert channels is not None
            return (match[1] if match else b"").decode(), channels[1].decode().replace('"', "")

        assert await get_state() == ("", "unstable")
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="test")
        ).status == 201
        steps: list[tuple[Callable[[], Awaitable[DepotResponse]], tuple[str, str]]] = [
            (lambda: depot.promote(archive, "test", token), ("1.0", "test,unstable")),
            (lambda: depot.upload(newer, token), ("1.0", "test,unstable")),
            (lambda: depot.promote(newer, "test", token), ("1.1", "test,unstable")),
            (
                lambda: depot.request(
                    routes.DEMOTE, token=token, channel="test", **ident_params(newer.ident)
                ),
                ("1.0", "test,unstable"),
            ),
            (
                lambda: depot.request(
                    routes.PROMOTE_ALL, token=token, query={"channel": "test"}, **bulk_params
                ),
                ("1.1", "test,unstable"),
            ),
            (
                lambda: depot.request(
                    routes.CHANNEL_DELETE, token=token, origin="acme", channel="test"
                ),
                ("", "unstable"),
            ),
        ]
        for change, expected in steps:
            assert (await change()).status in (200, 201)
            assert await get_state() == expected


@pytest.mark.asyncio
async def test_responses_preserve_request_order(tmp_path: Path) -> None:
    """Requests may be pipelined, fragmented, have a body, or queue behind a long poll."""
    async with depot_with_client(tmp_path) as (_depot, client, package, _token):
        request, status = (
            client.build_request(routes.PACKAGE, ident_params(package.ident)),
            client.build_request(routes.STATUS, {}),
        )
        first = await client.send(request)
        empty = await client.send(status)
        # Pipeline three requests.
        client.writer.write(request + status + request)
        assert [await client.read() for _ in range(3)] == [first, empty, first]
        # Split a request across two writes.
        client.writer.write(request[:30])
        await asyncio.sleep(0.05)
        client.writer.write(request[30:] + request)
        assert [await client.read() for _ in range(2)] == [first, first]
        # Queue a request behind a long poll. Only the poll's response includes the manifest.
        waiting = client.build_request(
            routes.CHANNEL_LATEST,
            {**ident_params(package.ident), "channel": "unstable"},
            query=f"?wait=0.3&known={package.ident}",
        )
        client.writer.write(waiting)
        await asyncio.sleep(0.05)
        client.writer.write(request)
        assert b'"manifest":"#' in await client.read()
        assert await client.read() == first
        # Send a body that looks like the start of another request.
        with_body = client.build_request(
            routes.PACKAGE, ident_params(package.ident), extra_headers="Content-Length: 5\r\n"
        )
        for _ in range(2):  # the second one must not take the body for a request
            assert await client.send(with_body + b"GET /") == first
            client.writer.write(with_body)
            await asyncio.sleep(0.05)
            client.writer.write(b"GET /")
            assert await client.read() == first


@pytest.mark.slow
@pytest.mark.asyncio
async def test_repeated_long_poll_waits_each_time(tmp_path: Path) -> None:
    """An immediate response would make the client poll in a tight loop."""
    async with depot_with_client(tmp_path) as (_depot, client, package, _token):
        params, clock = (
            {**ident_params(package.ident), "channel": "unstable"},
            asyncio.get_running_loop().time,
        )
        for _ in range(3):
            began = clock()
            await client.send(
                client.build_request(
                    routes.CHANNEL_LATEST, params, query=f"?wait=0.2&known={package.ident}"
                )
            )
            assert clock() - began > 0.1


@pytest.mark.asyncio
async def test_change_to_a_verified_file_on_disk_is_detected(tmp_path: Path) -> None:
    """A corrupt file is never sent completely, and a missing file returns an error."""
    async with depot_with_client(tmp_path) as (depot, client, package, _token):
        download = client.build_request(routes.DOWNLOAD, ident_params(package.ident))
        path = depot.store.directory / "blobs" / package.checksum[:2] / package.checksum
        for _ in range(2):
            assert (await client.send(download)).endswith(b"\r\n\r\n" + package.data)
        path.write_bytes(b"short")
        assert (await client.send(download)).startswith(b"HTTP/1.1 500 ")
        path.unlink()
        assert (await client.send(download)).startswith(b"HTTP/1.1 404 ")
        path.write_bytes(bytes(len(package.data)))
        with pytest.raises(asyncio.IncompleteReadError):
            await client.send(download)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_large_file_is_sent_completely_to_a_slow_client(tmp_path: Path) -> None:
    """This also holds when the client has already pipelined its next request."""
    async with depot_with_client(tmp_path) as (depot, client, archive, token):
        large = artifact(
            tmp_path,
            Ident("acme", "large", "1.0", archive.ident.release),
            content=random.Random(1).randbytes(1_900_000),
        )
        assert (await depot.upload(large, token)).status == 201
        download, package = (
            client.build_request(routes.DOWNLOAD, ident_params(large.ident)),
            client.build_request(routes.PACKAGE, ident_params(archive.ident)),
        )
        for _ in range(2):  # The second download uses sendfile.
            assert (await client.send(download)).endswith(b"\r\n\r\n" + large.data)
        expected = await client.send(package)
        sock = socket.socket()
        # so that the depot cannot send all at once
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", depot.port))
        reader, writer = await asyncio.open_connection(sock=sock, limit=4096)
        slow = Client(depot, reader, writer)
        for _ in range(3):
            writer.write(download)
            await asyncio.sleep(0.1)
            writer.write(package)
            await asyncio.sleep(0.1)
            assert (await slow.read()).endswith(b"\r\n\r\n" + large.data)
            assert await slow.read() == expected
        writer.write(download)
        await asyncio.sleep(0.1)
        writer.transport.abort()  # Other clients must be unaffected.
        assert await client.send(package) == expected
