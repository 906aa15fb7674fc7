"""Fixtures that provide QEMU guests and the Stead releases to install on them."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import release_builds
from tests.support.build_cache import build_once
from tests.support.machines.guest import Guest, find_obstacle
from tests.support.machines.image import Platform, build_image
from tests.support.network_isolation import loopback_only
from tests.support.paths import PROJECT


def build_release(architecture: str) -> Path:
    """Return a cached release of the working tree for an architecture."""
    if architecture == os.uname().machine:
        return release_builds.build_current()

    def describe_inputs() -> list[str]:
        return [architecture, *release_builds.describe_inputs(*release_builds.SOURCES)]

    def build(entry: Path) -> None:
        command = [sys.executable, "-m", "stead.bundle.publish", entry]
        env = release_builds.release_environment() | {"ARCHITECTURES": architecture}
        subprocess.run(command, cwd=PROJECT, env=env, check=True)

    return build_once(release_builds.KIND, describe_inputs, build)


@pytest.fixture
def platform(request: pytest.FixtureRequest) -> Platform:
    """Return the test's parameter, or skip the test if such a guest cannot run here."""
    if reason := find_obstacle(request.param.architecture):
        pytest.skip(reason)
    return request.param


@pytest.fixture
def archive(platform: Platform) -> Path:
    """Return the archive of the release in STEAD_RELEASE, or else of the working tree."""
    release = Path(os.environ.get("STEAD_RELEASE") or build_release(platform.architecture))
    archives = list(release.resolve().glob(f"stead-*-{platform.architecture}-linux.tar.gz"))
    if not archives:
        pytest.skip(f"needs a release with an archive for {platform.architecture} in STEAD_RELEASE")
    return archives[0]


@pytest.fixture
def guest(platform: Platform, archive: Path, tmp_path: Path) -> Iterator[Guest]:
    """Return a guest that is switched off, and run the test in an isolated network.

    Everything that needs a download, including `archive`, is built before that.
    """
    image = build_image(platform)
    with loopback_only():
        machine = Guest(image, platform.architecture, tmp_path / "guest")
        try:
            yield machine
        finally:
            machine.cut_power()
            print(machine.read_console())  # pytest shows this if the test has failed.
