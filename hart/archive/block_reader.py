"""Read the members of a Stead archive, after its index has been verified.

A block is decompressed only if its checksum matches the index, and it never yields more bytes than
the index declares. Several threads decompress blocks ahead of the reader.

The parameter `thing` names the archive in error messages.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from hashlib import blake2b
from typing import BinaryIO, Final, Protocol

from hart.archive.archive_index import (
    BEGINNING,
    DIGEST,
    FIRST_LINE_MAX,
    ArchiveIndex,
    PackedBlock,
    length,
)
from hart.archive.members import ArchiveCaps, TarMember
from hart.archive.workers import in_order, workers
from hart.archive.zstd import stream_pieces
from steadlib.errors import FormatError, TrustError

DAMAGED: Final = (
    "a block does not match its signed checksum: the file is corrupt or was tampered with"
)


class Source(Protocol):
    """A byte stream whose `read` returns fewer than `size` bytes only at EOF."""

    def read(self, size: int, /) -> bytes: ...


def stored_index(stream: BinaryIO, *, thing: str) -> bytes | None:
    """Read the encoded index, leaving the stream at the first block.

    If the archive is in Habitat's format, return None and leave the position unchanged.
    """
    start = stream.tell()
    if stream.read(len(BEGINNING)) != BEGINNING:
        stream.seek(start)
        return None
    stream.seek(start)
    line = stream.readline(FIRST_LINE_MAX)  # Such as `index 1234`, which gives the index's size.
    size = length(line, thing=thing)
    data = stream.read(size)
    if len(data) != size:
        raise FormatError(thing, "the file is incomplete", next="download it again")
    return line + data


class BlockContent:
    """A sequence of decompressed chunks, from which files are read one after another."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._chunks = pieces
        self._unread = memoryview(b"")  # The unread rest of the current chunk.

    def take(self, size: int) -> Iterator[memoryview]:
        """Yield the next `size` bytes in chunks."""
        while size:
            chunk = self._unread or memoryview(next(self._chunks))
            part, self._unread = chunk[:size], chunk[size:]
            size -= len(part)
            yield part

    def finish(self) -> None:
        """Exhaust the source after the last byte, so that it runs its final checks."""
        more = next(self._chunks, None)
        assert more is None, "a block has the size that the index says"


class BlockReader:
    """An iterator over an archive's members, with the same interface as TarReader.

    `raw` must be positioned at the first block.
    """

    # The files that describe the package, such as IDENT, precede all other members.
    metafiles_first = True

    def __init__(self, raw: Source, index: ArchiveIndex, caps: ArchiveCaps, *, thing: str) -> None:
        self.raw = raw
        self.index = index
        self.caps = caps
        self.thing = thing
        self._content = BlockContent(unpacked(raw, index, thing=thing))
        self._unread_bytes = 0  # Unread bytes of the current file.

    def __iter__(self) -> Iterator[TarMember]:
        for member in self.index.members:
            for _ in self.content():  # Skip whatever the caller did not read of the previous file.
                pass
            self._unread_bytes = member.size
            yield member
        for _ in self.content():
            pass
        self._content.finish()
        demand_end(self.raw, self.thing)

    def content(self) -> Iterator[memoryview]:
        """Yield the unread content of the current file."""
        for part in self._content.take(self._unread_bytes):
            self._unread_bytes -= len(part)
            yield part


def unpacked(raw: Source, index: ArchiveIndex, *, thing: str) -> Iterator[bytes]:
    """Yield the decompressed content of all blocks in small chunks.

    Threads start only at the second block, because callers that only need the metafiles stop after
    the first.
    """
    blocks = zip(index.blocks, index.sizes(), strict=True)
    jobs = (
        partial(unpack_block, raw.read(block.length), block, size, thing) for block, size in blocks
    )
    if (first_job := next(jobs, None)) is not None:
        yield from first_job()
    max_threads = workers(4 * index.size)  # Allow for four blocks' worth of memory per thread.
    threads = min(max_threads, len(index.blocks) - 1)
    results = in_order(jobs, threads) if threads > 1 else (job() for job in jobs)
    for pieces in results:
        yield from pieces


def unpack_block(data: bytes, block: PackedBlock, size: int, thing: str) -> list[bytes]:
    """Verify and decompress a block, and return its content as a list of chunks."""
    return list(block_pieces(data, block, size, thing))


def block_pieces(data: bytes, block: PackedBlock, size: int, thing: str) -> Iterator[bytes]:
    """Verify a block immediately, and return an iterator that decompresses it lazily."""
    check(data, block, thing)
    return _decompress_exactly(data, size, thing)


def _decompress_exactly(data: bytes, size: int, thing: str) -> Iterator[bytes]:
    total = 0
    for piece in stream_pieces(data, limit=size, thing=thing):
        total += len(piece)
        yield piece
    if total != size:
        raise FormatError(thing, "a block's size does not match the index")


def check(data: bytes, block: PackedBlock, thing: str) -> None:
    """Raise TrustError if `data` fails the block's checksum, or FormatError if it is truncated."""
    if len(data) != block.length:
        raise FormatError(thing, "the file is incomplete", next="download it again")
    if blake2b(data, digest_size=DIGEST).digest() != block.digest:
        raise TrustError(
            thing, DAMAGED, next="do not use this file; download it again from a trusted source"
        )


def check_blocks(raw: Source, blocks: Sequence[PackedBlock], *, thing: str) -> None:
    """Verify all blocks without decompressing them, and reject trailing data."""
    for block in blocks:
        check(raw.read(block.length), block, thing)
    demand_end(raw, thing)


def demand_end(raw: Source, thing: str) -> None:
    """Raise FormatError if any data follows the last block."""
    if raw.read(1):
        raise FormatError(thing, "unexpected data after the end of the archive")
