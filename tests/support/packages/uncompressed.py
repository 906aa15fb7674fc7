"""Packages whose archives hold their data uncompressed: xz needs half a second for each megabyte of
random data.
"""

from __future__ import annotations

import zlib
from pathlib import Path
from typing import BinaryIO

from hart.archive.pack import Packing
from hart.archive.tar_writer import TarWriter
from hart.ident import Ident

PIECE = 65536  # the most that LZMA2 has in one uncompressed chunk


def pack_stored(tree: Path, ident: Ident, out: BinaryIO, *, mtime: int) -> None:
    """As `hart.archive.pack.pack`."""
    # it does what an XzWriter does
    archive = TarWriter(StoredXz(out), mtime)  # type: ignore[arg-type]
    packing = Packing(tree, ident, archive)
    packing.metafiles()
    packing.others()
    archive.finish()


class StoredXz:
    """One xz stream of uncompressed LZMA2 chunks."""

    def __init__(self, out: BinaryIO) -> None:
        self.out, self.given, self.written, self.check = out, 0, 0, 0
        self.waiting = bytearray()
        self.flags = b"\0\1"  # CRC32
        self._put(b"\xfd7zXZ\0" + sealed(self.flags))
        self._put(sealed(b"\2\0\x21\1\x08\0\0\0"))

    def write(self, data: bytes, *, apart: bool = False) -> None:
        self.given += len(data)
        self.check = zlib.crc32(data, self.check)
        self.waiting += data
        while len(self.waiting) >= PIECE:
            self._chunk(PIECE)

    def _chunk(self, size: int) -> None:
        kind = b"\1" if self.written == 24 else b"\2"  # the first one resets the dictionary
        self._put(kind + (size - 1).to_bytes(2, "big") + self.waiting[:size])
        del self.waiting[:size]

    def finish(self) -> None:
        if self.waiting:
            self._chunk(len(self.waiting))
        packed = self.written - 12 + 1  # the block with its header and end mark
        self._put(b"\0" + bytes(-packed % 4) + self.check.to_bytes(4, "little"))
        index = b"\0\1" + number(packed + 4) + number(self.given)
        index += bytes(-len(index) % 4)
        self._put(sealed(index))
        self._put(
            zlib.crc32(tail := (len(index) // 4).to_bytes(4, "little") + self.flags).to_bytes(
                4, "little"
            )
            + tail
            + b"YZ"
        )

    def _put(self, data: bytes) -> None:
        self.written += len(data)
        self.out.write(data)


def sealed(data: bytes) -> bytes:
    return data + zlib.crc32(data).to_bytes(4, "little")


def number(value: int) -> bytes:
    return bytes([value & 127 | 128]) + number(value >> 7) if value > 127 else bytes([value])
