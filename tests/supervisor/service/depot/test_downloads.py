"""Tests for tracking which releases the supervisor downloaded itself.

The supervisor owns these releases and may clean them up, unless a user also installs them. `select`
returns the owned ones among the given releases. `settle_downloads` returns the recent downloads
that no service has used yet, which are protected from cleanup.
"""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from depot.cli.binlink import binlink
from depot.cli.install import install
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import SteadError
from supervisor.service.depot.depot_access import Depots
from tests.support.depot.simulator import Simulator, create_trusted_keys, ident, make_package

APP, LIB = ident("acme/app"), ident("acme/lib")


@pytest.fixture
def depot(tmp_path: Path) -> Iterator[Simulator]:
    with Simulator() as depot:
        depot.add(make_package(tmp_path, "acme/lib"))
        depot.add(make_package(tmp_path, "acme/app", needs=(LIB,)))
        yield depot


@pytest.fixture
def host(tmp_path: Path, depot: Simulator) -> Depots:
    root = Root(tmp_path / "root")
    keys = create_trusted_keys(root.keys, "acme")
    return Depots(InstalledTree(root), keys, {"STEAD_DEPOT_URL": depot.url}, switch=False)


def download(host: Depots) -> None:
    asyncio.run(host.install(None, APP.family, channel="stable"))


def test_a_download_is_owned_and_is_protected_until_it_is_used(host: Depots) -> None:
    download(host)
    assert host.downloads.select([APP, LIB]) == {APP, LIB}
    assert host.settle_downloads(in_use=[]) == {APP}
    assert not host.settle_downloads(in_use=[APP])


def test_an_archive_that_was_already_in_the_cache_is_not_owned(
    host: Depots, tmp_path: Path
) -> None:
    name = APP.archive_name(host.tree.target)
    host.tree.root.artifacts.mkdir()
    (tmp_path / name).rename(host.tree.root.artifacts / name)
    download(host)
    assert host.downloads.select([APP, LIB]) == {LIB}


def test_a_user_takes_over_a_release_by_installing_or_linking_it(host: Depots) -> None:
    download(host)
    root = host.tree.root.path
    CliRunner().invoke(install, [str(APP), "--offline", f"--root={root}"])
    assert host.downloads.select([APP, LIB]) == {LIB}
    CliRunner().invoke(binlink, [str(LIB), f"--root={root}", f"--dest={root}/bin"])
    assert not host.downloads.select([APP, LIB])


def test_the_files_of_a_failed_download_stay_only_for_a_retry(
    host: Depots, depot: Simulator
) -> None:
    # The application downloads, but its dependency is missing.
    depot.faults.lost = {str(LIB)}
    with pytest.raises(SteadError):
        download(host)
    host.downloads.delete_orphaned_archives(keep=host.settle_downloads(in_use=[]))
    assert list(host.tree.root.artifacts.iterdir())
    host.downloads.delete_orphaned_archives()
    assert not list(host.tree.root.artifacts.iterdir())
    assert not host.downloads.list_archive_names()


@pytest.mark.slow
def test_a_release_stays_while_any_process_runs_in_it(host: Depots) -> None:
    download(host)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=host.tree.root.package(APP)):
        # `remove_unused` returns the releases that it has removed.
        assert not host.tree.remove_unused([APP, LIB])
    assert host.tree.remove_unused([APP, LIB]) == (APP, LIB)


def test_a_file_is_read_without_installing_its_release(
    host: Depots, depot: Simulator, tmp_path: Path
) -> None:
    depot.add(make_package(tmp_path, "acme/db", files={"NOTE": b"text"}))
    release, scratch = ident("acme/db"), tmp_path / "scratch"
    assert asyncio.run(host.fetch_file(None, release, "NOTE", host.keys, scratch)) == b"text"
    assert host.tree.find(release) is None
