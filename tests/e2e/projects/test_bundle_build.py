"""End-to-end tests of building the host bundle, the copy of Stead that is installed on hosts.

Without a prebuilt release, `stead up` builds each part of the bundle (the base, the reverse proxy
and the private network) when a host first needs it.
"""

import os
import sys
from pathlib import Path
from unittest.mock import patch

import pytest

from builder.conda.download import download_package
from builder.plan.source import LockSource
from builder.source.lock_files.locked import fetch_locked_packages
from builder.source.scheme import FetchContext
from hart.target import Target, host_target
from stead.bundle import archive, own_python, tools
from tests.support import release_builds
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.paths import PROJECT

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]

STEAD_ON_MACOS = (sys.executable, "-P", str(PROJECT / "tests/support/macos.py"))


def remove_prebuilt_release(laptop: Laptop) -> Laptop:
    """Give a laptop the downloads and the compiler cache of the other tests, but no bundle."""
    del laptop.env["STEAD_RELEASE"]
    laptop.env["XDG_CACHE_HOME"] = laptop.env["XDG_DATA_HOME"] = str(laptop.home / "cache")
    (shared := release_builds.COMPILER_CACHE / "stead/build").mkdir(parents=True, exist_ok=True)
    (laptop.home / "cache/stead").mkdir(parents=True)
    (laptop.home / "cache/stead/build").symlink_to(shared)
    return laptop


@pytest.fixture
def _downloads(tmp_path: Path) -> None:
    """Download what a Mac needs, because the lab cannot reach the package registries."""
    cache_dir = release_builds.COMPILER_CACHE / "stead"
    build_cache = archive.get_build_cache_dir(cache_dir)
    if not (build_cache / archive.COMPLETE_MARKER).exists():  # A cached release would not fill it.
        release_builds.run_release_script(PROJECT, tmp_path / "release")
    for name, sha256 in tools.read_pins("restic", host_target()).items():
        download_package(name, sha256, build_cache / "src", os.environ)
    python_dir = own_python.create_environment(tmp_path / "own-python", os.environ)
    environ = {**os.environ, "PATH": f"{python_dir}/bin:{os.environ['PATH']}"}
    context = FetchContext(plan_dir=archive.PLAN_DIR, cache=build_cache / "src", environ=environ)
    with patch("builder.source.lock_files.python.host_target", lambda: Target.AARCH64_DARWIN):
        fetch_locked_packages(LockSource(path="requirements.txt"), context.plan_dir, context, print)


def list_built_parts(laptop: Laptop) -> set[str]:
    return {path.parent.name for path in laptop.home.glob("cache/stead/bundles/*/*/sha256")}


@pytest.mark.usefixtures("_downloads")
def test_bundle_parts_are_built_on_demand_from_macos_and_linux(lab: Lab, tmp_path: Path) -> None:
    first, second = lab.boot(2, with_disk=True)
    lab.point_dns("greeter.test", first)
    ann = remove_prebuilt_release(Laptop(lab, tmp_path, tmp_path / "ann").create("greeter"))
    ann.stead("up", f"--host={first}", program=STEAD_ON_MACOS)
    assert list_built_parts(ann) == {"base", "private-network"}
    packages = lab.run(first, "ls /hab/pkgs/stead").stdout.split()
    assert packages == ["backup", "private-network", "stead"]
    assert lab.run(first, "ls ~deploy/.cache/stead").stdout == ""  # The host has compiled nothing.
    ann.stead("backup", program=STEAD_ON_MACOS)

    ann.commit()

    # Adding a domain requires the reverse proxy.
    bob = remove_prebuilt_release(ann.clone("bob"))
    bob.stead("up", "--domain=greeter.test", "--yes")
    assert list_built_parts(bob) == {"web-server"}
    page = lab.get(first, "greeter.test")
    assert not page.startswith("curl:")

    bob.commit()
    ann.git("pull", "--quiet", str(bob.folder))

    # A second host needs the reverse proxy, which this laptop has not built yet.
    ann.stead("host", "add", second, "--yes", program=STEAD_ON_MACOS)
    assert list_built_parts(ann) == {"base", "web-server", "private-network"}
    assert lab.get(second, "greeter.test").split()[0] == page.split()[0]
    ann.stead("status", program=STEAD_ON_MACOS)
