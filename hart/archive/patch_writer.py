"""Create a patch between two releases from their packages in Stead's format."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache, partial
from itertools import accumulate
from typing import BinaryIO, Final

from hart.archive.archive_index import BLOCK, ArchiveIndex, PackedBlock
from hart.archive.block_reader import unpack_block
from hart.archive.patch import PATCH_HEAD, Part, encode, files, similar
from hart.archive.workers import in_order
from hart.archive.zstd import compress_patch, encode_copy

LEVEL: Final = 3
KEPT: Final = 2  # Number of decompressed blocks cached per package.
# Number of compression threads. Each takes 40 MiB, and the depot serves other requests at the same
# time.
THREADS: Final = 1


class UnpackedContent:
    """A random-access reader for the decompressed content of an archive.

    `raw` must be positioned at the first block. `thing` names the archive in error messages.
    """

    def __init__(self, raw: BinaryIO, index: ArchiveIndex, *, thing: str) -> None:
        self.raw = raw
        self.index = index
        self.thing = thing
        self._sizes = list(index.sizes())
        # Where each block starts in the decompressed content, and in the package file.
        self._starts = [0, *accumulate(self._sizes)]
        block_lengths = (block.length for block in index.blocks)
        self._file_offsets = list(accumulate(block_lengths, initial=raw.tell()))
        self._get_block = lru_cache(KEPT)(self._unpack)

    def read(self, start: int, length: int) -> Iterator[memoryview]:
        number = bisect_right(self._starts, start) - 1
        while length:
            offset = start - self._starts[number]
            chunk = memoryview(self._get_block(number))[offset : offset + length]
            yield chunk
            start += len(chunk)
            length -= len(chunk)
            number += 1

    def _unpack(self, number: int) -> bytes:
        self.raw.seek(self._file_offsets[number])
        block = self.index.blocks[number]
        return b"".join(
            unpack_block(self.raw.read(block.length), block, self._sizes[number], self.thing)
        )


def patches(old: UnpackedContent, new: UnpackedContent) -> Iterator[bytes]:
    """Return an iterator over the patch blocks that follow the new release's metafiles."""
    paths, sizes = zip(*files(old.index), strict=True)
    old_file_offsets = dict(zip(paths, accumulate(sizes, initial=0), strict=False))
    old_blocks = _locate_blocks(old.index)
    new_blocks = new.index.blocks[1 if new.index.first else 0 :]

    def jobs() -> Iterator[partial[bytes]]:
        block_size, total_size = new.index.size, new.index.content
        offset = new.index.first  # Skip the metafile block.
        # For each new block, `parts` lists the ranges of old files that probably resemble it.
        for block, parts in zip(new_blocks, similar(new.index, old.index), strict=True):
            size = min(block_size, total_size - offset)
            if unchanged := old_blocks.get(block):
                yield partial(_encode_block, [unchanged], encode_copy(BLOCK))
                offset += size
                continue
            old_content = b"".join(
                piece
                for part in parts
                for piece in old.read(old_file_offsets[part.path] + part.start, part.length)
            )
            yield partial(_compress, parts, old_content, b"".join(new.read(offset, size)))
            offset += size

    return in_order(jobs(), THREADS)


def _locate_blocks(index: ArchiveIndex) -> dict[PackedBlock, Part]:
    """Return the range of each full block that lies within one file."""
    paths, sizes = zip(*files(index), strict=True)
    file_starts = list(accumulate(sizes, initial=0))
    located = {}
    start = 0
    for block, size in zip(index.blocks, index.sizes(), strict=True):
        number = bisect_right(file_starts, start) - 1
        if size == BLOCK and start + size <= file_starts[number + 1]:
            located[block] = Part(paths[number], start - file_starts[number], size)
        start += size
    return located


def _compress(parts: list[Part], old: bytes, data: bytes) -> bytes:
    return _encode_block(parts, compress_patch(data, old, LEVEL))


def _encode_block(parts: list[Part], frame: bytes) -> bytes:
    encoded_parts = encode(parts)
    return PATCH_HEAD.pack(len(encoded_parts), len(frame)) + encoded_parts + frame
