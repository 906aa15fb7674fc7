"""Tests of `DiskGuard`, which stops a backup's subprocess before it fills the disk."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from steadlib.errors import StorageError
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import run_guarded


def test_a_program_is_stopped_when_the_disk_reaches_its_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disk has room for 100 files, and a tenth of it is reserved."""
    monkeypatch.setattr(
        shutil,
        "disk_usage",
        lambda path: SimpleNamespace(total=100, free=100 - len(list(path.iterdir()))),
    )
    guard = DiskGuard(tmp_path)
    assert run_guarded(["sh", "-c", "touch $(seq 90); sleep 0.2"], cwd=tmp_path, guard=guard).ok
    with pytest.raises(StorageError, match="does not have enough free space"):
        run_guarded(["sh", "-c", "touch 91; exec sleep 600"], cwd=tmp_path, guard=guard)
    # A new guard on a nearly full disk allows half of the remaining space to be used.
    assert run_guarded(
        ["sh", "-c", "touch 92; sleep 0.2"], cwd=tmp_path, guard=DiskGuard(tmp_path)
    ).ok, "a small backup still works"
