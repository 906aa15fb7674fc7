"""Copy files, using reflinks if the file system supports them (btrfs, XFS, ZFS).

A reflinked copy shares its blocks with the original until either file is modified.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
import sys
from pathlib import Path
from typing import Final

from steadlib.limits import KIB

FICLONE: Final = 0x40049409  # Defined in linux/fs.h.
CLONE_MIN: Final = 32 * KIB  # Copying a smaller file takes no longer than attempting a reflink.


def copy_file(source: Path | str, target: Path | str) -> None:
    """Copy a file like `shutil.copyfile`, using a reflink if possible."""
    if sys.platform != "linux" or not _clone(source, target):
        shutil.copyfile(source, target)


def copy_with_status(source: Path | str, target: Path | str) -> None:
    """Copy a file with its mode and timestamps, like `shutil.copy2`.

    `target` must be a file path. This function can be used as the `copy_function` of
    `shutil.copytree`.
    """
    copy_file(source, target)
    shutil.copystat(source, target)


def _clone(source: Path | str, target: Path | str) -> bool:
    """Try to create a reflink, and return whether it succeeded.

    An existing file is never replaced. Errors are ignored here and left for the regular copy to
    report.
    """
    try:
        source_stat = os.stat(source)  # noqa: PTH116
        if not stat.S_ISREG(source_stat.st_mode) or source_stat.st_size < CLONE_MIN:
            return False
        with open(source, "rb", buffering=0) as original, open(target, "xb", buffering=0) as copy:
            fcntl.ioctl(copy, FICLONE, original.fileno())
    except OSError:
        return False
    return True
