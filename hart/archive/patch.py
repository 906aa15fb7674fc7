"""Define the patch format, which encodes a release as a delta against an installed one.

Each block of the new release is compressed against the most similar parts of the old files. A patch
is identical to the new package up to the end of the first block, which holds the metafiles (the
files that describe the package). Each remaining block is stored as a PATCH_HEAD with two lengths,
the list of old parts, and a zstd frame that refers to their content. See
docs/internals/package-format.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from operator import eq
from struct import Struct
from typing import Any, Final, NamedTuple

import msgpack

from hart.archive.archive_index import BLOCK, ArchiveIndex
from hart.archive.members import MemberKind
from hart.ident import Ident
from steadlib.errors import FormatError
from steadlib.limits import KIB, MIB

PATCH_HEAD: Final = Struct(">II")  # The lengths of the encoded parts and of the zstd frame.
# Encoded size of one list of parts, enough for a block of 200,000 tiny files.
PARTS_MAX: Final = 8 * MIB
# Extra bytes on both sides of an old part, in case the content has shifted.
MARGIN: Final = 256 * KIB
# Total size of a block's old parts. Together with the block, they must fit in the zstd window.
OLD_MAX: Final = 11 * MIB
NUMBERS: Final = re.compile(r"[0-9]+")


class Part(NamedTuple):
    """A byte range of a file. `path` is relative to the release directory."""

    path: str
    start: int
    length: int


def rank_bases(
    ident: Ident, installed: Iterable[Ident], *, of_any_origin: bool = False
) -> list[Ident]:
    """Return the releases that a patch for `ident` can start from, the most similar first.

    The highest version is a poor choice: a host may run two series of one runtime, and the version
    of a conda-forge environment ends with a hash. `of_any_origin` adds the packages of the same
    name in other origins, such as another project's build of a database server.
    """

    def rank(base: Ident) -> tuple[int, bool, str, str]:
        parts = (re.split(r"[.-]", str(release.version)) for release in (ident, base))
        shared_count = sum(takewhile(bool, map(eq, *parts, strict=False)))
        return shared_count, base.origin == ident.origin, str(base.release), str(base.version)

    bases = [base for base in installed if base.name == ident.name]
    if not of_any_origin:
        bases = [base for base in bases if base.origin == ident.origin]
    return sorted(bases, key=rank, reverse=True)


def files(index: ArchiveIndex) -> Iterator[tuple[str, int]]:
    """Yield the path and size of each regular file in archive order, skipping hard links."""
    prefix = len(f"hab/pkgs/{index.release}/")
    for member in index.members:
        if member.kind is MemberKind.FILE:
            yield member.name.removeprefix("/")[prefix:], member.size


def similar(new: ArchiveIndex, old: ArchiveIndex) -> Iterator[list[Part]]:
    """Yield the similar parts of old files for each new block after the metafile block."""
    old_sizes = dict(files(old))
    # Ignore digits to match renamed files, such as lib/web-1.2/app.py and lib/web-1.3/app.py.
    paths_without_digits = {NUMBERS.sub("", path): path for path in old_sizes}
    block_size = new.size
    offset = 0
    parts: list[Part] = []
    block_fill = 0  # The number of bytes in the current block.
    for path, size in files(new):
        offset += size
        if offset <= new.first:  # The file is in the metafile block, which is stored unchanged.
            continue
        old_path = path if path in old_sizes else paths_without_digits.get(NUMBERS.sub("", path))
        file_offset = 0
        while file_offset < size:
            chunk_size = min(size - file_offset, block_size - block_fill)
            if old_path is not None:
                parts += _find_matching_ranges(
                    old_path, old_sizes[old_path], size, file_offset, chunk_size
                )
            file_offset += chunk_size
            block_fill += chunk_size
            if block_fill == block_size:
                yield _limit_total_size(parts)
                parts = []
                block_fill = 0
    if block_fill:
        yield _limit_total_size(parts)


def _find_matching_ranges(
    path: str, old_size: int, new_size: int, start: int, length: int
) -> Iterator[Part]:
    """Yield the ranges of the old file that correspond to a range of the new file.

    The offset is measured from both the start and the end of the file, because content may have
    been inserted before or after the range.
    """
    previous_end = 0
    for old_start in sorted({start, start + old_size - new_size}):
        begin = max(old_start - MARGIN, previous_end)
        end = min(old_start + length + MARGIN, old_size)
        if begin < end:
            yield Part(path, begin, end - begin)
            previous_end = end


def _limit_total_size(parts: list[Part]) -> list[Part]:
    remaining = OLD_MAX
    selected: list[Part] = []
    for part in parts:
        if part.length <= remaining:
            selected.append(part)
            remaining -= part.length
    return selected


def encode(parts: Sequence[Part]) -> bytes:
    data: bytes = msgpack.packb([value for part in parts for value in part])
    return data


def decode(data: bytes, *, thing: str) -> list[Part]:
    """Parse a list of parts.

    Raise FormatError unless all parts refer to paths within a release and are small enough to hold
    in memory.
    """
    try:
        # The list is flat, with three values per part. A block has at most one part per byte.
        flat = msgpack.unpackb(data, max_array_len=3 * BLOCK, max_map_len=0)
        parts: list[Any] = [Part(*flat[offset : offset + 3]) for offset in range(0, len(flat), 3)]
    except ValueError, TypeError, msgpack.UnpackException:
        parts = [Part("", 0, 0)]  # An invalid part, which the check below rejects.
    if not all(map(_is_valid, parts)) or sum(part.length for part in parts) > OLD_MAX:
        raise FormatError(thing, "the patch has an invalid list of old files")
    return parts


def _is_valid(part: Any) -> bool:
    return (
        isinstance(part.path, str)
        and not {"", ".", ".."} & set(part.path.split("/"))
        and "\0" not in part.path
        and type(part.start) is int
        and type(part.length) is int
        and part.start >= 0
        and part.length > 0
    )
