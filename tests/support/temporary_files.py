"""Helpers for temporary directories. The suites prefer a tmpfs, where `fsync` is free."""

from __future__ import annotations

import os
from pathlib import Path

TMPFS = Path("/dev/shm")


def is_tmpfs_usable(needed_gib: int, path: Path = TMPFS) -> bool:
    """Return whether the tmpfs is writable, large enough, and allows executables.

    Containers often limit it to 64 MiB, and some systems mount it with `noexec`.
    """
    try:
        stats = os.statvfs(path)
    except OSError:
        return False
    return (
        os.access(path, os.W_OK)
        and not stats.f_flag & os.ST_NOEXEC
        and stats.f_bavail * stats.f_frsize >= needed_gib << 30
    )


def make_world_accessible(directory: Path) -> None:
    """Make a temporary directory accessible to other users, which pytest prevents by default."""
    for path in (directory, *directory.parents):
        if "/pytest-of-" in str(path):
            path.chmod(0o755)
