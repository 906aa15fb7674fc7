"""Write a Stead archive as fixed-size blocks that are compressed in threads.

The output does not depend on the number of threads. The metafiles, which describe the package, are
stored in the first block but are added last, because they contain the checksums of the other files.
Each file is read once, into a buffer that is reused for later blocks.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from hashlib import blake2b
from threading import Event
from typing import BinaryIO, Final, NamedTuple, Self

from hart.archive.archive_index import BLOCK, DIGEST, ArchiveIndex, PackedBlock, encode
from hart.archive.compressed_parts import CompressedParts
from hart.archive.members import MemberKind, TarMember
from hart.archive.workers import pool, workers
from hart.archive.zstd import LIBRARY_VERSION, TABLES, Compressor, compress

# The zstd levels for the --compression values 0 to 9.
LEVELS: Final = (1, 1, 2, 2, 3, 3, 3, 9, 12, 19)


class FileInBlock(NamedTuple):
    """The byte range that a file, or a part of a file, occupies in a block."""

    name: str
    start: int
    end: int


type Examine = Callable[[bytearray, Sequence[FileInBlock]], None]
# The boolean is true for the last part of a file. The result is a digest of the file so far.
type ExaminePart = Callable[[bytearray, FileInBlock, bool], bytes | None]


class BlockWriter:
    """A writer that compresses file content into blocks and writes them to `out`.

    Use it as a context manager, which stops the worker threads on exit. The workers call `examine`
    with each block and the files that lie entirely within it. Files that span blocks are passed to
    `examine_part`, part by part and in order, in the caller's thread. A block within such a file
    is taken from `parts` if the file is unchanged up to the end of that block.
    """

    def __init__(
        self,
        out: BinaryIO,
        release: str,
        level: int,
        mtime: int,
        examine: Examine | None = None,
        examine_part: ExaminePart | None = None,
        parts: CompressedParts | None = None,
    ) -> None:
        self.out = out
        self.given = 0  # The number of uncompressed bytes received.
        self._release = release
        self._level = LEVELS[level]
        self._mtime = mtime
        self._examine = examine
        self._examine_part = examine_part
        self._members: list[TarMember] = []
        self._blocks: list[PackedBlock] = []
        self._metafiles: list[TarMember] = []
        # Content of the metafiles. None until `metafiles` is called.
        self._metafile_chunks: list[bytes] | None = None
        self._buffer = bytearray()  # The current block.
        self._buffer_used = 0  # The number of bytes in the current block.
        self._whole_files: list[
            FileInBlock
        ] = []  # The files that lie entirely in the current block.
        self._threads = workers(4 * BLOCK)  # Allow for four blocks' worth of memory per thread.
        self._pool: ThreadPoolExecutor | None = None
        # The blocks that are being compressed, each with an event that is set after `examine`.
        self._pending_blocks: deque[tuple[Future[tuple[bytes, PackedBlock]], Event]] = deque()
        self._free_buffers: list[bytearray] = []  # Buffers available for reuse.
        self._compressors: list[Compressor] = []
        self._parts = parts
        self._part_keys: deque[bytes] = deque()  # One for each unwritten block. It may be empty.
        self._written = 0
        if parts is not None:
            parts.begin(f"zstd {LIBRARY_VERSION} {self._level} {TABLES} {BLOCK}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)

    def member(
        self, name: str, kind: MemberKind, *, mode: int, size: int = 0, link: str = ""
    ) -> None:
        """Add a member to the index. For a regular file, call `content` next."""
        members = self._members if self._metafile_chunks is None else self._metafiles
        members.append(
            TarMember(name=name, kind=kind, size=size, mode=mode, mtime=self._mtime, link=link)
        )

    def metafiles(self) -> None:
        """Start the section that holds the metafiles and the release directory.

        Block until `examine` has seen all other files. Compression of the last blocks may still be
        in progress on return.
        """
        self._submit_block()
        for _, examined in self._pending_blocks:
            examined.wait()
        self._metafile_chunks = []

    def content(self, fd: int, size: int) -> int:
        """Read the content of the most recently added member from `fd`.

        Return the number of bytes read, which is less than `size` if the file ends early.
        """
        bytes_read = 0
        fits_in_block = self._buffer_used + size <= BLOCK
        if self._metafile_chunks is not None:
            while bytes_read < size and (part := os.read(fd, size - bytes_read)):
                self._metafile_chunks.append(part)
                bytes_read += len(part)
        elif fits_in_block:
            self._whole_files.append(
                FileInBlock(self._members[-1].name, self._buffer_used, self._buffer_used + size)
            )
        while bytes_read < size:
            count = self._fill_buffer(fd, size - bytes_read, fits_in_block=fits_in_block)
            if not count:
                break
            bytes_read += count
        self.given += bytes_read
        return bytes_read

    def finish(self) -> bytes:
        """Flush the remaining blocks, and return the index and the first block.

        The returned bytes must precede the content of `out` in the archive.
        """
        self._submit_block()
        while self._pending_blocks:
            self._write_oldest_block()
        self._free_buffers.clear()  # The index of a large package needs this memory.
        self._compressors.clear()
        content = b"".join(self._metafile_chunks or [])
        first_block = compress(content, self._level) if content else b""
        blocks = [_describe_block(first_block), *self._blocks] if first_block else self._blocks
        members = [*self._metafiles, *self._members]
        index = ArchiveIndex(
            release=self._release,
            mtime=self._mtime,
            first=len(content),
            members=members,
            blocks=blocks,
        )
        return encode(index) + first_block

    def _fill_buffer(self, fd: int, max_bytes: int, *, fits_in_block: bool) -> int:
        """Read as much as fits into the current block, and return the byte count."""
        if not self._buffer:
            self._buffer = self._free_buffers.pop() if self._free_buffers else bytearray(BLOCK)
        count = os.readv(
            fd, [memoryview(self._buffer)[self._buffer_used : self._buffer_used + max_bytes]]
        )
        key = b""
        if count and not fits_in_block and self._examine_part is not None:
            part = FileInBlock(self._members[-1].name, self._buffer_used, self._buffer_used + count)
            is_last_part = count == max_bytes
            digest = self._examine_part(self._buffer, part, is_last_part)
            if digest and count == BLOCK:
                key = digest
        self._buffer_used += count
        if self._buffer_used == BLOCK:
            self._submit_block(key)
        return count

    def _submit_block(self, key: bytes = b"") -> None:
        """Compress the current block, or queue it for a worker, and start a new block."""
        if self._buffer_used:
            self._part_keys.append(key)
        # A package with a single block needs no threads.
        if self._buffer_used < BLOCK and self._pool is None:
            if self._buffer_used:
                packed, block = self._compress_block(
                    self._buffer, self._buffer_used, self._whole_files, examined=Event()
                )
                self._write(packed, block)
        elif self._buffer_used:
            if self._pool is None:
                self._pool = pool(self._threads)
            examined = Event()
            future = self._pool.submit(
                self._compress_block,
                self._buffer,
                self._buffer_used,
                self._whole_files,
                examined,
                key,
            )
            self._pending_blocks.append((future, examined))
        self._buffer = bytearray()
        self._buffer_used = 0
        self._whole_files = []
        if len(self._pending_blocks) > self._threads:
            self._write_oldest_block()

    def _compress_block(
        self,
        buffer: bytearray,
        size: int,
        files: Sequence[FileInBlock],
        examined: Event,
        key: bytes = b"",
    ) -> tuple[bytes, PackedBlock]:
        try:
            if files and self._examine is not None:
                self._examine(buffer, files)
        finally:
            examined.set()
        if key and self._parts is not None and (reused := self._parts.find(key)):
            self._free_buffers.append(buffer)
            return reused, PackedBlock(len(reused), self._parts.get_digest(key))
        try:  # Another thread could take the last compressor between a check and the pop.
            compressor = self._compressors.pop()
        except IndexError:
            compressor = Compressor(self._level)
        packed = compressor.compress(memoryview(buffer)[:size])
        self._compressors.append(compressor)
        self._free_buffers.append(buffer)
        return packed, _describe_block(packed)

    def _write_oldest_block(self) -> None:
        future, _examined = self._pending_blocks.popleft()
        self._write(*future.result())

    def _write(self, packed: bytes, block: PackedBlock) -> None:
        self._blocks.append(block)
        self.out.write(packed)
        if (key := self._part_keys.popleft()) and self._parts is not None:
            self._parts.add(key, self._written, packed, block.digest)
        self._written += len(packed)


def _describe_block(packed: bytes) -> PackedBlock:
    return PackedBlock(len(packed), blake2b(packed, digest_size=DIGEST).digest())
