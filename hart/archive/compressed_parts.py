"""Reuse compressed parts of a package's previous archive when building the next release.

A small index file maps content hashes to positions in the previous archive. The checksum of a part
is verified before the part is reused. If the previous archive is missing, or the compression
library or its settings have changed, everything is compressed again. The output is the same with
and without reuse.
"""

from __future__ import annotations

import os
import sys
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple

import msgpack

from steadlib.files import make_dirs, write_atomic

DIGEST_SIZE: Final = 32  # In bytes, as in the index of Stead's format.
LIBRARY: Final = "liblzma"


class PartLocation(NamedTuple):
    """The position and the checksum of a compressed part in an archive."""

    start: int
    length: int
    digest: bytes


class CompressedParts:
    """An index of the parts in the previous archive and in the one being written.

    An instance is shared by several threads.
    """

    def __init__(self, file: Path) -> None:
        self._file = file  # The index file.
        self._archive = ""  # The path of the previous archive.
        self._settings = ""
        self._previous_parts: dict[bytes, PartLocation] = {}
        self._new_parts: dict[bytes, PartLocation] = {}

    def begin(self, settings: str) -> None:
        """Start a new archive, and load the previous index if its settings match."""
        self._settings = f"{settings} {identify_library()}"
        self._new_parts = {}
        self._previous_parts = {}
        try:
            archive, previous_settings, rows = msgpack.unpackb(self._file.read_bytes())
            if previous_settings == self._settings:
                self._previous_parts = {
                    bytes(key): PartLocation(*location) for key, *location in rows
                }
                self._archive = str(archive)
        except OSError, ValueError, TypeError, msgpack.UnpackException:
            return  # The index is missing or corrupt.

    def find(self, key: bytes) -> bytes | None:
        """Return a compressed part from the previous archive, or None if it is unavailable."""
        location = self._previous_parts.get(key)
        if location is None:
            return None
        try:
            archive = os.open(self._archive, os.O_RDONLY | os.O_CLOEXEC)
        except OSError, ValueError:
            return None
        try:
            packed = os.pread(archive, location.length, location.start)
        except OSError, TypeError, OverflowError, MemoryError:  # The index may be damaged.
            return None
        finally:
            os.close(archive)
        return packed if compute_digest(packed) == location.digest else None

    def get_digest(self, key: bytes) -> bytes:
        """Return the checksum of a part that `find` has returned."""
        return self._previous_parts[key].digest

    def add(self, key: bytes, start: int, packed: bytes, digest: bytes = b"") -> None:
        """Record a part that was written `start` bytes after the archive's header."""
        self._new_parts[key] = PartLocation(start, len(packed), digest or compute_digest(packed))

    def keep(self, archive: Path, header_size: int) -> None:
        """Save the index of a finished archive whose header is `header_size` bytes long."""
        rows = [
            (key, header_size + location.start, location.length, location.digest)
            for key, location in self._new_parts.items()
        ]
        make_dirs(self._file.parent)
        write_atomic(self._file, msgpack.packb([str(archive), self._settings, rows]), durable=False)


def compute_digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=DIGEST_SIZE).digest()


def identify_library() -> str:
    """Identify the loaded compression library, whose output may vary between versions."""
    if sys.platform != "linux":
        return sys.version
    with open("/proc/self/maps", encoding="utf-8", errors="replace") as maps:
        return next((line.split()[-1] for line in maps if LIBRARY in line), sys.version)
