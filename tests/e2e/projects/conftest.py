"""Test hosts, and the releases that are deployed to them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import debian, release_builds
from tests.support.certificates import pebble
from tests.support.lab.lab import PACKAGES, Lab, find_skip_reason, lab
from tests.support.lab.laptop import Laptop


@pytest.fixture(scope="session")
def release() -> Path:
    return release_builds.build_current()


@pytest.fixture(scope="session")
def old_release() -> Path:
    """Build the first release that has projects."""
    return release_builds.build_released("ef783e63")


@pytest.fixture(scope="session")
def system() -> Path:
    if reason := find_skip_reason():
        pytest.skip(reason)
    root = debian.minimal_system(*PACKAGES)
    pebble.programs()  # The lab's network cannot reach Go's module proxy.
    assert not list(root.glob("usr/bin/python*"))
    return root


@pytest.fixture
def hosts(system: Path, tmp_path: Path) -> Iterator[Lab]:
    (tmp_path / "lab").mkdir()
    with lab(tmp_path / "lab", system) as made:
        yield made


@pytest.fixture
def ann(hosts: Lab, release: Path, tmp_path: Path) -> Laptop:
    return Laptop(hosts, release, tmp_path / "ann")
