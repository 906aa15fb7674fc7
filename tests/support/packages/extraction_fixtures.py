"""Fixtures that extract a package archive and detect changes outside the target directory.

A test module that imports `unpack` must also import `canary`, on which `unpack` depends.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hart.archive.extract import extract
from steadlib.errors import FormatError, SteadError
from tests.support.packages import hostile_archives
from tests.support.packages.hostile_archives import IDENT, Canary

Unpack = Callable[..., Path]


@pytest.fixture
def canary(tmp_path: Path) -> Iterator[Canary]:
    """Place files around the target directory, and check afterwards that nothing there changed."""
    canary_files = Canary()
    for name in ("canary", "into-neighbour/canary", "1.0/canary"):
        canary_files.add(tmp_path / name)
    (tmp_path / "into").mkdir()
    canary_files.before = canary_files.snapshot()
    names = hostile_archives.list_tree(tmp_path)
    yield canary_files
    assert canary_files.snapshot() == canary_files.before, "a file outside the target has changed"
    outside = {
        name for name in hostile_archives.list_tree(tmp_path) if not name.startswith("into/")
    }
    assert outside == names, f"added or removed outside the target: {outside ^ names}"


@pytest.fixture
def unpack(tmp_path: Path, canary: Canary) -> Unpack:
    def run(payload: bytes, **options: object) -> Path:
        extract(io.BytesIO(payload), tmp_path / "into", IDENT, **options)  # type: ignore[arg-type]
        return tmp_path / "into"

    return run


def assert_rejected(
    unpack: Unpack,
    payload: bytes,
    message: str,
    *,
    error: type[SteadError] = FormatError,
    **options: object,
) -> None:
    with pytest.raises(error, match=message):
        unpack(payload, **options)
