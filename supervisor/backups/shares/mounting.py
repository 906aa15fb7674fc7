"""Mount a service's files from a share on its data directory, and remove that mount.

Everything that knows the data directory then uses the share: processes, hooks, an image's volumes
and backups. The mount does not outlast a reboot, so each boot checks the share anew.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

from hart.runtime.local_files import NON_DATA_ENTRIES, SHARE_FILE
from steadlib.errors import UnavailableError
from steadlib.files import read_optional, walk, write_atomic
from steadlib.limits import KIB
from steadlib.linux.enter_view import AT_FDCWD, MS_BIND, call
from supervisor.backups.shares.probe import DATA, is_attached, is_mounted_from_share

# These flags of umount2(2) let it return at once, even if the share does not respond.
MNT_DETACH: Final = 2
UMOUNT_NOFOLLOW: Final = 8
# These are for statx(2), which `os` lacks in portable builds of Python.
AT_SYMLINK_NOFOLLOW: Final = 0x100
AT_STATX_FORCE_SYNC: Final = 0x2000
STATX_BASIC_STATS: Final = 0x7FF
STATX_SIZE_BYTES: Final = 256
PATH_MAX: Final = 4 * KIB


def attach(directory: Path, data_dir: Path) -> None:
    """Mount the files in a service's directory on a share."""
    write_atomic(data_dir.with_name(SHARE_FILE), os.fsencode(directory), mode=0o600)
    call(str(data_dir), "mount", str(directory / DATA), str(data_dir), None, MS_BIND, None)


def forget_share(data_dir: Path) -> None:
    data_dir.with_name(SHARE_FILE).unlink(missing_ok=True)


def find_share_dir(data_dir: Path) -> Path | None:
    """Return the service's directory on the attached share, or None if its data is local."""
    if not is_mounted_from_share(str(data_dir)):
        return None
    directory = os.fsdecode(read_optional(data_dir.with_name(SHARE_FILE), limit=PATH_MAX) or b"")
    if not (directory and is_attached(directory, str(data_dir))):
        cause = "is on a share that is no longer at its mount point"
        raise UnavailableError(str(data_dir), cause, next="mount that share again")
    return Path(directory)


def detach(data_dir: Path) -> None:
    """Remove the mount of a stopped service. A disk that an operator has mounted there stays."""
    while is_mounted_from_share(str(data_dir)):
        call(str(data_dir), "umount2", str(data_dir), MNT_DETACH | UMOUNT_NOFOLLOW)


def refresh_attributes(data_dir: Path) -> None:
    """Ask the server for each file's size and times, which NFS otherwise caches for a minute."""
    _refresh(str(data_dir))
    for path in data_dir.iterdir():
        if path.name in NON_DATA_ENTRIES:
            continue
        _refresh(str(path))
        if path.is_dir(follow_symlinks=False):
            for _, entry in walk(path):
                _refresh(entry.path)


def _refresh(path: str) -> None:
    result = ctypes.create_string_buffer(STATX_SIZE_BYTES)
    flags = AT_SYMLINK_NOFOLLOW | AT_STATX_FORCE_SYNC
    call(path, "statx", AT_FDCWD, path, flags, STATX_BASIC_STATS, result)
