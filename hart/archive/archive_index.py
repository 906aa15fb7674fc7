"""Encode and decode the index that lists the members and blocks of a Stead archive.

A Stead archive is a sequence of separately compressed blocks. Its first block holds the metafiles,
such as IDENT and MANIFEST, which describe the package. The format is described in
docs/internals/package-format.md.

The decoder knows the size of every item before reading it and uses little memory, even if the index
is unsigned. Member names and link targets are validated during extraction, as they are for
Habitat's format. The parameter `thing` names the archive in error messages.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, NoReturn

import msgpack

from hart.archive import members
from hart.archive.members import ArchiveCaps, MemberKind, TarMember
from hart.archive.tar_reader import LATEST_MTIME
from hart.archive.zstd import compress, decompress
from steadlib.errors import FormatError, LimitError
from steadlib.limits import ARCHIVE_PATH_MAX, FILES_LIST_MAX, METAFILES_MAX, MIB

# Uncompressed size, enough for ARCHIVE_MEMBERS_MAX names of 300 bytes.
ARCHIVE_INDEX_MAX: Final = 64 * MIB
BLOCK: Final = 4 * MIB  # Uncompressed size of a block.
BLOCK_MAX: Final = 16 * MIB  # Largest block size that future versions may use.
FIRST_MAX: Final = METAFILES_MAX + FILES_LIST_MAX  # Maximum size of the metafile block.
DIGEST: Final = 32  # Size of a digest in bytes.
BEGINNING: Final = b"index "
FIRST_LINE_MAX: Final = 24
# The line that precedes the index and gives its compressed length, such as `index 1234`.
FIRST_LINE: Final = re.compile(rb"index (?P<length>[1-9][0-9]{0,8})\n")
KINDS: Final = {
    "f": MemberKind.FILE,
    "d": MemberKind.DIRECTORY,
    "l": MemberKind.SYMLINK,
    "h": MemberKind.HARDLINK,
}
LETTERS: Final = {kind: letter for letter, kind in KINDS.items()}
_INDEX_COMPRESSION_LEVEL: Final = 9


class PackedBlock(NamedTuple):
    """The length and the BLAKE2b-256 digest of a compressed block."""

    length: int
    digest: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveIndex:
    """The list of an archive's members and blocks.

    `release` is the package's full ident. `first` is the uncompressed size of the first block,
    which contains only the metafiles. `size` is the uncompressed size of every other block except
    the last.
    """

    release: str
    mtime: int
    first: int
    size: int = BLOCK
    members: Sequence[TarMember] = field(repr=False)
    blocks: Sequence[PackedBlock] = field(repr=False)

    @property
    def content(self) -> int:
        """The total uncompressed size of all files, in bytes."""
        return sum(member.size for member in self.members)

    def sizes(self) -> Iterator[int]:
        """Yield the uncompressed size of each block, in bytes."""
        remaining = self.content
        if self.first:
            yield self.first
        remaining -= self.first
        while remaining > 0:
            yield min(remaining, self.size)
            remaining -= self.size


def encode(index: ArchiveIndex) -> bytes:
    """Serialize and compress the index, and prefix it with its length.

    Raise LimitError if the index is too large to be installed.
    """
    # The last field is the target of a link, or the size of any other member.
    rows = [
        (LETTERS[member.kind], member.name, member.mode, member.link or member.size)
        for member in index.members
    ]
    document = [
        index.release,
        index.mtime,
        index.first,
        index.size,
        rows,
        [tuple(block) for block in index.blocks],
    ]
    data = msgpack.packb(document, use_bin_type=True)
    if len(data) > ARCHIVE_INDEX_MAX:
        cause = (
            f"its file and link names exceed the installation limit of {ARCHIVE_INDEX_MAX} bytes"
        )
        raise LimitError(
            f"package {index.release}",
            cause,
            next="put small files into archives, or build several packages",
        )
    packed = compress(data, _INDEX_COMPRESSION_LEVEL)
    return b"index %d\n" % len(packed) + packed


def length(line: bytes, *, thing: str) -> int:
    """Return the length of the compressed index that its first line declares.

    Raise FormatError if the line is invalid.
    """
    match = FIRST_LINE.fullmatch(line)
    if match is None or int(match["length"]) > ARCHIVE_INDEX_MAX:
        raise FormatError(thing, "has no valid index")
    return int(match["length"])


def decode(stored: bytes, caps: ArchiveCaps, *, thing: str) -> ArchiveIndex:
    """Parse a stored index whose signature the caller has verified.

    Raise FormatError if the index is malformed, and LimitError if it exceeds a limit in `caps`.
    """
    _length_line, _, compressed = stored.partition(b"\n")
    data = decompress(compressed, limit=ARCHIVE_INDEX_MAX, thing=f"index of {thing}")
    # With these limits, `unpack` rejects nested values. Arrays are read item by item instead.
    unpacker = msgpack.Unpacker(
        raw=False, max_array_len=0, max_map_len=0, max_buffer_size=ARCHIVE_INDEX_MAX
    )
    unpacker.feed(data)
    try:
        index = _unpack_index(unpacker, caps, thing)
        if unpacker.tell() != len(data):
            _raise_invalid("end")
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise FormatError(thing, f"its index is invalid: {error or type(error).__name__}") from None
    _check_sizes(index, caps, thing)
    return index


def _unpack_index(unpacker: msgpack.Unpacker, caps: ArchiveCaps, thing: str) -> ArchiveIndex:
    """Read and validate the six fields that `encode` writes."""
    _expect_array_header(unpacker, width=6)
    release = _parse_text(unpacker.unpack(), thing)
    mtime = _parse_number(unpacker.unpack(), LATEST_MTIME)
    first_size = _parse_number(unpacker.unpack(), FIRST_MAX)
    block_size = _parse_number(unpacker.unpack(), BLOCK_MAX)
    if not block_size:
        _raise_invalid("block size")
    member_rows = _read_rows(unpacker, width=4, caps=caps, thing=thing)
    parsed_members = [_parse_member(row, mtime, caps, thing) for row in member_rows]
    block_rows = _read_rows(unpacker, width=2, caps=caps, thing=thing)
    # This is only a rough limit. `_check_sizes` compares each block with its content.
    blocks = [
        PackedBlock(_parse_number(compressed_size, 2 * FIRST_MAX), _parse_digest(digest))
        for compressed_size, digest in block_rows
    ]
    return ArchiveIndex(
        release=release,
        mtime=mtime,
        first=first_size,
        size=block_size,
        members=parsed_members,
        blocks=blocks,
    )


def _check_sizes(index: ArchiveIndex, caps: ArchiveCaps, thing: str) -> None:
    """Check the total size, and that the number and sizes of the blocks match the members."""
    if index.content > caps.output:
        raise LimitError(thing, f"unpacks to more than {caps.output} bytes")
    remaining_size = index.content - index.first
    expected_blocks = (remaining_size + index.size - 1) // index.size  # Round up.
    if index.first > 0:
        expected_blocks += 1
    if remaining_size < 0 or len(index.blocks) != expected_blocks:
        raise FormatError(thing, "its index is invalid: the blocks do not match the members")
    if any(
        block.length > largest(size)
        for block, size in zip(index.blocks, index.sizes(), strict=True)
    ):
        raise FormatError(thing, "its index is invalid: a block is larger than its content")


def _read_rows(
    unpacker: msgpack.Unpacker, width: int, caps: ArchiveCaps, thing: str
) -> Iterator[list[Any]]:
    """Yield the rows of a MessagePack array, each with `width` fields.

    Rows must not contain nested lists, which could take a hundred times their encoded size in
    memory.
    """
    count = unpacker.read_array_header()
    if count > caps.members:
        raise LimitError(thing, f"has more than {caps.members} members")
    for _ in range(count):
        _expect_array_header(unpacker, width)
        yield [unpacker.unpack() for _ in range(width)]


def _expect_array_header(unpacker: msgpack.Unpacker, width: int) -> None:
    if unpacker.read_array_header() != width:
        _raise_invalid("number of fields")


def largest(size: int) -> int:
    """Return an upper bound for the zstd-compressed size of `size` bytes."""
    return size + size // 128 + 1024


def _parse_member(row: list[Any], mtime: int, caps: ArchiveCaps, thing: str) -> TarMember:
    letter, name, mode, value = row  # `value` is the size of a file or the target of a link.
    kind = KINDS.get(letter)
    if kind is None:
        _raise_invalid("member type")
    name = _parse_text(name, thing)
    size = _parse_number(value, caps.output) if letter == "f" else 0
    return TarMember(
        name=name,
        kind=kind,
        size=size,
        mode=_parse_number(mode, 0o7777),
        mtime=mtime,
        link=_parse_text(value, thing) if letter in "lh" else "",
    )


def _parse_text(value: Any, thing: str) -> str:
    if (
        type(value) is str
        and value.isascii()
        and value.isprintable()
        and 0 < len(value) <= ARCHIVE_PATH_MAX
    ):
        return value  # Fast path for nearly all names.
    if not isinstance(value, str) or not value:
        _raise_invalid("name")
    return members.text(value.encode(), thing=thing, what="name")


def _parse_number(value: Any, maximum: int) -> int:
    if type(value) is not int or not 0 <= value <= maximum:
        _raise_invalid("number")
    return value


def _parse_digest(value: Any) -> bytes:
    if not isinstance(value, bytes) or len(value) != DIGEST:
        _raise_invalid("checksum")
    return value


def _raise_invalid(field_name: str) -> NoReturn:
    raise ValueError(f"invalid {field_name}")
