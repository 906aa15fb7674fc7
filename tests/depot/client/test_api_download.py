"""Tests for how the depot client downloads, resumes and verifies a package file.

A depot is a package server. These tests use one behind a proxy, which injects the failures in
`simulator.faults` and logs each request as (method, path, headers). An ident is a release's full
name, and a record is its JSON metadata. A `.part` file holds an incomplete download.
"""

import asyncio
import hashlib
import random
from dataclasses import replace
from pathlib import Path
from unittest.mock import ANY

import pytest

from depot.client.api import Depot
from depot.client.download import DownloadLimits
from depot.client.requests import ClientSettings
from depot.client.retry import is_too_slow
from hart.ident import Ident
from steadlib.errors import (
    LimitError,
    NotFoundError,
    StorageError,
    UnavailableError,
)
from tests.support.depot.client_factory import (
    APP,
    FAST_SETTINGS,
    IMPATIENT_SETTINGS,
    ClientFactory,
    build_artifact,
)
from tests.support.depot.install_host import simulator
from tests.support.depot.simulator import TARGET, Simulator
from tests.support.errors import raises_error
from tests.support.packages.building import list_entry_names

__all__ = ["simulator"]  # Fixtures.


async def fetch(depot: Depot, cache_dir: Path, release: Ident = APP) -> Path:
    return await depot.download(release, target=TARGET, into=cache_dir)


# --- The cache directory


@pytest.mark.asyncio
async def test_download_is_named_after_the_ident_and_reports_progress(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    progress_calls: list[tuple[int, int | None]] = []
    async with ClientFactory(simulator).client() as depot:
        path = await depot.download(
            APP,
            target=TARGET,
            into=cache_dir,
            progress=lambda done, total, /: progress_calls.append((done, total)),
        )
    assert path.read_bytes() == stored.data
    assert list_entry_names(cache_dir) == [APP.archive_name(TARGET)]
    assert path.stat().st_mode & 0o777 == 0o644
    assert progress_calls[-1] == (len(stored.data), len(stored.data))


@pytest.mark.asyncio
async def test_cached_file_is_not_downloaded_again(simulator: Simulator, tmp_path: Path) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    async with ClientFactory(simulator).client() as depot:
        await fetch(depot, tmp_path / "cache")
        await fetch(depot, tmp_path / "cache")
    assert len(simulator.find_requests("/download")) == 1


@pytest.mark.slow
@pytest.mark.asyncio
async def test_concurrent_downloads_of_a_file_share_one_request(
    simulator: Simulator, tmp_path: Path
) -> None:
    data = random.Random(1).randbytes(2_000_000)
    simulator.add_bytes(data, APP, ())
    async with ClientFactory(simulator).client() as depot:
        paths = await asyncio.gather(*(fetch(depot, tmp_path / "cache") for _ in range(8)))
    assert {hashlib.sha256(path.read_bytes()).digest() for path in paths} == {
        hashlib.sha256(data).digest()
    }
    assert len(simulator.find_requests("/download")) == 1
    assert list_entry_names(tmp_path / "cache") == [APP.archive_name(TARGET)]


@pytest.mark.asyncio
async def test_part_file_symlink_is_not_followed(simulator: Simulator, tmp_path: Path) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    victim = tmp_path / "victim"
    victim.write_text("precious")
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").symlink_to(victim)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(StorageError):
            await fetch(depot, cache_dir)
    assert victim.read_text() == "precious"


@pytest.mark.asyncio
async def test_missing_record_or_file_raises_not_found_error(
    simulator: Simulator, tmp_path: Path
) -> None:
    async with ClientFactory(simulator).client() as depot:
        with raises_error("not_found", thing="acme/app/1.0/20260101000000"):
            await fetch(depot, tmp_path / "cache")
        simulator.add(build_artifact(tmp_path / "made"))
        # The release now has a record, but its download returns 404.
        simulator.faults.lost = {str(APP)}
        with pytest.raises(NotFoundError):
            await fetch(depot, tmp_path / "cache")
    assert list_entry_names(tmp_path / "cache") == []


# --- Resuming


@pytest.mark.asyncio
async def test_interrupted_download_resumes_with_range_requests(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    # Abort the first two responses after 100 bytes each.
    simulator.faults.cut_at, simulator.faults.cut_times = 100, 2
    async with ClientFactory(simulator).client() as depot:
        path = await fetch(depot, tmp_path / "cache")
    assert path.read_bytes() == stored.data
    assert simulator.list_download_ranges() == [None, "bytes=100-", "bytes=200-"]


@pytest.mark.asyncio
async def test_later_download_resumes_from_the_part_file(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    # All three attempts are aborted after 50 bytes, which leaves 150 bytes in the part file.
    simulator.faults.cut_at, simulator.faults.cut_times = 50, 3
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError, match=r"closed the connection|cut"):
            await fetch(depot, cache_dir)
        assert list_entry_names(cache_dir) == [f".{APP.archive_name(TARGET)}.part"]
        path = await fetch(depot, cache_dir)
    assert path.read_bytes() == stored.data
    assert simulator.requests[-1][2]["Range"] == "bytes=150-"


@pytest.mark.asyncio
async def test_complete_part_file_is_not_downloaded_again(
    simulator: Simulator, tmp_path: Path
) -> None:
    """A process that is killed just before the rename leaves such a file."""
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").write_bytes(stored.data)
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, cache_dir)).read_bytes() == stored.data
    assert simulator.find_requests("/download") == []


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "part_content", [b"rubbish", bytes(10_000_000)], ids=["short", "longer than the file"]
)
@pytest.mark.parametrize("no_range", [False, True])
async def test_corrupt_part_file_is_discarded(
    simulator: Simulator, tmp_path: Path, part_content: bytes, no_range: bool
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.no_range = simulator.faults.is_habitat = no_range
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").write_bytes(part_content)
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, cache_dir)).read_bytes() == stored.data
    assert list_entry_names(cache_dir) == [APP.archive_name(TARGET)]


@pytest.mark.asyncio
async def test_download_restarts_if_the_depot_does_not_support_ranges(
    simulator: Simulator, tmp_path: Path
) -> None:
    """Habitat's Builder supports neither Range nor Content-Length."""
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.no_range = simulator.faults.is_habitat = True
    simulator.faults.cut_at, simulator.faults.cut_times = 60, 1
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == stored.data
    # The second response has the whole file, so no third request is needed.
    assert simulator.list_download_ranges() == [None, "bytes=60-"]


@pytest.mark.asyncio
async def test_download_restarts_if_the_range_has_a_wrong_offset(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.wrong_range = True
    simulator.faults.cut_at, simulator.faults.cut_times = 40, 1
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == stored.data
    assert simulator.list_download_ranges() == [None, "bytes=40-", None]


@pytest.mark.asyncio
async def test_cancelled_download_can_be_resumed(simulator: Simulator, tmp_path: Path) -> None:
    """Cancellation keeps the part file and releases its lock."""
    data = random.Random(2).randbytes(500_000)
    simulator.add_bytes(data, APP, needs=())
    simulator.faults.cut_at, simulator.faults.cut_times = 300_000, 1
    started = asyncio.Event()

    async def sleep(_wait_s: float) -> None:
        started.set()
        await asyncio.Event().wait()

    async with Depot(simulator.url, pace=FAST_SETTINGS, sleep=sleep) as depot:
        task = asyncio.ensure_future(fetch(depot, tmp_path / "cache"))
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == data
    assert simulator.requests[-1][2]["Range"] == "bytes=300000-"


# --- Invalid and oversized responses


@pytest.mark.asyncio
async def test_download_with_a_wrong_checksum_is_rejected_and_deleted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.flip_bit = True
    async with ClientFactory(simulator).client() as depot:
        with raises_error("trust", expected=ANY, got=ANY):
            await fetch(depot, tmp_path / "cache")
    assert list_entry_names(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_endless_download_stops_at_the_size_limit_and_is_deleted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless = simulator.faults.is_habitat = True
    pace = ClientSettings(
        read_s=1, backoff=FAST_SETTINGS.backoff, download_limits=DownloadLimits(size=1_000_000)
    )
    async with ClientFactory(simulator).client(pace=pace) as depot:
        with pytest.raises(LimitError):
            await fetch(depot, tmp_path / "cache")
    assert list_entry_names(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_endless_download_stops_at_the_size_in_the_record(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless, simulator.faults.size = True, len(stored.data)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(LimitError, match=str(len(stored.data))):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.asyncio
async def test_content_length_that_differs_from_the_record_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    # The record claims this size, but the response has the file's real length.
    simulator.faults.size = 10**6
    async with ClientFactory(simulator).client() as depot:
        with raises_error("trust", reason="wrong_size"):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.asyncio
async def test_content_length_over_the_limit_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.is_habitat = True
    async with ClientFactory(simulator).client(
        pace=ClientSettings(download_limits=DownloadLimits(size=10))
    ) as depot:
        with pytest.raises(LimitError):
            await fetch(depot, tmp_path / "cache")
    assert list_entry_names(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_path_traversal_in_the_filename_header_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.file_name = "../../etc/passwd"
    async with ClientFactory(simulator).client() as depot:
        with raises_error("trust", reason="other_file"):
            await fetch(depot, tmp_path / "cache")
    assert list_entry_names(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_compressed_download_is_rejected(simulator: Simulator, tmp_path: Path) -> None:
    """The body could be a decompression bomb."""
    simulator.add(build_artifact(tmp_path / "made"))
    async with ClientFactory(simulator).client() as depot:
        record = await depot.package(APP, target=TARGET)
        assert record is not None
        simulator.faults.encoding = "br"
        with raises_error("format", reason="compressed"):
            await depot.download_record(record, into=tmp_path / "cache")


# --- Slow responses


def test_transfer_rate_is_checked_only_after_a_full_window() -> None:
    """A brief stall must not abort a download."""
    assert not is_too_slow(size=0, elapsed_s=59.0, rate_min=1000, window_s=60)
    assert is_too_slow(size=59_999, elapsed_s=60.0, rate_min=1000, window_s=60)
    assert not is_too_slow(size=60_000, elapsed_s=60.0, rate_min=1000, window_s=60)


@pytest.mark.asyncio
async def test_download_below_the_minimum_rate_is_aborted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.trickle = True
    async with ClientFactory(simulator).client(pace=IMPATIENT_SETTINGS) as depot:
        with raises_error("unavailable", reason="too_slow"):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("head", [b"HTTP/1.1 102 Processing\r\n\r\n", b"x"])
async def test_download_times_out_if_the_headers_never_complete(
    simulator: Simulator, tmp_path: Path, head: bytes
) -> None:
    """Neither 1xx responses nor slowly arriving header bytes extend the deadline."""
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless_headers = head
    async with (
        asyncio.timeout(20),
        ClientFactory(simulator).client(pace=replace(IMPATIENT_SETTINGS, request_s=0.3)) as depot,
    ):
        with raises_error("unavailable", silent=True):
            await fetch(depot, tmp_path / "cache")
