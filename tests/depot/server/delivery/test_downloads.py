"""Tests for package downloads: ranges, caching and corrupt blobs (stored package files)."""

from __future__ import annotations

import asyncio
import io
import random
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from depot import routes
from depot.server.delivery.downloads import VerifiedBlobs, _send_and_verify, parse_range
from steadlib import limits
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot


@asynccontextmanager
async def depot_with_package(
    directory: Path, size: int = 600_000
) -> AsyncIterator[tuple[RunningDepot, Artifact]]:
    async with running_depot(directory / "data") as depot:
        token, package = (
            await depot.create_acme_origin(),
            artifact(directory, content=random.Random(size).randbytes(size)),
        )
        assert (await depot.upload(package, token)).status == 201
        yield depot, package


def get_blob_path(depot: RunningDepot, package: Artifact) -> Path:
    return depot.store.directory / "blobs" / package.checksum[:2] / package.checksum


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        # None selects the whole file, and an empty range is unsatisfiable.
        (None, None),
        ("bytes=0-", range(10)),
        ("bytes=3-5", range(3, 6)),
        ("bytes=3-100", range(3, 10)),
        ("bytes=-4", range(6, 10)),
        ("bytes=-100", range(10)),
        ("bytes=10-", range(0)),
        ("bytes=-0", range(10, 10)),
        ("bytes=5-3", None),
        ("bytes=0-1,3-4", None),
        ("bytes=-", None),
        ("lines=0-1", None),
        ("bytes=a-b", None),
        ("bytes=" + "9" * 30 + "-", None),
    ],
)
def test_range_header_is_parsed_according_to_the_rfc(
    header: str | None, expected: range | None
) -> None:
    """Malformed and multipart ranges are ignored. A range past the end is unsatisfiable."""
    assert parse_range(header, size=10) == expected


@given(st.text(max_size=30), st.integers(0, 100))
def test_parsed_range_is_always_within_the_file(header: str, size: int) -> None:
    byte_range = parse_range(header, size) or parse_range(f"bytes={header}", size)
    assert byte_range is None or (byte_range.start >= 0 and byte_range.stop <= size)


def test_blob_verification_expires_and_applies_only_to_the_same_file(tmp_path: Path) -> None:
    now = [0.0]
    verified = VerifiedBlobs(lambda: now[0])
    one, two = tmp_path / "one", tmp_path / "two"
    one.write_bytes(b"x")
    two.write_bytes(b"xy")
    verified.add("name", one.stat())
    assert verified.is_verified("name", one.stat())
    assert not verified.is_verified("name", two.stat())
    assert not verified.is_verified("other", one.stat())
    now[0] = limits.BLOB_REVERIFY_S
    assert not verified.is_verified("name", one.stat())


def test_verified_blob_cache_evicts_the_oldest_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "VERIFIED_BLOBS_MAX", 2)
    verified = VerifiedBlobs(lambda: 0.0)
    for name in ("a", "b", "c"):
        verified.add(name, tmp_path.stat())
    assert [verified.is_verified(name, tmp_path.stat()) for name in ("a", "b", "c")] == [
        False,
        True,
        True,
    ]


@pytest.mark.asyncio
async def test_download_has_filename_length_checksum_and_etag_headers(tmp_path: Path) -> None:
    """The first download is hashed while it is sent. The second uses sendfile and must match."""
    async with depot_with_package(tmp_path) as (depot, package):
        for _ in range(2):
            response = await depot.request(
                routes.DOWNLOAD,
                query={"target": str(package.target)},
                **ident_params(package.ident),
            )
            assert response.status == 200
            assert response.data == package.data
            assert response.headers["Content-Length"] == str(len(package.data))
            assert response.headers["Content-Type"] == "application/octet-stream"
            assert response.headers[routes.X_FILENAME] == package.ident.archive_name("x86_64-linux")
            assert response.headers[routes.X_CHECKSUM] == package.checksum
            assert response.headers["ETag"] == routes.etag(package.checksum)
            assert (
                response.headers["Content-Disposition"]
                == f'attachment; filename="{response.headers[routes.X_FILENAME]}"'
            )
            assert response.headers["Cache-Control"] == routes.CACHE_YEAR


@pytest.mark.asyncio
async def test_head_request_returns_only_headers(tmp_path: Path) -> None:
    async with depot_with_package(tmp_path) as (depot, package):
        response = await depot.request(
            routes.DOWNLOAD, method="HEAD", **ident_params(package.ident)
        )
        assert (response.status, response.data, response.headers["Content-Length"]) == (
            200,
            b"",
            str(len(package.data)),
        )


@pytest.mark.asyncio
@pytest.mark.parametrize("range_header", ["bytes=0-9", "bytes=99999999-"])
async def test_head_request_ignores_range(tmp_path: Path, range_header: str) -> None:
    """RFC 9110, section 14.2, defines Range only for GET."""
    async with depot_with_package(tmp_path) as (depot, package):
        response = await depot.request(
            routes.DOWNLOAD,
            method="HEAD",
            headers={"Range": range_header},
            **ident_params(package.ident),
        )
        assert (response.status, response.headers["Content-Length"]) == (
            200,
            str(len(package.data)),
        )
        assert "Content-Range" not in response.headers


@pytest.mark.asyncio
async def test_response_varies_by_user_agent_unless_the_url_has_a_target(tmp_path: Path) -> None:
    """Otherwise a shared cache could serve a package for the wrong platform."""
    async with depot_with_package(tmp_path) as (depot, package):
        for route in (routes.DOWNLOAD, routes.PACKAGE, routes.LATEST):
            params = {
                name: text
                for name, text in ident_params(package.ident).items()
                if f"{{{name}}}" in route.pattern
            }
            assert (await depot.request(route, **params)).headers["Vary"] == "User-Agent"
            assert (
                "Vary"
                not in (
                    await depot.request(route, query={"target": str(package.target)}, **params)
                ).headers
            )
        unchanged = await depot.request(
            routes.DOWNLOAD, headers={"If-None-Match": "*"}, **ident_params(package.ident)
        )
        assert (unchanged.status, unchanged.headers["Vary"]) == (304, "User-Agent")


@pytest.mark.asyncio
async def test_404_response_is_not_cacheable(tmp_path: Path) -> None:
    """A cached 404 would reach other platforms and would outlive a later upload."""
    async with depot_with_package(tmp_path) as (depot, package):
        for query in ({"target": "aarch64-linux"}, None):
            for accept in ("*/*", routes.PROBLEM_JSON):
                absent = {**ident_params(package.ident), "name": "absent"}
                response = await depot.request(
                    routes.DOWNLOAD, query=query, headers={"Accept": accept}, **absent
                )
                assert (response.status, response.headers["Cache-Control"]) == (
                    404,
                    routes.NO_CACHE,
                )


@pytest.mark.asyncio
async def test_download_can_be_resumed_with_if_range(tmp_path: Path) -> None:
    async with depot_with_package(tmp_path) as (depot, package):
        half = len(package.data) // 2
        for tag, status, data in (
            (routes.etag(package.checksum), 206, package.data[half:]),
            (routes.etag("0" * 64), 200, package.data),
        ):
            headers = {"Range": f"bytes={half}-", "If-Range": tag}
            response = await depot.request(
                routes.DOWNLOAD, headers=headers, **ident_params(package.ident)
            )
            assert (response.status, response.data) == (status, data)
            if status == 206:
                assert (
                    response.headers["Content-Range"]
                    == f"bytes {half}-{len(package.data) - 1}/{len(package.data)}"
                )
        response = await depot.request(
            routes.DOWNLOAD,
            headers={"Range": f"bytes={len(package.data)}-"},
            **ident_params(package.ident),
        )
        assert (response.status, response.headers["Content-Range"]) == (
            416,
            f"bytes */{len(package.data)}",
        )


@pytest.mark.asyncio
async def test_matching_etag_returns_304(tmp_path: Path) -> None:
    async with depot_with_package(tmp_path) as (depot, package):
        for tag in (routes.etag(package.checksum), f'W/{routes.etag(package.checksum)}, "x"', "*"):
            response = await depot.request(
                routes.DOWNLOAD, headers={"If-None-Match": tag}, **ident_params(package.ident)
            )
            assert (response.status, response.data) == (304, b"")
        response = await depot.request(
            routes.DOWNLOAD, headers={"If-None-Match": '"other"'}, **ident_params(package.ident)
        )
        assert response.status == 200


@pytest.mark.asyncio
@pytest.mark.parametrize("offset", [0, -1])
async def test_corrupt_blob_is_never_served_completely(
    tmp_path: Path, offset: int, capfd: pytest.CaptureFixture[str]
) -> None:
    """The depot closes the connection before the last block and logs the blob's checksum."""
    async with depot_with_package(tmp_path) as (depot, package):
        path = get_blob_path(depot, package)
        corrupted = bytearray(path.read_bytes())
        corrupted[offset] ^= 1
        path.write_bytes(corrupted)
        for _ in range(2):
            with pytest.raises(aiohttp.ClientPayloadError):
                await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
    assert package.checksum in capfd.readouterr().err


@pytest.mark.asyncio
async def test_truncated_or_missing_blob_returns_an_error_status(tmp_path: Path) -> None:
    async with depot_with_package(tmp_path) as (depot, package):
        path = get_blob_path(depot, package)
        path.write_bytes(b"short")
        assert (await depot.request(routes.DOWNLOAD, **ident_params(package.ident))).status == 500
        path.unlink()
        assert (await depot.request(routes.DOWNLOAD, **ident_params(package.ident))).status == 404


@pytest.mark.asyncio
async def test_cancelled_download_waits_for_its_reader_thread() -> None:
    """If the file were closed early, the thread could read another download's reused descriptor."""
    reading, resume = threading.Event(), threading.Event()

    class SlowDisk(io.BytesIO):
        def read(self, size: int | None = -1, /) -> bytes:
            reading.set()
            assert resume.wait(20)
            return super().read(size)

    blob = SlowDisk(b"x")
    sending = asyncio.ensure_future(_send_and_verify(web.StreamResponse(), blob, ""))
    assert await asyncio.to_thread(reading.wait, 20)
    sending.cancel()
    finished, _ = await asyncio.wait([sending], timeout=0.1)
    resume.set()
    assert not finished
    with pytest.raises(asyncio.CancelledError):
        await sending


@pytest.mark.slow
@pytest.mark.asyncio
async def test_client_disconnect_does_not_affect_later_downloads(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with depot_with_package(tmp_path, 6_000_000) as (depot, package):
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
            path = depot.prefix + routes.DOWNLOAD.path(**ident_params(package.ident))
            writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            await reader.read(1000)
            writer.transport.abort()
        result = await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
        assert result.data == package.data
    assert "request.bug" not in capfd.readouterr().err
