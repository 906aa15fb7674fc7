"""Tests for copying files with reflinks, falling back to a regular copy."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
from pathlib import Path

import pytest

from builder.source.file_copy import CLONE_MIN, FICLONE, copy_file, copy_with_status

DATA = b"x" * CLONE_MIN


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source").write_bytes(DATA)
    return tmp_path / "source"


def test_a_reflink_is_not_followed_by_a_copy(source: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The fake reflink writes only three bytes, so a full copy afterwards would be noticed."""

    def clone(copy, request: int, original: int) -> None:
        assert request == FICLONE
        copy.write(os.read(original, 3))

    monkeypatch.setattr(fcntl, "ioctl", clone)
    copy_file(source, source.with_name("copy"))
    assert source.with_name("copy").read_bytes() == DATA[:3]


@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.EXDEV, errno.EINVAL])
def test_without_reflinks_the_content_is_copied(
    source: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(fcntl, "ioctl", refuse)
    source.chmod(0o750)
    os.utime(source, (100, 100))
    copy_with_status(source, copy := source.with_name("copy"))
    assert (copy.read_bytes(), copy.stat().st_mode, copy.stat().st_mtime) == (
        DATA,
        source.stat().st_mode,
        100,
    )


def test_copy_overwrites_the_destination_but_rejects_the_same_file(source: Path) -> None:
    source.with_name("copy").write_bytes(DATA * 2)
    copy_file(source, source.with_name("copy"))
    with pytest.raises(shutil.SameFileError):
        copy_file(source, source)
    assert source.with_name("copy").read_bytes() == source.read_bytes() == DATA
