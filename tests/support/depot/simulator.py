"""A real depot behind a proxy that injects faults, and a package builder, for testing its clients.

Tests inject failures by setting fields of `Simulator.faults`. They add contents directly to the
depot's store, which therefore can also hold packages that no upload would get past.
"""

import asyncio
import hashlib
import json
import tempfile
import threading
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self
from unittest.mock import patch

from aiohttp import web
from multidict import CIMultiDict
from yarl import URL

from depot import routes
from depot.client.artifacts import open_artifact, read_key_name
from depot.server.database.catalog import Package
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle.notices import Notice, store_notice
from hart.archive.pack import pack_blocks
from hart.artifact import BLOCK_FORMAT, FORMAT, sign_blocks, sign_payload
from hart.ident import Ident
from hart.keys.cache import KeyCache, SecretSigningKey, generate_signing_pair
from hart.metafiles import Metadata, render
from hart.target import host_target
from steadlib.limits import COPY_CHUNK_SIZE
from tests.support.depot.catalog import make_metadata
from tests.support.depot.running_depot import running_depot
from tests.support.packages.uncompressed import pack_stored
from tests.support.waiting import DEADLINE_S

OWNER = "ada"  # The account that owns every origin.
CONNECTION_HEADERS = ("Connection", "Content-Length", "Expect", "Transfer-Encoding")
TARGET = str(host_target())
RELEASE = "20260101000000"


def ident(text: str) -> Ident:
    """Parse a package ident, filling in a default version and release."""
    parsed = Ident.parse(text)
    return (
        parsed
        if parsed.is_full
        else Ident(parsed.origin, parsed.name, parsed.version or "1.0", RELEASE)
    )


def key_of(origin: str, revision: str = RELEASE, seed: int = 0) -> SecretSigningKey:
    """Return a deterministic signing key for an origin."""
    digest = hashlib.blake2b(f"{origin} {revision} {seed}".encode(), digest_size=32).digest()
    return generate_signing_pair(origin, revision, digest)


def make_package(
    directory: Path,
    name: str,
    *,
    needs: tuple[Ident, ...] = (),
    files: dict[str, bytes] | None = None,
    key: SecretSigningKey | None = None,
    file_name: str | None = None,
    blocks: bool = False,
    **metadata_fields: Any,
) -> Path:
    """Build a signed artifact in `directory` and return its path.

    `needs` lists the dependencies, and `files` maps paths in the package to their contents.
    `blocks` selects Stead's block format instead of Habitat's tar format.
    """
    release = ident(name)
    tree = directory / "trees" / str(release).replace("/", "-")
    tree.mkdir(parents=True)
    meta = Metadata(
        ident=release,
        target=host_target(),
        deps=needs,
        tdeps=needs,
        relocatable=True,
        manifest=metadata_fields.pop("manifest", f"# {release}\n"),
        **metadata_fields,
    )
    contents = render(meta) | ({"bin/run": b"#!/bin/sh\n"} if files is None else files)
    for path, data in contents.items():
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        (tree / path).write_bytes(data)
        if path.startswith(("bin/", "hooks/")):
            (tree / path).chmod(0o755)
    payload = tree.with_suffix(".payload")
    artifact = directory / (file_name or release.archive_name(TARGET))
    with payload.open("wb") as out:
        index = (
            pack_blocks(tree, release, out, mtime=0)[0]
            if blocks
            else pack_stored(tree, release, out, mtime=0)
        )
    if index is None:
        sign_payload(payload, artifact, key or key_of(release.origin))
    else:
        sign_blocks(index, payload, artifact, key or key_of(release.origin))
    payload.unlink()
    return artifact


@dataclass
class Faults:
    """The failures to inject. Fields that end in `_times` are decremented on each use.

    A "record" is the JSON metadata that the depot returns for a release.
    """

    # Status codes to return before responding normally.
    statuses: list[int] = field(default_factory=list)
    headers: dict[str, str] = field(default_factory=dict)  # Headers to send with `statuses`.
    hang_times: int = 0  # The number of requests that get no response.
    cut_at: int | None = None  # Abort a download after this many bytes.
    cut_times: int = 0
    flip_bit: bool = False  # Flip one bit in downloads.
    checksum: str | None = None  # Report this checksum in records.
    download_body: bytes | None = None  # Send these bytes instead of any package.
    download_delay_s: float = 0.0  # Delay the start of downloads.
    endless: bool = False  # Send an endless download without Content-Length.
    trickle: bool = False  # Send downloads one byte at a time.
    # Repeat these bytes forever instead of completing a download's response headers.
    endless_headers: bytes | None = None
    file_name: str | None = None
    size: int | None = None  # Report this size in records.
    # Behave like Habitat's Builder: omit the size from records, and refuse Stead's package format.
    is_habitat: bool = False
    no_range: bool = False  # Ignore Range and omit Content-Length, like Habitat's Builder.
    wrong_range: bool = False  # Report a wrong offset in Content-Range.
    encoding: str | None = None
    location: str | None = None  # Redirect all requests to this URL.
    store: str | None = None  # Redirect downloads to this URL if the client allows it.
    reported_ident: str | None = None  # Report this ident in all records.
    body: bytes | None = None  # Replace the body of every JSON response.
    circular_pages: bool = False
    key_text: str | None = None
    # Releases that have a record but whose download returns 404.
    lost: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class StoredPackage:
    data: bytes
    ident: Ident

    @property
    def checksum(self) -> str:
        return compute_checksum(self.data)


def compute_checksum(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=32).hexdigest()


def ensure_origin(writer: SqliteWriter, origin: str) -> int:
    """Create an origin unless it exists, and return the ID of its owner."""
    owner_id = writer.ensure_account(OWNER).id
    if writer.reader.get_origin(origin) is None:
        writer.add_origin(origin, owner_id)
    return owner_id


def copy_headers(headers: Any) -> CIMultiDict[str]:
    copied = CIMultiDict(headers)
    for name in CONNECTION_HEADERS:
        copied.popall(name, None)
    return copied


class Simulator:
    """The depot and its proxy, which run in a thread. Use `with` or `async with`."""

    def __init__(self) -> None:
        self.faults = Faults()
        self.requests: list[tuple[str, str, dict[str, str]]] = []
        # If set, only requests with this token act as OWNER. By default, all do.
        self.token: str | None = None
        self.url = ""
        self._real_checksum = ""  # The checksum that `faults.checksum` has last replaced.

    # --- Contents

    def add(self, artifact: Path, *channels: str) -> StoredPackage:
        """Add an artifact to `unstable` and to `channels`, which default to `stable`."""
        name = read_key_name(artifact)
        meta = open_artifact(artifact, None, key_of(name.name, name.revision).public, None).metadata
        return self.add_bytes(artifact.read_bytes(), meta.ident, meta.tdeps, *channels)

    def add_bytes(
        self, data: bytes, release: Ident, needs: tuple[Ident, ...], *channels: str
    ) -> StoredPackage:
        stored, blobs = StoredPackage(data, release), self._depot.store.blobs
        staged = blobs.stage()
        try:
            staged.write(data)
            blobs.store_staged(staged)
        finally:
            staged.discard()
        deps = tuple(map(str, needs))
        metadata = make_metadata(
            str(release), TARGET, checksum=stored.checksum, size=len(data), deps=deps, tdeps=deps
        )
        format_ = BLOCK_FORMAT if data.startswith(BLOCK_FORMAT.encode()) else FORMAT
        self._write(
            lambda writer: writer.add_package(
                metadata, ensure_origin(writer, release.origin), format_
            )
        )
        for channel in channels or ("stable",):
            self.promote(release, channel)
        return stored

    def add_records(self, *releases: Ident) -> None:
        """Add releases without files, in one transaction."""

        def change(writer: SqliteWriter) -> None:
            for release in releases:
                owner_id = ensure_origin(writer, release.origin)
                writer.add_package(make_metadata(str(release), TARGET), owner_id)

        self._write(change)

    def add_origins(self, *origins: str) -> None:
        self._write(lambda writer: [ensure_origin(writer, origin) for origin in origins])

    def add_key(self, key: SecretSigningKey) -> None:
        self.add_origins(key.key.name)
        self._write(
            lambda writer: writer.add_key(key.key.name, key.key.revision, key.public.text())
        )

    def promote(self, release: Ident, name: str) -> None:
        def change(writer: SqliteWriter) -> None:
            channel = writer.reader.get_channel(release.origin, name) or writer.add_channel(
                release.origin, name, ensure_origin(writer, release.origin)
            )
            writer.promote(channel, writer.reader.get_package(release, TARGET))

        self._write(change)

    def demote(self, release: Ident, name: str) -> None:
        package = self.find(release)
        self._write(
            lambda writer: writer.demote(writer.require_channel(release.origin, name), package)
        )

    def yank(self, release: Ident) -> None:
        self._write(lambda writer: store_notice(writer, release, Notice("unsafe", None)))

    def substitute(self, data: bytes) -> None:
        """Serve other bytes in place of every package, and report their checksum in its record."""
        self.faults.download_body = data
        self.faults.checksum = compute_checksum(data)

    def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        return self._run(self._depot.store.read(query))

    def find(self, release: Ident) -> Package | None:
        return self.read(lambda reader: reader.get_package(release, TARGET))

    def list_releases(self) -> set[str]:
        rows = self.read(lambda reader: reader.fetch_all("SELECT ident FROM packages"))
        return {row["ident"] for row in rows}

    def read_file(self, release: Ident) -> bytes:
        with self._depot.store.blobs.open(self.find(release).artifact.checksum) as blob:
            return blob.read()

    def _write(self, change: Callable[[SqliteWriter], object]) -> None:
        self._run(self._depot.store.write(change, by=OWNER))

    def find_requests(self, part: str) -> list[str]:
        """Return "METHOD path" for each received request whose path contains `part`."""
        return [f"{method} {path}" for method, path, _ in self.requests if part in path]

    def list_download_ranges(self) -> list[str | None]:
        """Return the Range header of each download request, or None where it had none."""
        return [headers.get("Range") for _, path, headers in self.requests if "/download" in path]

    # --- Lifecycle

    def __enter__(self) -> Self:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._started = threading.Event()
        self._stopping = asyncio.Event()
        self._serving = asyncio.run_coroutine_threadsafe(self._serve_until_stopped(), self._loop)
        self._serving.add_done_callback(lambda _: self._started.set())
        assert self._started.wait(DEADLINE_S)
        if self._serving.done():  # The start has failed, and this raises its error.
            self.__exit__()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        try:
            self._serving.result(DEADLINE_S)
            self._run(self._loop.shutdown_default_executor())
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(DEADLINE_S)
            self._loop.close()

    async def __aenter__(self) -> Self:
        return self.__enter__()

    async def __aexit__(self, *_: object) -> None:
        self.__exit__()

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(DEADLINE_S)

    async def _serve_until_stopped(self) -> None:
        async with AsyncExitStack() as stack:
            # The depot's log would end up in the output that tests attribute to the client.
            stack.enter_context(patch("depot.server.log.write_line", lambda _: None))
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="depot-"))
            self._depot = await stack.enter_async_context(running_depot(Path(directory)))
            self._owner_token = await self._depot.token(OWNER)
            app = web.Application(client_max_size=2**40)
            app.router.add_route("*", "/{tail:.*}", self._serve)
            runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.05)
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            self.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
            self._started.set()
            await self._stopping.wait()

    # --- The proxy

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        self.requests.append((request.method, request.raw_path, dict(request.headers)))
        faults = self.faults
        if faults.hang_times:
            faults.hang_times -= 1
            await self._stopping.wait()
            return web.Response(status=503)
        body = await request.read()
        if faults.statuses:
            return web.Response(status=faults.statuses.pop(0), body=b"", headers=faults.headers)
        if faults.location is not None:
            return web.Response(status=302, headers={"Location": faults.location})
        if faults.is_habitat and body.startswith(BLOCK_FORMAT.encode()):
            return web.Response(status=422, body=b"ds:up:0")
        if faults.key_text is not None and "/keys/" in request.path:
            return web.Response(text=faults.key_text)
        if request.path.endswith("/download"):
            return await self._serve_download(request)
        status, headers, data = await self._forward(request, body)
        if data and status < 300 and headers["Content-Type"].startswith("application/json"):
            data = faults.body or json.dumps(self._distort(json.loads(data))).encode()
            if faults.encoding:
                headers["Content-Encoding"] = faults.encoding
        return web.Response(status=status, headers=headers, body=data)

    async def _forward(
        self, request: web.Request, body: bytes = b""
    ) -> tuple[int, CIMultiDict[str], bytes]:
        """Return the status, the headers and the body of the real depot's response."""
        headers = copy_headers(request.headers)
        if self.token is None or headers.get("Authorization") == f"Bearer {self.token}":
            headers["Authorization"] = f"Bearer {self._owner_token}"
        if self.faults.no_range:
            headers.pop("Range", None)
        url = URL(self._depot.url + request.raw_path, encoded=True)
        if self.faults.checksum is not None:
            url = URL(str(url).replace(self.faults.checksum, self._real_checksum), encoded=True)
        if self.faults.circular_pages:
            url = url.update_query(range=0)
        async with self._depot.session.request(
            request.method, url, headers=headers, data=body or None, allow_redirects=False
        ) as response:
            return response.status, copy_headers(response.headers), await response.read()

    def _distort(self, document: Any) -> Any:
        """Apply the faults of records to a JSON document, if it is one."""
        faults = self.faults
        if not (isinstance(document, dict) and "tdeps" in document):
            return document
        if faults.is_habitat:
            del document["size"]
        if faults.size is not None:
            document["size"] = faults.size
        if faults.checksum is not None:
            self._real_checksum = document["checksum"]
            document["checksum"] = faults.checksum
        if faults.reported_ident is not None:
            names = ("origin", "name", "version", "release")
            document["ident"] = dict(zip(names, faults.reported_ident.split("/"), strict=True))
        return document

    async def _serve_download(self, request: web.Request) -> web.StreamResponse:
        faults = self.faults
        if any(f"/{release}/" in request.path for release in faults.lost):
            return web.Response(status=404, body=b"")
        if faults.store is not None and routes.REDIRECT.items() <= request.query.items():
            return web.Response(status=307, headers={"Location": faults.store})
        await asyncio.sleep(faults.download_delay_s)
        if faults.endless_headers is not None:
            return await self._send_endless_headers(request, faults.endless_headers)
        status, headers, data = await self._forward(request)
        if status >= 300:
            return web.Response(status=status, headers=headers, body=data)
        if faults.download_body is not None:
            data = faults.download_body
        if faults.flip_bit:
            data = data[:-1] + bytes([data[-1] ^ 1])
        if faults.file_name:
            headers[routes.X_FILENAME] = faults.file_name
        if faults.wrong_range and status == 206:
            first, _, rest = headers["Content-Range"].removeprefix("bytes ").partition("-")
            headers["Content-Range"] = f"bytes {int(first) + 1}-{rest}"
        if faults.encoding:
            headers["Content-Encoding"] = faults.encoding
        response = web.StreamResponse(status=status, headers=headers)
        if not faults.no_range and not faults.endless:
            response.content_length = len(data)
        with suppress(ConnectionError):
            await response.prepare(request)
            await self._send_body(request, response, data)
        return response

    async def _send_endless_headers(self, request: web.Request, chunk: bytes) -> web.StreamResponse:
        transport = request.transport
        assert transport is not None
        transport.write(b"" if chunk.startswith(b"HTTP") else b"HTTP/1.1 200 OK\r\nX: ")
        while not self._stopping.is_set() and not transport.is_closing():
            transport.write(chunk)
            await asyncio.sleep(0.01)
        transport.close()
        return web.Response()

    async def _send_body(
        self, request: web.Request, response: web.StreamResponse, data: bytes
    ) -> None:
        faults = self.faults
        if faults.endless:
            while not self._stopping.is_set():
                await response.write(bytes(65536))
        elif faults.trickle:
            for offset in range(len(data)):
                await response.write(data[offset : offset + 1])
                await asyncio.sleep(0.01)
        elif faults.cut_at is not None and faults.cut_times:
            faults.cut_times -= 1
            await response.write(data[: faults.cut_at])
            assert request.transport is not None
            request.transport.close()
        else:
            for offset in range(0, len(data), COPY_CHUNK_SIZE):
                await response.write(data[offset : offset + COPY_CHUNK_SIZE])
            await response.write_eof()


def create_trusted_keys(directory: Path, *origins: str) -> KeyCache:
    """Create a key cache that trusts the public keys of these origins."""
    cache = KeyCache(directory)
    for origin in origins:
        cache.store(key_of(origin).public)
    return cache
