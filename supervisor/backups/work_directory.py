"""Reach the working directory that is inside a data directory on a separate disk.

The service's user owns the data directory, so it can rename the working directory at any time and
put a link there. Root therefore opens and verifies it, and then uses only *pinned* paths, which
lead through that descriptor. They are valid while this process lives. The programs that it starts
as root can use them too, and those of other users can have one as their current directory.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.runtime.local_files import WORK_DIR_NAME
from steadlib.errors import ConflictError
from steadlib.files import fsync_dir, make_dirs, translate_os_errors

MODE: Final = 0o711  # A staged database server runs as the service's user, who must pass through.
NO_DESCRIPTOR: Final = "missing"  # Nothing exists under this name in /proc, or can be created.

# These stay open, one for each working directory. The keys are its path, device and inode.
_descriptors: dict[tuple[Path, int, int], int] = {}


def require_own(path: Path) -> None:
    """Raise ConflictError if a path exists, but is another user's or open to others right now."""
    with suppress(FileNotFoundError):
        _verify(path, path.lstat())


def create(data_dir: Path) -> Path:
    """Create the working directory unless it exists, and return its pinned path."""
    make_dirs(data_dir.parent, mode=0o755)
    make_dirs(data_dir, mode=MODE)
    path = data_dir / WORK_DIR_NAME
    with translate_os_errors(path):
        with suppress(FileExistsError):
            path.mkdir(mode=0o700)
            fsync_dir(data_dir)
        pinned = pin(data_dir, path)
        pinned.chmod(MODE)
    return pinned


def pin(data_dir: Path, path: Path) -> Path:
    """Return the pinned form of a path in the working directory, and any other path unchanged.

    If the working directory is missing, the result leads nowhere, even once that has changed.
    """
    work_dir = data_dir / WORK_DIR_NAME
    if not path.is_relative_to(work_dir):
        return path
    try:
        pinned = _get_pinned_path(_open(work_dir))
    except FileNotFoundError:
        pinned = _get_pinned_path(NO_DESCRIPTOR)
    return pinned / path.relative_to(work_dir)


def unpin(path: Path) -> Path:
    """Return the form of a path that is shown or stored."""
    for (work_dir, _, _), descriptor in _descriptors.items():
        if path.is_relative_to(pinned := _get_pinned_path(descriptor)):
            return work_dir / path.relative_to(pinned)
    return path


def _get_pinned_path(descriptor: int | str) -> Path:
    return Path(f"/proc/{os.getpid()}/fd/{descriptor}")


def _open(work_dir: Path) -> int:
    # With these flags, a link or a pipe is opened as itself, and then refused.
    descriptor = os.open(work_dir, os.O_PATH | os.O_NOFOLLOW)
    try:
        status = os.fstat(descriptor)
        _verify(work_dir, status)
        key = (work_dir, status.st_dev, status.st_ino)
        if key not in _descriptors:
            # The service can rename another of root's directories, which may hold its own files.
            for entry in _get_pinned_path(descriptor).iterdir():
                with suppress(FileNotFoundError):
                    _verify(work_dir / entry.name, entry.lstat())
            _descriptors[key] = os.dup(descriptor)
        return _descriptors[key]
    finally:
        os.close(descriptor)


def _verify(path: Path, status: os.stat_result) -> None:
    is_open = stat.S_ISDIR(status.st_mode) and status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if status.st_uid != os.geteuid() or stat.S_ISLNK(status.st_mode) or is_open:
        cause = "was not created by Stead, or other users can change it"
        raise ConflictError(str(path), cause, next="move it to another directory")
