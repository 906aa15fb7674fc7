"""Reconstruct the members of a new release from a patch and an installed older release.

Only a patch's metafiles (the files that describe the package) are signed, and the installed files
may have been modified. Every reconstructed file is therefore verified against the signed checksums
in the FILES metafile. The caller must discard all output after an error.

The parameter `thing` names the package in error messages.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from functools import cached_property, partial
from hashlib import blake2b
from pathlib import Path

from hart.archive.archive_index import DIGEST, ArchiveIndex, largest
from hart.archive.block_reader import BlockContent, BlockReader, Source, unpack_block
from hart.archive.members import ArchiveCaps, TarMember
from hart.archive.patch import OLD_MAX, PARTS_MAX, PATCH_HEAD, Part, decode
from hart.archive.workers import in_order, workers
from hart.archive.zstd import decompress_pieces
from hart.file_list import parse_checksums
from steadlib.errors import FormatError, TrustError

# The directory of the older release, or a function that locates each of its files.
type PatchBase = Path | Callable[[str], Path]


class PatchReader(BlockReader):
    """A BlockReader that applies a patch to the release installed in `previous`."""

    def __init__(
        self,
        raw: Source,
        index: ArchiveIndex,
        caps: ArchiveCaps,
        previous: PatchBase,
        *,
        thing: str,
    ) -> None:
        super().__init__(raw, index, caps, thing=thing)
        self._content = BlockContent(patched(raw, index, previous, thing=thing))
        self._prefix = f"hab/pkgs/{index.release}/"
        self._files_metafile = bytearray()
        self._name = ""  # Path of the current member, relative to the release.
        # Running hash of the current file. None if the file is in the signed block.
        self._hash: blake2b | None = None

    def __iter__(self) -> Iterator[TarMember]:
        offset = 0
        for member in super().__iter__():
            offset += member.size
            self._name = member.name.removeprefix("/").removeprefix(self._prefix)
            is_past_signed_block = offset > self.index.first
            needs_verification = member.size > 0 and is_past_signed_block
            self._hash = blake2b(digest_size=DIGEST) if needs_verification else None
            yield member

    def content(self) -> Iterator[memoryview]:
        for part in super().content():
            if self._hash is not None:
                self._hash.update(part)
            elif self._name == "FILES":
                self._files_metafile += part
            yield part
        if self._hash is not None:
            checksum = self._hash.hexdigest()
            self._hash = None
            if self._checksums.get(self._name) != checksum:
                raise TrustError(
                    self.thing,
                    f"{self._name} does not match its signed checksum: "
                    "the installed release was modified, or the patch is invalid",
                )

    @cached_property
    def _checksums(self) -> dict[str, str]:
        """The checksums from the FILES metafile, which is in the first block."""
        return parse_checksums(bytes(self._files_metafile), self.index.release)


def patched(
    raw: Source, index: ArchiveIndex, previous: PatchBase, *, thing: str
) -> Iterator[bytes]:
    """Yield the reconstructed content of all blocks."""
    sizes = index.sizes()
    if index.first:  # The metafile block is stored unchanged.
        yield from unpack_block(
            raw.read(index.blocks[0].length), index.blocks[0], next(sizes), thing
        )
    jobs = (
        partial(_apply_patch, previous, *_read_block(raw, size, thing), size, thing)
        for size in sizes
    )
    # Each thread holds a block, and its old parts both separately and joined.
    threads = workers(2 * OLD_MAX + index.size)
    for pieces in in_order(jobs, threads):
        yield from pieces


def _read_block(raw: Source, size: int, thing: str) -> tuple[list[Part], bytes]:
    """Read the next block of the patch, and return its old parts and its zstd frame."""
    head = raw.read(PATCH_HEAD.size)
    # The check below rejects the zero lengths of a truncated head.
    parts_length, frame_length = PATCH_HEAD.unpack(head) if len(head) == PATCH_HEAD.size else (0, 0)
    max_frame_length = largest(size)
    if not 0 < parts_length <= PARTS_MAX or not 0 < frame_length <= max_frame_length:
        raise FormatError(thing, "the patch is incomplete or damaged")
    encoded_parts = raw.read(parts_length)
    frame = raw.read(frame_length)
    return decode(encoded_parts, thing=thing), frame


def _apply_patch(
    previous: PatchBase, parts: list[Part], frame: bytes, size: int, thing: str
) -> list[bytes]:
    chunks = decompress_pieces(
        frame,
        limit=size,
        thing=thing,
        old=b"".join(_read_old_part(previous, part, thing) for part in parts),
    )
    if sum(map(len, chunks)) != size:
        raise FormatError(thing, "the size of a patch block does not match the signed index")
    return chunks


def _read_old_part(previous: PatchBase, part: Part, thing: str) -> bytes:
    path = previous(part.path) if callable(previous) else f"{previous}/{part.path}"
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            data = os.pread(fd, part.length, part.start)
        finally:
            os.close(fd)
    except OSError as error:
        raise FormatError(
            thing, f"{part.path} of the installed release cannot be read: {error.strerror}"
        ) from error
    if len(data) != part.length:
        raise FormatError(thing, f"{part.path} in the installed release is shorter than expected")
    return data
