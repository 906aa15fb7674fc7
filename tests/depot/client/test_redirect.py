"""Downloads that a depot redirects to its object store."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.client.transport import store_url
from steadlib.errors import TrustError
from tests.support.depot.simulator import TARGET, Simulator, Stored, make_package

SIGNED = "/packages/blobs/aa?X-Amz-Credential=key%2F20260102%2Fs3&X-Amz-Signature=0a1b"


@pytest.mark.parametrize(
    ("base", "location", "followed"),
    [
        ("https://depot.example", f"https://s3.example{SIGNED}", True),
        ("http://depot.example", f"https://s3.example{SIGNED}", True),
        ("http://depot.example", f"http://s3.example{SIGNED}", True),
        ("https://depot.example", f"http://s3.example{SIGNED}", False),
        ("https://depot.example", "https://name:password@s3.example/", False),
        ("https://depot.example", "/elsewhere", False),
        ("https://depot.example", "file:///etc/passwd", False),
        ("https://depot.example", "https://[::1/", False),
        ("https://depot.example", "", False),
    ],
)
def test_a_redirect_never_leads_out_of_tls(base: str, location: str, followed: bool) -> None:
    """What is followed keeps each character: they are signed."""
    found = store_url(base, location)
    assert (found and str(found)) == (location if followed else None)


@asynccontextmanager
async def store(
    data: bytes, *, status: int = 200, cut_at: int | None = None
) -> AsyncIterator[tuple[str, list[web.Request]]]:
    """A server with one object, its URL, and the requests that it got."""
    got: list[web.Request] = []

    async def serve(request: web.Request) -> web.StreamResponse:
        got.append(request)
        part = request.http_range
        if status != 200:
            return web.Response(status=status, text="<Error>expired</Error>")
        response = web.StreamResponse(status=206 if part.start else 200)
        if part.start:
            response.headers["Content-Range"] = f"bytes {part.start}-{len(data) - 1}/{len(data)}"
        response.content_length = len(data[part])
        await response.prepare(request)
        await response.write(data[part][:cut_at])
        if cut_at is not None and request.transport is not None:
            request.transport.close()
        return response

    app = web.Application()
    app.router.add_get("/{tail:.*}", serve)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.05)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}{SIGNED}", got
    finally:
        await runner.cleanup()


def package(simulator: Simulator, directory: Path) -> Stored:
    return simulator.add(make_package(directory, "acme/app/1.0", files={"data": bytes(100_000)}))


def client(url: str, **more: Any) -> Depot:
    return Depot(
        url,
        token="secret",
        pace=ClientSettings(
            connect_s=2, read_s=2, request_s=2, backoff=Backoff(tries=3, first_s=0.01)
        ),
        **more,
    )


@pytest.mark.asyncio
async def test_the_object_store_gets_no_token(tmp_path: Path) -> None:
    """Its URL is the permission. The depot sends no byte of the package, and a partial download is
    continued.
    """
    async with Simulator() as simulator:
        stored = package(simulator, tmp_path)
        async with store(bytes(stored.data)) as (url, got), client(simulator.url) as depot:
            simulator.faults.store = url
            simulator.faults.instead = b"not from here"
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
        (request,) = got
        assert (request.raw_path, request.headers["Range"]) == (SIGNED, "bytes=1000-")
        assert request.headers.keys() <= {
            "Host",
            "Accept",
            "Accept-Encoding",
            "User-Agent",
            "Range",
        }


@pytest.mark.asyncio
@pytest.mark.parametrize("fault", ["away", "expired", "cut"])
async def test_the_depot_sends_what_its_object_store_does_not(tmp_path: Path, fault: str) -> None:
    """Such as where only the depot can reach the store. The next downloads do not try it again."""
    async with Simulator() as simulator:
        stored = package(simulator, tmp_path)
        failing = store(
            bytes(stored.data),
            status=403 if fault == "expired" else 200,
            cut_at=70_000 if fault == "cut" else None,
        )
        async with failing as (url, got), client(simulator.url) as depot:
            simulator.faults.store = "http://127.0.0.1:9/" if fault == "away" else url
            for folder in ("one", "two"):
                path = await depot.download(stored.ident, target=TARGET, into=tmp_path / folder)
                assert path.read_bytes() == stored.data
        assert len(got) == (0 if fault == "away" else 1)
        asked = ["redirect" in line for line in simulator.asked("/download")]
        assert asked == [True, False, False]


@pytest.mark.asyncio
async def test_other_bytes_in_the_object_store_are_never_used(tmp_path: Path) -> None:
    """The client checks the whole file in any case."""
    async with Simulator() as simulator:
        stored = package(simulator, tmp_path)
        async with store(bytes(len(stored.data))) as (url, _), client(simulator.url) as depot:
            simulator.faults.store = url
            with pytest.raises(TrustError, match="checksum does not match"):
                await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
        assert list((tmp_path / "cache").iterdir()) == []
