"""An in-memory depot with fault injection, and a package builder, for testing the depot client.

The simulator shares only the route definitions (`depot/routes.py`) with the real server and client.
Tests inject failures by setting fields of `Simulator.faults`.
"""

import asyncio
import hashlib
import json
import mmap
import re
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from aiohttp import web

from depot import routes
from hart.archive.pack import pack_blocks
from hart.artifact import sign_blocks, sign_payload
from hart.ident import Ident
from hart.keys.cache import KeyCache, KeyName, SecretSigningKey, generate_signing_pair
from hart.metafiles import Metadata, render
from hart.target import host_target
from steadlib.limits import COPY_CHUNK_SIZE
from tests.support.packages.uncompressed import pack_stored
from tests.support.waiting import DEADLINE_S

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
    # Compute the record's checksum from the corrupted bytes instead of the original ones.
    matching_checksum: bool = False
    download_body: bytes | None = None  # Send these bytes instead of any package.
    download_delay_s: float = 0.0  # Delay the start of downloads.
    endless: bool = False  # Send an endless download without Content-Length.
    trickle: bool = False  # Send downloads one byte at a time.
    # Repeat these bytes forever instead of completing a download's response headers.
    endless_headers: bytes | None = None
    file_name: str | None = None
    size: int | None = None  # Report this size in records.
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


@dataclass
class StoredPackage:
    data: bytes | mmap.mmap
    ident: Ident
    needs: tuple[Ident, ...]
    channels: set[str]
    yanked: str | None = None  # The reason, if the release is yanked.

    @property
    def checksum(self) -> str:
        return hashlib.blake2b(self.data, digest_size=32).hexdigest()


class Simulator:
    """A fake depot server. Use `async with`, or `with` to run it in a thread."""

    def __init__(self) -> None:
        self.faults = Faults()
        self.packages: dict[str, StoredPackage] = {}
        self.channels: dict[str, set[str]] = {}
        self.keys: dict[str, str] = {}
        self.requests: list[tuple[str, str, dict[str, str]]] = []
        self.token: str | None = None  # If set, all requests except GET require this token.
        self.url = ""
        self._runner: web.AppRunner | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._stopping = asyncio.Event()

    # --- Contents

    def add(self, artifact: Path, *channels: str) -> StoredPackage:
        """Add an artifact directly, bypassing the upload API."""
        from depot.client.artifacts import open_artifact, read_key_name

        name = read_key_name(artifact)
        meta = open_artifact(artifact, None, key_of(name.name, name.revision).public, None).metadata
        return self.add_bytes(artifact.read_bytes(), meta.ident, meta.tdeps, *channels)

    def add_bytes(
        self, data: bytes | mmap.mmap, release: Ident, needs: tuple[Ident, ...], *channels: str
    ) -> StoredPackage:
        self.channels.setdefault(release.origin, {"stable", "unstable"}).update(channels)
        stored = StoredPackage(data, release, needs, {"unstable", *(channels or ("stable",))})
        self.packages[str(release)] = stored
        return stored

    def add_file(self, artifact: Path, release: Ident, *channels: str) -> StoredPackage:
        """Add a large artifact, using mmap to avoid reading it into memory."""
        with artifact.open("rb") as file:
            data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        return self.add_bytes(data, release, (), *channels)

    def add_key(self, key: SecretSigningKey) -> None:
        self.channels.setdefault(key.key.name, {"stable", "unstable"})
        self.keys[str(key.key)] = key.public.text()

    def find_requests(self, part: str) -> list[str]:
        """Return "METHOD path" for each received request whose path contains `part`."""
        return [f"{method} {path}" for method, path, _ in self.requests if part in path]

    def list_download_ranges(self) -> list[str | None]:
        """Return the Range header of each download request, or None where it had none."""
        return [headers.get("Range") for _, path, headers in self.requests if "/download" in path]

    # --- Lifecycle

    async def __aenter__(self) -> Self:
        app = web.Application(client_max_size=2**40)
        app.router.add_route("*", "/{tail:.*}", self._serve)
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.05)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0)
        await site.start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._stopping.set()
        assert self._runner is not None
        await self._runner.cleanup()

    def __enter__(self) -> Self:
        ready = threading.Event()

        async def serve_until_stopped() -> None:
            self._loop = asyncio.get_running_loop()
            self._stopping = asyncio.Event()
            async with self:
                ready.set()
                await self._stopping.wait()

        self._thread = threading.Thread(target=lambda: asyncio.run(serve_until_stopped()))
        self._thread.start()
        assert ready.wait(DEADLINE_S)
        return self

    def __exit__(self, *_: object) -> None:
        assert self._loop is not None
        assert self._thread is not None
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join(DEADLINE_S)
        assert not self._thread.is_alive()

    # --- Request handlers

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        path = request.raw_path.partition("?")[0]
        self.requests.append((request.method, request.raw_path, dict(request.headers)))
        faults = self.faults
        if faults.hang_times:
            faults.hang_times -= 1
            await self._stopping.wait()
        if faults.statuses:
            await request.read()
            return web.Response(status=faults.statuses.pop(0), body=b"", headers=faults.headers)
        if faults.location is not None:
            return web.Response(status=302, headers={"Location": faults.location})
        for route, handler in HANDLERS:
            pattern = re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", routes.DEFAULT_PREFIX + route.pattern)
            match = re.fullmatch(pattern, path)
            if match is not None and route.method == request.method:
                if (
                    self.token is not None
                    and route.method != "GET"
                    and request.headers.get("Authorization") != f"Bearer {self.token}"
                ):
                    return web.Response(status=401, body=b"")
                return await handler(self, request, match.groupdict())
        return web.Response(status=404, body=b"")

    def _json(self, value: Any, status: int = 200) -> web.Response:
        headers = {"Content-Encoding": self.faults.encoding} if self.faults.encoding else {}
        body = json.dumps(value).encode() if self.faults.body is None else self.faults.body
        return web.Response(
            status=status, body=body, content_type="application/json", headers=headers
        )

    def _build_record(self, stored: StoredPackage) -> dict[str, Any]:
        reported_ident = (
            stored.ident
            if self.faults.reported_ident is None
            else Ident.parse(self.faults.reported_ident)
        )
        checksum = stored.checksum
        if self.faults.matching_checksum:
            checksum = hashlib.blake2b(self._get_download_bytes(stored), digest_size=32).hexdigest()
        return {
            "ident": _ident_to_json(reported_ident),
            "target": TARGET,
            "checksum": checksum,
            "deps": [_ident_to_json(dependency) for dependency in stored.needs],
            "tdeps": [_ident_to_json(dependency) for dependency in stored.needs],
            "channels": sorted(stored.channels),
            "manifest": "",
            "config": "",
            "exposes": [],
            "yanked": stored.yanked,
        } | ({} if self.faults.size is None else {"size": self.faults.size})

    def _get_download_bytes(self, stored: StoredPackage) -> bytes:
        if self.faults.download_body is not None:
            return self.faults.download_body
        return (
            stored.data[:-1] + bytes([stored.data[-1] ^ 1]) if self.faults.flip_bit else stored.data
        )

    async def latest(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        requested = Ident(
            parts["origin"], parts["name"], parts.get("version"), parts.get("release")
        )
        candidates = [
            package
            for package in self.packages.values()
            if package.ident.satisfies(requested)
            and parts["channel"] in package.channels
            and (requested.is_full or package.yanked is None)
        ]
        if not candidates or request.query.get("target") != TARGET:
            return web.Response(status=404, body=b"")
        return self._json(
            self._build_record(max(candidates, key=lambda package: str(package.ident)))
        )

    async def download(self, request: web.Request, parts: dict[str, str]) -> web.StreamResponse:
        stored = self.packages.get(
            "/".join(parts[name] for name in ("origin", "name", "version", "release"))
        )
        if stored is None or str(stored.ident) in self.faults.lost:
            return web.Response(status=404, body=b"")
        faults, data, start = self.faults, self._get_download_bytes(stored), 0
        if faults.store is not None and routes.REDIRECT.items() <= request.query.items():
            return web.Response(status=307, headers={"Location": faults.store})
        await asyncio.sleep(faults.download_delay_s)
        range_header = request.headers.get("Range", "")
        is_partial = (
            bool(range_header)
            and not faults.no_range
            and request.headers.get("If-Range") == routes.etag(stored.checksum)
        )
        if is_partial:
            start = int(range_header.removeprefix("bytes=").removesuffix("-"))
            if start >= len(data):
                return web.Response(status=416, body=b"")
        if faults.endless_headers is not None:
            return await self._send_endless_headers(request, faults.endless_headers)
        response = web.StreamResponse(status=206 if is_partial else 200)
        response.headers[routes.X_FILENAME] = faults.file_name or stored.ident.archive_name(TARGET)
        if is_partial:
            first = start + 1 if faults.wrong_range else start
            response.headers["Content-Range"] = f"bytes {first}-{len(data) - 1}/{len(data)}"
        if not faults.no_range and not faults.endless:
            response.content_length = len(data) - start
        if faults.encoding:
            response.headers["Content-Encoding"] = faults.encoding
        await response.prepare(request)
        return await self._send_body(request, response, data[start:])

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
    ) -> web.StreamResponse:
        faults = self.faults
        assert request.transport is not None
        try:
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
                request.transport.close()
            else:
                for offset in range(0, len(data), COPY_CHUNK_SIZE):
                    await response.write(data[offset : offset + COPY_CHUNK_SIZE])
                await response.write_eof()
        except ConnectionError:
            pass
        return response

    async def upload(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        release = Ident(**parts)
        data = await request.read()
        stored = self.packages.get(str(release))
        if stored is not None:
            return web.Response(status=409, body=b"", headers={routes.X_CHECKSUM: stored.checksum})
        if hashlib.blake2b(data, digest_size=32).hexdigest() != request.query["checksum"]:
            return web.Response(status=422, body=b"ds:up:3")
        if data.startswith(b"HART-2"):  # Habitat's Builder rejects Stead's format.
            return web.Response(status=422, body=b"ds:up:0")
        self.add_bytes(data, release, (), "unstable")
        return web.Response(status=201, body=b"")

    async def package_channels(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        stored = self.packages.get(str(Ident(**parts)))
        names = [] if stored is None else sorted(stored.channels, reverse=True)
        return self._json(
            [
                {
                    "name": name,
                    "created_at": "2026-01-01T00:00:00.000000",
                    "promoted_at": "2026-01-02T00:00:00.000000",
                }
                for name in names
            ]
        )

    async def channel_list(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        return self._json(
            [{"name": name} for name in sorted(self.channels.get(parts["origin"], set()))]
        )

    async def channel_create(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        names = self.channels.setdefault(parts["origin"], {"stable", "unstable"})
        if parts["channel"] in names:
            return web.Response(status=409, body=b"")
        names.add(parts["channel"])
        return web.Response(status=201, body=b"")

    async def promote(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        return self._update_channel(parts, add=True)

    async def demote(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        return self._update_channel(parts, add=False)

    def _update_channel(self, parts: dict[str, str], *, add: bool) -> web.Response:
        channel = parts.pop("channel")
        stored = self.packages.get(str(Ident(**parts)))
        if not add and channel == "unstable":
            return web.Response(status=403, body=b"")
        if stored is None or channel not in self.channels.get(parts["origin"], set()):
            return web.Response(status=404, body=b"")
        if not add and channel not in stored.channels:
            return web.Response(status=400, body=b"")
        (stored.channels.add if add else stored.channels.remove)(channel)
        return web.Response(status=200, body=b"")

    async def search(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        return self._list_packages(request, lambda family: parts["query"] in str(family))

    async def list_origin(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        return self._list_packages(request, lambda family: family.origin == parts["origin"])

    def _list_packages(
        self, request: web.Request, matches: Callable[[Ident], bool]
    ) -> web.Response:
        families = sorted(
            {
                str(package.ident.family)
                for package in self.packages.values()
                if matches(package.ident.family)
            }
        )
        start = 0 if self.faults.circular_pages else int(request.query["range"])
        rows = [_ident_to_json(Ident.parse(text)) for text in families[start : start + routes.PAGE]]
        body = routes.page(rows, start=start, total=len(families))
        return self._json(body, routes.page_status(body))

    async def origin_create(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        name = (await request.json())["name"]
        if name in self.channels:
            return web.Response(status=409, body=b"")
        self.channels[name] = {"stable", "unstable"}
        return self._json(
            {"name": name, "owner_id": "1", "default_package_visibility": "public"}, 201
        )

    async def origin_show(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        if parts["origin"] not in self.channels:
            return web.Response(status=404, body=b"")
        return self._json(
            {
                "name": parts["origin"],
                "owner_id": "1",
                "owner_account": "ada",
                "default_package_visibility": "public",
            }
        )

    async def key_list(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        names = sorted((KeyName.parse(text) for text in self.keys), key=str, reverse=True)
        return self._json(
            [
                {"origin": key.name, "revision": key.revision, "location": ""}
                for key in names
                if key.name == parts["origin"]
            ]
        )

    async def key_upload(self, request: web.Request, parts: dict[str, str]) -> web.Response:
        if parts["origin"] not in self.channels:
            return web.Response(status=404, body=b"")
        name = f"{parts['origin']}-{parts['revision']}"
        if name in self.keys:
            return web.Response(status=409, body=b"")
        self.keys[name] = await request.text()
        return web.Response(status=201, body=b"")

    async def key_download(self, _request: web.Request, parts: dict[str, str]) -> web.Response:
        text = self.keys.get(f"{parts['origin']}-{parts['revision']}")
        if self.faults.key_text is not None:
            text = self.faults.key_text
        return web.Response(status=404, body=b"") if text is None else web.Response(text=text)


def _ident_to_json(release: Ident) -> dict[str, str | None]:
    return {
        "origin": release.origin,
        "name": release.name,
        "version": release.version,
        "release": release.release,
    }


Handler = Callable[[Simulator, web.Request, dict[str, str]], Awaitable[web.StreamResponse]]
HANDLERS: tuple[tuple[routes.Route, Handler], ...] = (
    (routes.ORIGIN_CREATE, Simulator.origin_create),
    (routes.ORIGIN_SHOW, Simulator.origin_show),
    (routes.KEY_LIST, Simulator.key_list),
    (routes.KEY_UPLOAD, Simulator.key_upload),
    (routes.KEY_DOWNLOAD, Simulator.key_download),
    (routes.SEARCH, Simulator.search),
    (routes.LIST_ORIGIN, Simulator.list_origin),
    (routes.UPLOAD, Simulator.upload),
    (routes.DOWNLOAD, Simulator.download),
    (routes.PACKAGE_CHANNELS, Simulator.package_channels),
    (routes.CHANNEL_LIST, Simulator.channel_list),
    (routes.CHANNEL_CREATE, Simulator.channel_create),
    (routes.CHANNEL_LATEST, Simulator.latest),
    (routes.CHANNEL_LATEST_OF_VERSION, Simulator.latest),
    (routes.CHANNEL_PACKAGE, Simulator.latest),
    (routes.PROMOTE, Simulator.promote),
    (routes.DEMOTE, Simulator.demote),
)


def create_trusted_keys(directory: Path, *origins: str) -> KeyCache:
    """Create a key cache that trusts the public keys of these origins."""
    cache = KeyCache(directory)
    for origin in origins:
        cache.store(key_of(origin).public)
    return cache
