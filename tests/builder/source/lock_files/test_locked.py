"""What is refused before a package manager sees the lock file."""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.plan.lock_kinds import KINDS
from builder.plan.source import LockSource
from builder.source.lock_files.locked import fetch_locked_packages
from builder.source.scheme import FetchContext
from steadlib.errors import FormatError

NAMES = [name.replace("*", "") for kind in KINDS for name in kind.files]
MAY_BE_EMPTY = ("requirements.txt", "go.sum", "go.work.sum")


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [(name, b"\xff\xfea\0\n\0", "UTF-16") for name in NAMES]
    + [(name, b"\n", "is empty") for name in NAMES if name not in MAY_BE_EMPTY],
)
def test_a_lock_file_that_cannot_be_read_is_an_error(
    name: str, content: bytes, cause: str, tmp_path: Path
) -> None:
    """Never an application without packages. What a failed download or a full disk leaves is
    empty.
    """
    (tmp_path / name).write_bytes(content)
    around = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ={})
    with pytest.raises(FormatError, match=cause) as caught:
        fetch_locked_packages(LockSource(path=name), tmp_path, around, [].append)
    assert name in caught.value.thing
