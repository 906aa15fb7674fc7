"""Installing what is still downloaded: the reader waits, and a failure leads to the usual way."""

from __future__ import annotations

import io
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from depot.client import artifacts, install
from depot.client.early_install import GrowingFile
from steadlib.errors import TrustError, UnavailableError
from tests.support.depot.install_host import APP, Host, simulator
from tests.support.depot.simulator import Simulator

__all__ = ["simulator"]


def test_a_reader_waits_for_what_is_not_there_yet(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"first\nsecond\n")
    growing = GrowingFile(path)
    growing.grow(6)
    reader = io.BufferedReader(growing)
    assert reader.readline() == b"first\n"
    with ThreadPoolExecutor(1) as thread:
        second = thread.submit(reader.read, 7)
        growing.grow(9)
        assert not second.done()
        growing.grow(13)
        assert second.result() == b"second\n"
        end = thread.submit(reader.read, 1)
        growing.end()
        assert end.result() == b""
    assert reader.seek(0, io.SEEK_END) == 13


def test_a_reader_learns_that_the_rest_never_comes(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"half")
    growing = GrowingFile(path)
    growing.grow(4)
    growing.end(failed=True)
    with pytest.raises(UnavailableError, match="was interrupted before"):
        io.BufferedReader(growing).read()


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [True, False])
async def test_a_package_is_installed_from_its_download(
    tmp_path: Path, simulator: Simulator, blocks: bool, monkeypatch
) -> None:
    """Nothing is read again: the file is in the cache, and was not checked there. An interruption
    does no harm.
    """
    host = Host(tmp_path, simulator, "acme")
    host.publish("acme/app", blocks=blocks, files={"data": bytes(5_000_000)})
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
async def test_a_package_that_cannot_be_installed_so_says_why(
    tmp_path: Path, simulator: Simulator
) -> None:
    """The missing key is named with the command to get it, and nothing is left."""
    host = Host(tmp_path, simulator)
    host.publish("acme/app", blocks=True)
    with pytest.raises(
        TrustError, match=r"is not in .* so packages signed with it cannot be installed"
    ):
        await host.install("acme/app")
    assert host.tree.list() == []


def open_below(directory: Path) -> list[str]:
    found = (os.path.realpath(entry) for entry in Path("/proc/self/fd").iterdir())
    return [path for path in found if path.startswith(str(directory))]


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [True, False])
async def test_a_damaged_package_is_downloaded_once(
    tmp_path: Path, simulator: Simulator, blocks: bool
) -> None:
    """Its record names the checksum of the wrong bytes. Nothing stays: no file, no thread, nothing
    that is open.
    """
    host = Host(tmp_path, simulator, "acme")
    host.publish("acme/app", blocks=blocks, files={"data": bytes(5_000_000)})
    simulator.faults.flip = simulator.faults.honest_lie = True
    with pytest.raises(TrustError, match="corrupt or was tampered with"):
        await host.install("acme/app")
    assert len(simulator.asked("/download")) == 1
    assert not host.cached(APP).exists()
    assert host.tree.list() == []
    for thread in [each for each in threading.enumerate() if "install" in each.name]:
        thread.join(30)  # it ends soon after its job
        assert not thread.is_alive()
    assert open_below(tmp_path) == []
