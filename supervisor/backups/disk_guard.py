"""Keep a reserve of free disk space for the running services during a backup or a restore."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from steadlib.errors import StorageError
from steadlib.limits import GIB, MIB
from supervisor.backups import work_directory

RESERVE_MAX: Final = 2 * GIB


def compute_reserve(disk_size: int) -> int:
    return min(disk_size // 10, RESERVE_MAX)


class DiskGuard:
    """A free-space monitor for the disks that hold the given directories.

    A tenth of each disk, up to 2 GiB, is reserved for the running services. If a disk is already
    nearly full, half of its remaining space may be used, so that small backups still work. Work
    that repeats unattended sets `is_strict`, because it would fill the disk half by half.
    """

    def __init__(self, *directories: Path, is_strict: bool = False) -> None:
        usages = {directory: shutil.disk_usage(directory) for directory in directories}
        self._reserves = {
            directory: min(
                compute_reserve(usage.total), usage.total if is_strict else usage.free // 2
            )
            for directory, usage in usages.items()
        }

    def check(self) -> None:
        """Raise StorageError if a disk has reached its reserve."""
        for directory, reserve in self._reserves.items():
            if shutil.disk_usage(directory).free < reserve:
                cause = (
                    f"does not have enough free space: aborted to keep {reserve // MIB} MiB free "
                    "for the running services"
                )
                raise StorageError(
                    f"the disk containing {work_directory.unpin(directory)}",
                    cause,
                    next="free some space or enlarge the disk",
                )
