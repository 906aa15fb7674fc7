"""Fixtures for end-to-end tests that deploy projects to disposable Debian hosts."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import debian, release_builds
from tests.support.certificates import pebble
from tests.support.lab.apt_mirror import build_mirror
from tests.support.lab.lab import PACKAGES, Lab, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop
from tests.support.lab.unpacked_bundle import unpack_bundle


@pytest.fixture(scope="session")
def release() -> Path:
    """Build the hosts' release from the working tree, unless STEAD_TEST_RELEASE names one."""
    if directory := os.environ.get("STEAD_TEST_RELEASE"):
        return Path(directory)
    return release_builds.build_current()


@pytest.fixture(scope="session")
def old_release() -> Path:
    """Build the first Stead release that supports projects."""
    return release_builds.build_released("ef783e63")


@pytest.fixture(scope="session")
def system() -> Path:
    """Return the root file system of the test hosts, a minimal Debian without Python."""
    if reason := find_skip_reason():
        pytest.skip(reason)
    root = debian.minimal_system(*PACKAGES)
    pebble.programs()  # The lab's network cannot reach Go's module proxy.
    build_mirror(root)  # Nor can most tests reach Debian's mirror.
    assert not list(root.glob("usr/bin/python*"))
    return root


@pytest.fixture
def lab(system: Path, tmp_path: Path) -> Iterator[Lab]:
    """Yield an isolated network in which the test can boot hosts."""
    (tmp_path / "lab").mkdir()
    with create_lab(tmp_path / "lab", system) as new_lab:
        yield new_lab


@pytest.fixture
def ann(lab: Lab, release: Path, tmp_path: Path, request: pytest.FixtureRequest) -> Laptop:
    """Return the laptop of Ann, the developer who runs the `stead` commands.

    To save time, her hosts get an unpacked bundle and her database servers are already built,
    unless the test is marked `cold`.
    """
    if request.node.get_closest_marker("cold"):
        return Laptop(lab, release, tmp_path / "ann")
    bundle = unpack_bundle(release)
    lab.layers.insert(0, bundle.layer)
    laptop = Laptop(lab, bundle.release, tmp_path / "ann")
    laptop.uses_cached_servers = True
    return laptop
