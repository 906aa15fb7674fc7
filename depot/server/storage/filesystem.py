"""A check that the depot's data is not on a network file system.

SQLite's locks and shared memory do not work across hosts.
"""

from __future__ import annotations

import re
from pathlib import PurePath

from steadlib.errors import StorageError

NETWORK_FILESYSTEMS = frozenset(
    {
        "nfs",
        "nfs4",
        "cifs",
        "smb3",
        "smbfs",
        "afs",
        "ceph",
        "glusterfs",
        "lustre",
        "fuse.sshfs",
        "fuse.glusterfs",
        "fuse.s3fs",
    }
)


def get_filesystem_type(path: PurePath, mountinfo: str) -> str | None:
    """Return the type of the file system that holds an absolute path, or None if unknown.

    `mountinfo` is the content of /proc/self/mountinfo (see proc(5)).
    """
    best_depth = -1
    best_type: str | None = None
    # A line looks like `36 35 98:0 / /mnt/data rw,noatime - ext4 /dev/sda1 rw`. The fifth field is
    # the mount point, and the type follows the hyphen.
    for line in mountinfo.splitlines():
        before, separator, after = line.partition(" - ")
        fields = before.split()
        if not separator or len(fields) < 5 or not after:
            continue
        mount_point = PurePath(_unescape(fields[4]))
        depth = len(mount_point.parts)
        # A later mount hides earlier ones at the same mount point.
        if path.is_relative_to(mount_point) and depth >= best_depth:
            best_depth = depth
            best_type = after.split()[0]
    return best_type


def _unescape(field: str) -> str:
    r"""Decode the octal escapes in a mountinfo field, such as `\040` for a space."""
    return re.sub(r"\\(?P<octal>[0-7]{3})", lambda match: chr(int(match["octal"], 8)), field)


def check_local(path: PurePath, mountinfo: str) -> None:
    """Raise StorageError if the path is on a network file system."""
    kind = get_filesystem_type(path, mountinfo)
    if kind in NETWORK_FILESYSTEMS:
        raise StorageError(
            str(path),
            f"is on a network file system ({kind})",
            next="choose a local disk with --data DIR",
        )
