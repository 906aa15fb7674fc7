"""Write valid xz package archives without compressing the data.

This keeps tests fast, because xz takes half a second per megabyte of random data.
"""

from __future__ import annotations

import zlib
from pathlib import Path
from typing import BinaryIO

from hart.archive.pack import Packing
from hart.archive.tar_writer import TarWriter
from hart.ident import Ident

CHUNK_SIZE = 65536  # The maximum size of an uncompressed LZMA2 chunk.


def pack_stored(tree: Path, ident: Ident, out: BinaryIO, *, mtime: int) -> None:
    """Pack a tree like `hart.archive.pack.pack`, but without compression."""
    # StoredXz implements the interface of XzWriter.
    archive = TarWriter(StoredXz(out), mtime)  # type: ignore[arg-type]
    packing = Packing(tree, ident, archive)
    packing.metafiles()
    packing.others()
    archive.finish()


class StoredXz:
    """A writer that produces one xz stream of uncompressed LZMA2 chunks."""

    def __init__(self, out: BinaryIO) -> None:
        self.out, self.given, self.written, self.check = out, 0, 0, 0
        self.buffer = bytearray()
        self.flags = b"\0\1"  # CRC32
        self._write_raw(b"\xfd7zXZ\0" + append_crc32(self.flags))
        self._write_raw(append_crc32(b"\2\0\x21\1\x08\0\0\0"))

    def write(self, data: bytes, *, apart: bool = False) -> None:
        self.given += len(data)
        self.check = zlib.crc32(data, self.check)
        self.buffer += data
        while len(self.buffer) >= CHUNK_SIZE:
            self._write_chunk(CHUNK_SIZE)

    def _write_chunk(self, size: int) -> None:
        kind = b"\1" if self.written == 24 else b"\2"  # The first chunk resets the dictionary.
        self._write_raw(kind + (size - 1).to_bytes(2, "big") + self.buffer[:size])
        del self.buffer[:size]

    def finish(self) -> None:
        if self.buffer:
            self._write_chunk(len(self.buffer))
        block_size = self.written - 12 + 1  # Includes the block header and end marker.
        self._write_raw(b"\0" + bytes(-block_size % 4) + self.check.to_bytes(4, "little"))
        index = b"\0\1" + encode_varint(block_size + 4) + encode_varint(self.given)
        index += bytes(-len(index) % 4)
        self._write_raw(append_crc32(index))
        self._write_raw(
            zlib.crc32(tail := (len(index) // 4).to_bytes(4, "little") + self.flags).to_bytes(
                4, "little"
            )
            + tail
            + b"YZ"
        )

    def _write_raw(self, data: bytes) -> None:
        self.written += len(data)
        self.out.write(data)


def append_crc32(data: bytes) -> bytes:
    return data + zlib.crc32(data).to_bytes(4, "little")


def encode_varint(value: int) -> bytes:
    return bytes([value & 127 | 128]) + encode_varint(value >> 7) if value > 127 else bytes([value])
