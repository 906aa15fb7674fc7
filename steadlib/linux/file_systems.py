"""Identify and flush the file system that holds a file."""

from __future__ import annotations

import os
from pathlib import Path

from steadlib.linux.enter_view import call


def sync_file_system(directory: Path) -> None:
    """Write all pending changes of a directory's file system to disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        call(str(directory), "syncfs", fd)
    finally:
        os.close(fd)


def read_mount_id(fd: int) -> int:
    """Return the ID of the mount that holds an open file."""
    return int(Path(f"/proc/self/fdinfo/{fd}").read_text().partition("mnt_id:")[2].split()[0])


def may_be_overlay(fd: int) -> bool:
    """Return whether an open file is on an overlay, or on a mount that a chroot hides."""
    prefix = b"%d " % read_mount_id(fd)
    for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n"):
        if line.startswith(prefix):
            # The type follows the hyphen. It is `overlay` or `fuse.fuse-overlayfs`.
            return b"overlay" in line.partition(b" - ")[2].split()[0]
    return True
