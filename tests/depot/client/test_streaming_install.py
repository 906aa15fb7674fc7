"""Tests for unpacking a package while it is still downloading.

If this streaming installation fails, the client falls back to installing the complete file.
"""

from __future__ import annotations

import io
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from depot.client import artifacts, install
from depot.client.artifacts import KeyMissingError
from depot.client.early_install import GrowingFile
from steadlib.errors import TrustError
from tests.support.depot.install_host import APP, Host, simulator
from tests.support.depot.simulator import Simulator
from tests.support.errors import raises_error

__all__ = ["simulator"]


def test_reader_blocks_until_more_data_arrives(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"first\nsecond\n")
    growing = GrowingFile(path)
    # `grow` announces how many bytes have arrived in total: here, just the first line.
    growing.grow(6)
    reader = io.BufferedReader(growing)
    assert reader.readline() == b"first\n"
    with ThreadPoolExecutor(1) as thread:
        second = thread.submit(reader.read, 7)
        # Only three of the seven requested bytes have arrived.
        growing.grow(9)
        assert not second.done()
        growing.grow(13)
        assert second.result() == b"second\n"
        end = thread.submit(reader.read, 1)
        growing.end()
        assert end.result() == b""
    assert reader.seek(0, io.SEEK_END) == 13


def test_reader_raises_if_the_download_fails(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"half")
    growing = GrowingFile(path)
    growing.grow(4)
    growing.end(failed=True)
    with raises_error("unavailable", thing="download"):
        io.BufferedReader(growing).read()


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [True, False])
async def test_package_is_installed_while_downloading_despite_an_interruption(
    tmp_path: Path, simulator: Simulator, blocks: bool, monkeypatch
) -> None:
    """`open_artifact` is disabled to prove that the cached file is not read a second time."""
    host = Host(tmp_path, simulator, "acme")
    # `blocks` selects Stead's package format instead of Habitat's.
    host.publish("acme/app", blocks=blocks, files={"data": bytes(5_000_000)})
    # Abort the download once, after 300 bytes.
    simulator.faults.cut_at, simulator.faults.cut_times = 300, 1
    monkeypatch.setattr(artifacts, "open_artifact", None)
    report = await host.install("acme/app")
    assert report.new == [APP]
    assert (report.package.path / "data").stat().st_size == 5_000_000
    assert [path.name for path in host.tree.root.artifacts.iterdir()] == [
        APP.archive_name(report.package.metadata.target)
    ]
    assert isinstance(host.events[-1], install.Installed)


@pytest.mark.asyncio
async def test_missing_key_is_reported_and_nothing_is_installed(
    tmp_path: Path, simulator: Simulator
) -> None:
    host = Host(tmp_path, simulator)
    host.publish("acme/app", blocks=True)
    with raises_error("key_not_fetched", key="acme-20260101000000") as caught:
        await host.install("acme/app")
    assert isinstance(caught.value, KeyMissingError)
    assert host.tree.list() == []


def list_open_files(directory: Path) -> list[str]:
    paths = (os.path.realpath(entry) for entry in Path("/proc/self/fd").iterdir())
    return [path for path in paths if path.startswith(str(directory))]


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [True, False])
async def test_corrupt_package_is_downloaded_once_and_leaks_no_files_or_threads(
    tmp_path: Path, simulator: Simulator, blocks: bool
) -> None:
    """The depot's checksum matches the corrupt bytes, so only the signature check fails."""
    host = Host(tmp_path, simulator, "acme")
    data = host.publish("acme/app", blocks=blocks, files={"data": bytes(5_000_000)}).read_bytes()
    simulator.substitute(data[:-1] + bytes([data[-1] ^ 1]))
    simulator.faults.is_habitat = True  # Without a size, the header is not fetched separately.
    with pytest.raises(TrustError, match="corrupt or was tampered with"):
        await host.install("acme/app")
    assert len(simulator.find_requests("/download")) == 1
    assert not host.cache_path(APP).exists()
    assert host.tree.list() == []
    for thread in [candidate for candidate in threading.enumerate() if "install" in candidate.name]:
        thread.join(30)  # The thread exits shortly after its job finishes.
        assert not thread.is_alive()
    assert list_open_files(tmp_path) == []
