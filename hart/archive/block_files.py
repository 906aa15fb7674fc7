"""Extract the files of a Stead archive in parallel, after its index has been verified.

A single thread verifies a block, decompresses it and writes its files chunk by chunk, so the data
stays in the cache of one CPU core. Files that span several blocks and the targets of hard links are
created in advance. Their mode and mtime are set after the last block.

Only one thread at a time writes a block of small files. Two threads would exchange the GIL at every
system call, which takes longer than the calls themselves.

Members are validated in extract.py.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from functools import partial
from itertools import accumulate
from threading import Lock
from typing import Final

from hart.archive.archive_index import ArchiveIndex
from hart.archive.block_reader import BlockContent, Source, block_pieces, demand_end
from hart.archive.directories import Directories, set_mode_and_mtime, write_all
from hart.archive.members import MemberKind, Parts, TarMember
from hart.archive.workers import for_each, workers
from steadlib.limits import KIB

# Below this average file size in a block, system call overhead outweighs writing the content.
SMALL_FILE_SIZE: Final = 32 * KIB


class BlockFiles:
    """A parallel writer for the files in an archive's blocks.

    `raw` must be positioned at the first block. Offsets refer to the concatenated, uncompressed
    content of all blocks. `prefix` is the path of the release directory within the archive, and
    `thing` names the archive in error messages.
    """

    def __init__(
        self, raw: Source, index: ArchiveIndex, tree: Directories, prefix: Parts, *, thing: str
    ) -> None:
        self._raw = raw
        self._index = index
        self._tree = tree
        self._thing = thing
        self.members = index.members
        self._prefix_length = len("/".join(prefix)) + 1
        self._hard_link_targets = {
            member.link.strip("/") for member in index.members if member.kind is MemberKind.HARDLINK
        }
        self._block_offsets = [0, *accumulate(index.sizes())]
        # For each block, the files that have content in it.
        self._files_by_block: list[list[TarMember]] = [[] for _ in index.blocks]
        # For each block, the offset of its first file.
        self._first_file_offsets: dict[int, int] = {}
        self._precreated: dict[int, TarMember] = {}  # Files created in advance, by offset.
        self._next_offset = 0
        self._small_files_lock = Lock()

    def add(self, parts: Parts, member: TarMember) -> None:
        """Register the next file of the index.

        The caller must have validated the file's name and created its parent directory.
        """
        start, end = self._next_offset, self._next_offset + member.size
        self._next_offset = end
        if not member.size:
            self._finalize_file(parts, member, new=True)
            return
        first_block = bisect_right(self._block_offsets, start) - 1
        last_block = bisect_right(self._block_offsets, end - 1) - 1
        for block_number in range(first_block, last_block + 1):
            self._files_by_block[block_number].append(member)
            self._first_file_offsets.setdefault(block_number, start)
        link_targets = self._hard_link_targets
        is_link_target = bool(link_targets) and member.name.strip("/") in link_targets
        if first_block != last_block or is_link_target:
            os.close(self._tree.open_file(parts))
            self._precreated[start] = member

    def write(self) -> None:
        """Read all blocks and write their files."""
        blocks = self._index.blocks
        jobs = (
            partial(self._write_block, block_number, self._raw.read(block.length))
            for block_number, block in enumerate(blocks)
        )
        # Allow for four blocks' worth of memory per thread. The metafile block is too small to
        # justify a thread of its own.
        max_threads = workers(4 * self._index.size)
        for_each(jobs, threads=min(max_threads, len(blocks) - 1))
        demand_end(self._raw, self._thing)  # Reject any data after the last block.
        for member in self._precreated.values():
            self._finalize_file(self._split_path(member), member, new=False)

    def _write_block(self, block_number: int, data: bytes) -> None:
        begin, end = self._block_offsets[block_number : block_number + 2]
        pieces = block_pieces(data, self._index.blocks[block_number], end - begin, self._thing)
        has_large_files = end - begin >= SMALL_FILE_SIZE * len(self._files_by_block[block_number])
        if has_large_files:
            self._write_files(block_number, BlockContent(pieces))
            return
        # Decompress before taking the lock, so that only the writing is serialized.
        content = BlockContent(iter(list(pieces)))
        with self._small_files_lock:
            self._write_files(block_number, content)

    def _write_files(self, block_number: int, content: BlockContent) -> None:
        block_start, block_end = self._block_offsets[block_number : block_number + 2]
        file_start = self._first_file_offsets[block_number]
        with self._tree.copy() as tree:  # Each thread needs its own directory descriptors.
            for member in self._files_by_block[block_number]:
                is_new = file_start not in self._precreated
                bytes_in_earlier_blocks = max(0, block_start - file_start)
                bytes_through_this_block = min(member.size, block_end - file_start)
                fd = tree.open_file(self._split_path(member), new=is_new)
                try:
                    if bytes_in_earlier_blocks:
                        os.lseek(fd, bytes_in_earlier_blocks, os.SEEK_SET)
                    for chunk in content.take(bytes_through_this_block - bytes_in_earlier_blocks):
                        write_all(fd, chunk)
                    if is_new:
                        set_mode_and_mtime(fd, member)
                finally:
                    os.close(fd)
                file_start += member.size
        content.finish()

    def _finalize_file(self, parts: Parts, member: TarMember, *, new: bool) -> None:
        """Create or open a file, and set its final mode and mtime."""
        fd = self._tree.open_file(parts, new=new)
        try:
            set_mode_and_mtime(fd, member)
        finally:
            os.close(fd)

    def _split_path(self, member: TarMember) -> Parts:
        """Return the member's path components, relative to the release directory.

        They are recomputed because storing those passed to `add` would double the memory that the
        index uses.
        """
        return tuple(member.name.strip("/")[self._prefix_length :].split("/"))
