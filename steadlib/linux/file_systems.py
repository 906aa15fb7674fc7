"""Flush file systems, identify mounts, and handle hard links on overlays."""

from __future__ import annotations

import ctypes
import errno
import os
from pathlib import Path

from steadlib.linux.enter_view import call
from steadlib.linux.procfs import read_proc_file

# These constants are described in utimensat(2).
AT_FDCWD = -100
UTIME_NOW = (1 << 30) - 1
UTIME_OMIT = (1 << 30) - 2


def sync_file_system(directory: Path) -> None:
    """Write all pending changes of a directory's file system to disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        call(str(directory), "syncfs", fd)
    finally:
        os.close(fd)


def read_mount_id(fd: int) -> int:
    """Return the ID of the mount that holds an open file."""
    with open(f"/proc/self/fdinfo/{fd}", "rb", buffering=0) as file:
        return int(file.readall().partition(b"mnt_id:")[2].split()[0])


def may_split_hard_links(mount_id: int) -> bool:
    """Return whether a change to a hard link on a mount may turn the link into a separate file.

    An overlay without an index does this to the links in its lower layers.
    """
    for line in read_proc_file("/proc/self/mountinfo").split(b"\n"):
        if line.startswith(b"%d " % mount_id):
            kind, *_, options = line.partition(b" - ")[2].split()
            return b"overlay" in kind and not _has_index(options.split(b","))
    return True  # A chroot hides the mount.


def _has_index(options: list[bytes]) -> bool:
    # The kernel lists the option only if it differs from the default.
    is_default = read_proc_file("/sys/module/overlay/parameters/index").startswith(b"Y")
    return b"index=on" in options or (is_default and b"index=off" not in options)


def copy_to_upper_layer(fd: int) -> None:
    """Make an overlay copy an open file to its upper layer, unless the file cannot be changed.

    This sets only the access time, so it cannot undo a concurrent change to the file.
    """
    path = f"/proc/self/fd/{fd}"
    times = (ctypes.c_long * 4)(0, UTIME_NOW, 0, UTIME_OMIT)
    try:
        call(path, "utimensat", AT_FDCWD, path, times, 0)
    except OSError as error:
        if error.errno not in {errno.EPERM, errno.EROFS}:
            raise
