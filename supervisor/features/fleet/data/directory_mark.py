"""Mark a data directory with the generation of its data, in an extended attribute.

The mark travels with a disk. It tells a volume that has been attached to a new host from leftover
data, and a new or unmounted directory from one that its service has emptied. A file would show up
among the service's own.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from supervisor.features.fleet.core.data_reports import Generation

ATTRIBUTE: Final = "user.stead.generation"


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
