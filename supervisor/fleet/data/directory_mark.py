"""Mark a data directory with its generation and its checkpoint, in extended attributes.

The mark travels with a disk. It tells a volume that has been attached to a new host from leftover
data, and a new or unmounted directory from one that its service has emptied. A file would show up
among the service's own.

A *generation* is one line of the data, which each restore or move begins anew. A *checkpoint* dates
the data within it, and advances before each backup.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from steadlib.files import fsync_dir
from supervisor.fleet.core.data_reports import Checkpoint, Generation

ATTRIBUTE: Final = "user.stead.generation"
CHECKPOINT_ATTRIBUTE: Final = "user.stead.checkpoint"
CHECKPOINT_FORMAT: Final = re.compile(rb"([0-9a-f]{1,32}) (\d{1,15})")


class Mark(Struct, frozen=True):
    """What a directory says of itself. Without marks, only its inode identifies it."""

    is_supported: bool
    inode: int
    number: int | None = None
    token: str = ""

    def resolve(self, *candidates: Generation | None) -> Generation | None:
        """Return the marked generation, with its origin if it is among the candidates."""
        if self.number is None:
            return None
        for candidate in filter(None, candidates):
            if (candidate.number, candidate.token) == (self.number, self.token):
                return candidate
        return Generation(self.number, self.token)


def read_mark(directory: Path) -> Mark:
    try:
        inode = directory.stat().st_ino
    except OSError:
        return Mark(is_supported=True, inode=0)
    try:
        number, _, token = os.getxattr(directory, ATTRIBUTE).decode().partition(" ")
        return Mark(is_supported=True, inode=inode, number=int(number[:15]), token=token[:64])
    except ValueError:
        return Mark(is_supported=True, inode=inode)
    except OSError as error:
        return Mark(is_supported=error.errno == errno.ENODATA, inode=inode)


def write_mark(directory: Path, generation: Generation | None) -> bool:
    """Set or remove the mark, and return whether the directory has it."""
    with suppress(OSError):
        if generation is None:
            os.removexattr(directory, ATTRIBUTE)
        else:
            os.setxattr(directory, ATTRIBUTE, f"{generation.number} {generation.token}".encode())
            return True
    return False


def read_checkpoint_mark(directory: Path) -> Checkpoint | None:
    with suppress(OSError):
        if match := CHECKPOINT_FORMAT.fullmatch(os.getxattr(directory, CHECKPOINT_ATTRIBUTE)):
            return Checkpoint(match[1].decode(), int(match[2]))
    return None


def write_checkpoint_mark(directory: Path, checkpoint: Checkpoint) -> None:
    """Set the mark durably, or else remove it. An earlier one would look like reverted data."""
    value = f"{checkpoint.owner} {checkpoint.number}".encode()
    with suppress(OSError):
        try:
            os.setxattr(directory, CHECKPOINT_ATTRIBUTE, value)
        except OSError:
            os.removexattr(directory, CHECKPOINT_ATTRIBUTE)
        fsync_dir(directory)
