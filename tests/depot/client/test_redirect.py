"""Tests for downloads that the depot redirects to a presigned URL of its object store."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest
from aiohttp import web

from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.client.transport import store_url
from tests.support.depot.simulator import TARGET, Simulator, StoredPackage, make_package
from tests.support.errors import raises_error

PRESIGNED_PATH = "/packages/blobs/aa?X-Amz-Credential=key%2F20260102%2Fs3&X-Amz-Signature=0a1b"


@pytest.mark.parametrize(
    ("base", "location", "followed"),
    [
        ("https://depot.example", f"https://s3.example{PRESIGNED_PATH}", True),
        ("http://depot.example", f"https://s3.example{PRESIGNED_PATH}", True),
        ("http://depot.example", f"http://s3.example{PRESIGNED_PATH}", True),
        ("https://depot.example", f"http://s3.example{PRESIGNED_PATH}", False),
        ("https://depot.example", "https://name:password@s3.example/", False),
        ("https://depot.example", "/elsewhere", False),
        ("https://depot.example", "file:///etc/passwd", False),
        ("https://depot.example", "https://[::1/", False),
        ("https://depot.example", "", False),
    ],
)
def test_only_safe_redirects_are_followed(base: str, location: str, followed: bool) -> None:
    """A redirect must not downgrade to HTTP. The URL is signed, so it must be used unchanged."""
    url = store_url(base, location)
    if followed:
        assert str(url) == location
    else:
        assert url is None


@asynccontextmanager
async def serve_object(
    data: bytes, *, status: int = 200, cut_at: int | None = None
) -> AsyncIterator[tuple[str, list[web.Request]]]:
    """Serve one object, and yield its URL and the list of received requests."""
    store_requests: list[web.Request] = []

    async def serve(request: web.Request) -> web.StreamResponse:
        store_requests.append(request)
        byte_range = request.http_range
        if status != 200:
            return web.Response(status=status, text="<Error>expired</Error>")
        response = web.StreamResponse(status=206 if byte_range.start else 200)
        if byte_range.start:
            response.headers["Content-Range"] = (
                f"bytes {byte_range.start}-{len(data) - 1}/{len(data)}"
            )
        response.content_length = len(data[byte_range])
        await response.prepare(request)
        await response.write(data[byte_range][:cut_at])
        if cut_at is not None and request.transport is not None:
            request.transport.close()
        return response

    app = web.Application()
    app.router.add_get("/{tail:.*}", serve)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.05)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}{PRESIGNED_PATH}", store_requests
    finally:
        await runner.cleanup()


def add_package(simulator: Simulator, directory: Path) -> StoredPackage:
    return simulator.add(make_package(directory, "acme/app/1.0", files={"data": bytes(100_000)}))


def create_client(url: str, **options: Any) -> Depot:
    return Depot(
        url,
        token="secret",
        pace=ClientSettings(
            connect_s=2, read_s=2, request_s=2, backoff=Backoff(tries=3, first_s=0.01)
        ),
        **options,
    )


@pytest.mark.asyncio
async def test_token_is_not_sent_to_the_object_store(tmp_path: Path) -> None:
    """The presigned URL grants access. The client also resumes a partial download from it."""
    async with Simulator() as simulator:
        stored = add_package(simulator, tmp_path)
        async with (
            serve_object(bytes(stored.data)) as (url, store_requests),
            create_client(simulator.url) as depot,
        ):
            # The depot redirects to the store. It would send wrong bytes if it served the file
            # itself.
            simulator.faults.store = url
            simulator.faults.download_body = b"not from here"
            record = await depot.package(stored.ident, target=TARGET)
            assert record is not None
            record = replace(record, checksum=stored.checksum)
            (tmp_path / "cache").mkdir()
            (tmp_path / "cache" / f".{stored.ident.archive_name(TARGET)}.part").write_bytes(
                stored.data[:1000]
            )
            path = await depot.download_record(record, into=tmp_path / "cache")
        assert path.read_bytes() == stored.data
        assert all(
            headers["Authorization"] == "Bearer secret" for _, _, headers in simulator.requests
        )
        (request,) = store_requests
        assert (request.raw_path, request.headers["Range"]) == (PRESIGNED_PATH, "bytes=1000-")
        assert request.headers.keys() <= {
            "Host",
            "Accept",
            "Accept-Encoding",
            "User-Agent",
            "Range",
        }


@pytest.mark.asyncio
@pytest.mark.parametrize("fault", ["unreachable", "expired", "cut"])
async def test_download_falls_back_to_the_depot_if_the_object_store_fails(
    tmp_path: Path, fault: str
) -> None:
    """The store may be reachable only from the depot, so later downloads do not try it again."""
    async with Simulator() as simulator:
        stored = add_package(simulator, tmp_path)
        failing = serve_object(
            bytes(stored.data),
            status=403 if fault == "expired" else 200,
            cut_at=70_000 if fault == "cut" else None,
        )
        async with failing as (url, store_requests), create_client(simulator.url) as depot:
            simulator.faults.store = "http://127.0.0.1:9/" if fault == "unreachable" else url
            for folder in ("one", "two"):
                path = await depot.download(stored.ident, target=TARGET, into=tmp_path / folder)
                assert path.read_bytes() == stored.data
        assert len(store_requests) == (0 if fault == "unreachable" else 1)
        allowed_redirect = ["redirect" in line for line in simulator.find_requests("/download")]
        # The requests are the first attempt, its fallback and the second download.
        assert allowed_redirect == [True, False, False]


@pytest.mark.asyncio
async def test_corrupt_download_from_the_object_store_is_rejected(tmp_path: Path) -> None:
    async with Simulator() as simulator:
        stored = add_package(simulator, tmp_path)
        async with (
            serve_object(bytes(len(stored.data))) as (url, _),
            create_client(simulator.url) as depot,
        ):
            simulator.faults.store = url
            with raises_error("trust", expected=ANY, got=ANY):
                await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
        assert list((tmp_path / "cache").iterdir()) == []
