"""Responses that are sent again: the same bytes as the first, and none after a change."""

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
from depot.server.response_cache import ENTRY_OVERHEAD_BYTES, ResponseCache
from hart.ident import Ident
from steadlib import limits
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot

RESPONSE = b"HTTP/1.1 200 OK\r\nDate: Sun, 20 Dec 2026 12:00:00 GMT\r\nServer: stead\r\n\r\nbody"


# --- the rule alone


def test_a_response_is_found_until_something_changes() -> None:
    """It gets the date of the day on which it is sent."""
    changes = [0]
    cache = ResponseCache(lambda: changes[0], lambda: 0)
    cache.add(b"head", RESPONSE, catalog_version=0)
    assert cache.find(b"head") == (
        RESPONSE.replace(b"Sun, 20 Dec 2026 12:00:00", b"Thu, 01 Jan 1970 00:00:00"),
        None,
    )
    assert cache.find(b"other") is None
    changes[0] += 1
    assert cache.find(b"head") is None
    cache.add(b"head", RESPONSE, catalog_version=1)
    assert cache.find(b"head") is not None


def test_a_response_from_before_a_change_is_not_stored_after_it() -> None:
    """A slow request may end later than the change that outdates what it has read."""
    changes = [1]
    cache = ResponseCache(lambda: changes[0], lambda: 0)
    cache.add(b"head", RESPONSE, catalog_version=0)
    assert cache.find(b"head") is None


def test_the_oldest_responses_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    """And one that is too large is not stored at all."""
    monkeypatch.setattr(limits, "RESPONSE_CACHE_BYTES", 3 * (ENTRY_OVERHEAD_BYTES + len(RESPONSE)))
    monkeypatch.setattr(limits, "CACHED_RESPONSE_MAX", ENTRY_OVERHEAD_BYTES + len(RESPONSE))
    cache = ResponseCache(lambda: 0, lambda: 0)
    for head in (b"1", b"2", b"3", b"4"):
        cache.add(head, RESPONSE, catalog_version=0)
    cache.add(b"5", RESPONSE * 2, catalog_version=0)
    assert [cache.find(head) is not None for head in (b"1", b"2", b"3", b"4", b"5")] == [
        False,
        True,
        True,
        True,
        False,
    ]


def test_a_body_that_is_read_again_may_have_changed() -> None:
    """Then the request takes the long way, which says what is wrong."""
    data: list[bytes | None] = [b"one", None]
    cache = ResponseCache(lambda: 0, lambda: 0)
    cache.add(
        b"head", RESPONSE.removesuffix(b"body"), catalog_version=0, read_body=lambda: data.pop(0)
    )
    found = cache.find(b"head")
    assert found is not None
    assert found[0].endswith(b"\r\n\r\none")
    assert cache.find(b"head") is None


# --- over a connection


class Client:
    """One kept connection."""

    def __init__(
        self, depot: RunningDepot, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._depot, self._reader, self.writer = depot, reader, writer

    def head(self, route: Route, of: dict[str, str], *, query: str = "", more: str = "") -> bytes:
        wanted = {name: text for name, text in of.items() if f"{{{name}}}" in route.pattern}
        return (
            f"GET {self._depot.prefix}{route.path(**wanted)}{query} HTTP/1.1\r\nHost: x\r\n"
            f"{more}\r\n"
        ).encode()

    async def ask(self, request: bytes) -> bytes:
        self.writer.write(request)
        return await self.read()

    async def read(self) -> bytes:
        """The next response with its date cut out."""
        async with asyncio.timeout(20):
            head = await self._reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"Content-Length: (\d+)", head)
            data = await self._reader.readexactly(int(length[1])) if length else b""
        return re.sub(rb"Date: [^\r]+", b"", head) + data


@asynccontextmanager
async def serving(directory: Path) -> AsyncIterator[tuple[RunningDepot, Client, Artifact, str]]:
    """A depot with one package in `unstable`, a connection, and its owner's token."""
    async with running_depot(directory / "data") as depot:
        token, made = await depot.acme(), artifact(directory)
        assert (await depot.upload(made, token)).status == 201
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        try:
            yield depot, Client(depot, reader, writer), made, token
        finally:
            writer.close()


STORED = [
    routes.PACKAGE,
    routes.LATEST,
    routes.CHANNEL_LATEST,
    routes.CHANNEL_PACKAGE,
    routes.DOWNLOAD,
]


@pytest.mark.asyncio
@pytest.mark.parametrize("route", STORED, ids=lambda route: route.pattern)
async def test_a_repeated_request_gets_the_same_bytes_without_the_catalog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, route: Route
) -> None:
    """All headers but the date, too; other requests about the same package do not profit."""
    async with serving(tmp_path) as (depot, client, made, token):
        of = {**parts(made.ident), "channel": "unstable"}
        usual = client.head(route, of)
        first = await client.ask(usual)
        others = [
            client.head(route, of, more=f"Authorization: Bearer {token}\r\n"),
            client.head(route, of, more="Accept: text/plain\r\n"),
            client.head(route, of, query="?target=x86_64-linux"),
        ]
        assert first.startswith(b"HTTP/1.1 200 OK\r\n")
        monkeypatch.setattr(depot.store.catalog, "read_inline", lambda *_: 1 / 0)
        assert await client.ask(usual) == first
        for other in others:
            assert (await client.ask(other)).startswith(b"HTTP/1.1 500 ")
        assert await client.ask(usual) == first


@pytest.mark.asyncio
async def test_a_simple_request_gets_the_same_bytes_as_any_other(tmp_path: Path) -> None:
    """With an unusual header the request takes aiohttp's way; without, its response has the same
    headers and body.
    """
    async with serving(tmp_path) as (_depot, client, made, _token):
        of = {**parts(made.ident), "channel": "unstable"}
        for route in (*STORED, routes.LATEST_OF_VERSION, routes.CHANNEL_LATEST_OF_VERSION):
            for query in (
                "",
                "?target=x86_64-linux&format=HART-2",
                "?target=aarch64-linux",
                "?target=other",
                f"?checksum={made.checksum}",
            ):
                long, short = (
                    client.head(route, of, query=query, more=more)
                    for more in ("X-Other: 1\r\n", "")
                )
                assert await client.ask(short) == await client.ask(long), (route, query)


@pytest.mark.asyncio
async def test_no_acknowledged_change_is_missed(tmp_path: Path) -> None:
    """Publication, promotion, demotion and deletion, of one package and of a channel."""
    async with serving(tmp_path) as (depot, client, made, token):
        newer = artifact(tmp_path, Ident("acme", "web", "1.1", made.ident.release))
        latest = client.head(
            routes.CHANNEL_LATEST, {"origin": "acme", "name": "web", "channel": "test"}
        )
        package = client.head(routes.PACKAGE, parts(made.ident))
        every = {"origin": "acme", "channel": "unstable"}

        async def seen() -> tuple[str, str]:
            """The newest release in the channel `test`, and the channels of the first release."""
            for _ in range(2):  # the second answers are the stored ones
                answers = [await client.ask(head) for head in (latest, package)]
            found = re.search(rb'"version":"([^"]+)"', answers[0])
            channels = re.search(rb'"channels":\[([^]]*)\]', answers[1])
            assert channels is not None
            return (found[1] if found else b"").decode(), channels[1].decode().replace('"', "")

        assert await seen() == ("", "unstable")
        assert (
            await depot.ask(routes.CHANNEL_CREATE, token=token, origin="acme", channel="test")
        ).status == 201
        steps: list[tuple[Callable[[], Awaitable[Answer]], tuple[str, str]]] = [
            (lambda: depot.promote(made, "test", token), ("1.0", "test,unstable")),
            (lambda: depot.upload(newer, token), ("1.0", "test,unstable")),
            (lambda: depot.promote(newer, "test", token), ("1.1", "test,unstable")),
            (
                lambda: depot.ask(routes.DEMOTE, token=token, channel="test", **parts(newer.ident)),
                ("1.0", "test,unstable"),
            ),
            (
                lambda: depot.ask(
                    routes.PROMOTE_ALL, token=token, query={"channel": "test"}, **every
                ),
                ("1.1", "test,unstable"),
            ),
            (
                lambda: depot.ask(
                    routes.CHANNEL_DELETE, token=token, origin="acme", channel="test"
                ),
                ("", "unstable"),
            ),
        ]
        for change, expected in steps:
            assert (await change()).status in (200, 201)
            assert await seen() == expected


@pytest.mark.asyncio
async def test_the_last_use_of_a_token_outdates_nothing(tmp_path: Path) -> None:
    """Every client with a token writes it once a minute."""
    async with serving(tmp_path) as (depot, _client, _made, _token):
        before = depot.store.catalog.change_count
        await depot.store.write(lambda writer: writer.record_token_use("any"), by="alice")
        assert depot.store.catalog.change_count == before


@pytest.mark.asyncio
async def test_a_stored_response_keeps_the_order_of_requests(tmp_path: Path) -> None:
    """Requests that arrive together, in pieces, with a body or behind one that waits are answered
    one after the other.
    """
    async with serving(tmp_path) as (_depot, client, made, _token):
        usual, status = (
            client.head(routes.PACKAGE, parts(made.ident)),
            client.head(routes.STATUS, {}),
        )
        first = await client.ask(usual)
        empty = await client.ask(status)
        client.writer.write(usual + status + usual)
        assert [await client.read() for _ in range(3)] == [first, empty, first]
        client.writer.write(usual[:30])
        await asyncio.sleep(0.05)
        client.writer.write(usual[30:] + usual)
        assert [await client.read() for _ in range(2)] == [first, first]
        waiting = client.head(
            routes.CHANNEL_LATEST,
            {**parts(made.ident), "channel": "unstable"},
            query=f"?wait=0.3&known={made.ident}",
        )
        client.writer.write(waiting)
        await asyncio.sleep(0.05)
        client.writer.write(usual)
        assert b'"manifest":"#' in await client.read()
        assert await client.read() == first
        with_body = client.head(routes.PACKAGE, parts(made.ident), more="Content-Length: 5\r\n")
        for _ in range(2):  # the second one must not take the body for a request
            assert await client.ask(with_body + b"GET /") == first
            client.writer.write(with_body)
            await asyncio.sleep(0.05)
            client.writer.write(b"GET /")
            assert await client.read() == first


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_request_that_waits_for_a_change_waits_each_time(tmp_path: Path) -> None:
    """A stored answer would make its client ask without a pause."""
    async with serving(tmp_path) as (_depot, client, made, _token):
        of, clock = {**parts(made.ident), "channel": "unstable"}, asyncio.get_running_loop().time
        for _ in range(3):
            began = clock()
            await client.ask(
                client.head(routes.CHANNEL_LATEST, of, query=f"?wait=0.2&known={made.ident}")
            )
            assert clock() - began > 0.1


@pytest.mark.asyncio
async def test_a_small_file_that_changes_on_disk_is_noticed(tmp_path: Path) -> None:
    """As for large ones: its damage is never sent as a whole file, and what is missing is an
    error.
    """
    async with serving(tmp_path) as (depot, client, made, _token):
        download = client.head(routes.DOWNLOAD, parts(made.ident))
        path = depot.store.directory / "blobs" / made.checksum[:2] / made.checksum
        for _ in range(2):
            assert (await client.ask(download)).endswith(b"\r\n\r\n" + made.data)
        path.write_bytes(b"short")
        assert (await client.ask(download)).startswith(b"HTTP/1.1 500 ")
        path.unlink()
        assert (await client.ask(download)).startswith(b"HTTP/1.1 404 ")
        path.write_bytes(bytes(len(made.data)))
        with pytest.raises(asyncio.IncompleteReadError):
            await client.ask(download)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_larger_file_is_sent_whole_however_slowly_it_is_read(tmp_path: Path) -> None:
    """Also when the client has sent its next request already."""
    async with serving(tmp_path) as (depot, client, made, token):
        large = artifact(
            tmp_path,
            Ident("acme", "large", "1.0", made.ident.release),
            content=random.Random(1).randbytes(1_900_000),
        )
        assert (await depot.upload(large, token)).status == 201
        download, package = (
            client.head(routes.DOWNLOAD, parts(large.ident)),
            client.head(routes.PACKAGE, parts(made.ident)),
        )
        for _ in range(2):  # the second time from the stored response
            assert (await client.ask(download)).endswith(b"\r\n\r\n" + large.data)
        expected = await client.ask(package)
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
        writer.transport.abort()  # its file is closed, and others go on
        assert await client.ask(package) == expected
