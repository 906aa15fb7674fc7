"""Where tests keep their files: fast ones in memory, where `fsync` waits for no disk."""

from __future__ import annotations

import os
from pathlib import Path

MEMORY = Path("/dev/shm")
ENOUGH = 1 << 30  # bytes; a run of all fast tests takes a tenth


def in_memory(place: Path = MEMORY) -> bool:
    """Whether tests can work there: containers often have 64 MiB, and some systems run no program
    from it.
    """
    try:
        found = os.statvfs(place)
    except OSError:
        return False
    return (
        os.access(place, os.W_OK)
        and not found.f_flag & os.ST_NOEXEC
        and found.f_bavail * found.f_frsize >= ENOUGH
    )


def let_others_reach(directory: Path) -> None:
    """pytest closes its directories to other users."""
    for path in (directory, *directory.parents):
        if "/pytest-of-" in str(path):
            path.chmod(0o755)
