"""Read the strict subset of the tar format that packages use.

The subset consists of ustar, GNU long names and a few pax keys (see POSIX.1-2017 pax and appendix D
of the GNU tar manual). The `tarfile` module is not used because it slows the installation of many
small files (see docs/internals/decisions.md).

The reader enforces these rules:
- Members are regular files, directories, symbolic links or hard links.
- Every header has a valid checksum and magic number.
- Numbers are octal, so they cannot be negative.
- Long-name and pax headers are limited in size, apply to the next member, and may not repeat.
- Only known pax keys are allowed.

File ownership is ignored. Input comes from an XzReader, and names are validated by members.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from hart.archive import members
from hart.archive.members import ArchiveCaps, MemberKind, TarMember
from hart.archive.xz_reader import XzReader
from steadlib.errors import FormatError, LimitError
from steadlib.limits import ARCHIVE_PATH_MAX, ARCHIVE_PAX_MAX, COPY_CHUNK_SIZE

BLOCK = 512
POSIX_MAGIC = b"ustar\x0000"
GNU_MAGIC = b"ustar  \x00"
# The fields of a header block.
NAME_FIELD = slice(0, 100)
MODE_FIELD = slice(100, 108)
SIZE_FIELD = slice(124, 136)
MTIME_FIELD = slice(136, 148)
CHECKSUM_FIELD = slice(148, 156)
TYPE_FIELD = slice(156, 157)
LINK_FIELD = slice(157, 257)
MAGIC_FIELD = slice(257, 265)
PREFIX_FIELD = slice(345, 500)
# Stead writes this in the padding of the first header to indicate that the metafiles (the files
# that describe the package) precede all other members.
MARK = b"metafirst\0\0\0"
MARK_AT = 500
LATEST_MTIME = 2**33 - 1  # The largest value that fits in eleven octal digits.
PAX_USED = frozenset({"path", "linkpath", "size", "mtime"})
PAX_IGNORED = frozenset(
    {"atime", "ctime", "uid", "gid", "uname", "gname", "comment", "LIBARCHIVE.creationtime"}
)
# The start of a pax record, such as `30 ` in `30 mtime=1350244992.023960108`.
PAX_RECORD = re.compile(rb"(?P<length>[1-9][0-9]{0,6}) ")
# A numeric header field, such as `0000644` followed by a NUL.
OCTAL = re.compile(rb" *(?P<digits>[0-7]*)[ \0]*")


KINDS = {
    b"0": MemberKind.FILE,
    b"\0": MemberKind.FILE,
    b"5": MemberKind.DIRECTORY,
    b"2": MemberKind.SYMLINK,
    b"1": MemberKind.HARDLINK,
}
REFUSED = {
    b"3": "a character device",
    b"4": "a block device",
    b"6": "a fifo",
    b"7": "a contiguous file",
    b"S": "a sparse file",
}


@dataclass(slots=True)
class Extension:
    """The values from long-name and pax headers that apply to the next member."""

    name: bytes | None = None
    link: bytes | None = None
    size: int | None = None
    mtime: int | None = None
    seen: set[bytes] = field(default_factory=set)  # The type flags of those headers.


class TarReader:
    """An iterator over the members of a tar archive.

    Call `content` to read a file before advancing to the next member.
    """

    def __init__(self, source: XzReader, caps: ArchiveCaps) -> None:
        self.source = source
        self.caps = caps
        self.thing = source.thing
        self.count = 0
        self.metafiles_first = False  # Valid once the first member has been yielded.
        self._unread_bytes = 0  # Unread bytes of the current file.
        self._padding = 0

    def __iter__(self) -> Iterator[TarMember]:
        """Yield all members, and check that only zeros follow the end-of-archive marker."""
        extension = Extension()
        while (block := self._read_header()) is not None:
            self.count += 1
            if self.count > self.caps.members:
                raise LimitError(self.thing, f"has more than {self.caps.members} members")
            if self.count == 1:
                self.metafiles_first = block[MARK_AT:] == MARK
            flag = block[TYPE_FIELD]
            if flag in b"LKxg":  # An extended header.
                self._read_extension(extension, flag, self._parse_octal(block[SIZE_FIELD], "size"))
                continue
            yield self._parse_member(block, flag, extension)
            extension = Extension()
        if extension.seen:
            raise FormatError(self.thing, "an extended header has no member after it")
        self.source.finish()

    def content(self) -> Iterator[memoryview]:
        """Yield the unread content of the current file."""
        while self._unread_bytes:
            part = self.source.read(min(self._unread_bytes, COPY_CHUNK_SIZE))
            if not part:
                raise FormatError(self.thing, "the archive is incomplete")
            self._unread_bytes -= len(part)
            yield part

    def _read_header(self) -> bytes | None:
        """Return the next header, or None at the two zero blocks that end the archive."""
        for _ in self.content():
            pass
        self.source.take(self._padding)
        self._padding = 0
        block = self.source.take(BLOCK)
        if block.strip(b"\0"):
            self._validate_header(block)
            return block
        if self.source.take(BLOCK).strip(b"\0"):
            raise FormatError(self.thing, "the archive has a lone zero block")
        return None

    def _validate_header(self, block: bytes) -> None:
        # The checksum is the sum of all bytes, with its own field counted as eight spaces.
        expected_checksum = sum(block) - sum(block[CHECKSUM_FIELD]) + 8 * ord(" ")
        if self._parse_octal(block[CHECKSUM_FIELD], "checksum") != expected_checksum:
            raise FormatError(self.thing, "a member's header is damaged: wrong checksum")
        magic = block[MAGIC_FIELD]
        if magic not in (POSIX_MAGIC, GNU_MAGIC):
            raise FormatError(
                self.thing, f"a member's header is neither POSIX nor GNU tar: {magic!r}"
            )

    def _parse_octal(self, digits: bytes, field_name: str) -> int:
        match = OCTAL.fullmatch(digits)
        # This also rejects GNU's base-256 encoding, which only values beyond the size limits need.
        if match is None:
            raise FormatError(
                self.thing, f"a member's {field_name} is not an octal number: {digits!r}"
            )
        return int(match["digits"] or b"0", 8)

    def _read_extension(self, extension: Extension, flag: bytes, size: int) -> None:
        """Read an extended header into `extension`.

        `flag` is L for a long name, K for a long link target, x for the pax records of one member,
        or g for global pax records.
        """
        # A member may have a long name and a long link target, or pax records, but not both.
        is_long_name_after_pax = flag in b"LK" and b"x" in extension.seen
        is_pax_after_member_header = flag == b"x" and not extension.seen <= {b"g"}
        if flag in extension.seen or is_long_name_after_pax or is_pax_after_member_header:
            # Tar implementations may disagree about which of the headers applies.
            raise FormatError(self.thing, "repeated extended headers")
        extension.seen.add(flag)
        max_size = ARCHIVE_PAX_MAX if flag in b"xg" else ARCHIVE_PATH_MAX + 1
        if size > max_size:
            raise LimitError(self.thing, f"an extended header is too large ({size} bytes)")
        data = self.source.take(size)
        self._padding = -size % BLOCK
        if flag == b"L":
            extension.name = text_field(data)
        elif flag == b"K":
            extension.link = text_field(data)
        else:
            records = parse_pax(data, thing=self.thing)
            if flag == b"g":
                if not PAX_USED.isdisjoint(records):
                    raise FormatError(self.thing, "a global header would rename members")
                return
            self._apply_pax_records(extension, records)

    def _apply_pax_records(self, extension: Extension, records: dict[str, bytes]) -> None:
        extension.name = records.get("path", extension.name)
        extension.link = records.get("linkpath", extension.link)
        if "size" in records:
            if not re.fullmatch(rb"[0-9]{1,18}", records["size"]):
                raise FormatError(
                    self.thing, f"an extended header has no valid size: {records['size']!r}"
                )
            extension.size = int(records["size"])
        # A time such as `1350244992.0239`. The fraction is dropped.
        match = re.fullmatch(rb"(?P<seconds>[0-9]{1,11})(\.[0-9]*)?", records.get("mtime", b""))
        if match:
            extension.mtime = int(match["seconds"])

    def _parse_member(self, block: bytes, flag: bytes, extension: Extension) -> TarMember:
        if flag not in KINDS:
            description = REFUSED.get(flag, f"a member of type {flag!r}")
            raise FormatError(
                self.thing, f"has {description}: only files, directories and links are allowed"
            )
        kind = KINDS[flag]
        name = _get_member_name(block, extension)
        link = text_field(block[LINK_FIELD]) if extension.link is None else extension.link
        size = extension.size
        if size is None:
            size = self._parse_octal(block[SIZE_FIELD], "size")
        decoded_name = members.text(name, thing=self.thing, what="name")  # This also validates it.
        if not decoded_name:
            raise FormatError(self.thing, "a member has no name")
        if kind is not MemberKind.DIRECTORY and decoded_name.endswith("/"):
            raise FormatError(
                self.thing, f"member {decoded_name!r} is a {kind} with the name of a directory"
            )
        if kind is not MemberKind.FILE and size:
            raise FormatError(self.thing, f"member {decoded_name!r} is a {kind} with content")
        if size > self.caps.output:
            raise LimitError(
                self.thing, f"member {decoded_name!r} has more than {self.caps.output} bytes"
            )
        self._unread_bytes = size
        self._padding = -size % BLOCK
        mtime = extension.mtime
        if mtime is None:
            mtime = self._parse_octal(block[MTIME_FIELD], "mtime")
        is_link = kind in (MemberKind.SYMLINK, MemberKind.HARDLINK)
        return TarMember(
            name=decoded_name,
            kind=kind,
            size=size,
            mode=self._parse_octal(block[MODE_FIELD], "mode"),
            mtime=min(mtime, LATEST_MTIME),
            link=members.text(link, thing=self.thing, what="link target") if is_link else "",
        )


def _get_member_name(block: bytes, extension: Extension) -> bytes:
    """Return the name from an extended header, or else from the header's prefix and name fields."""
    if extension.name is not None:
        return extension.name
    name = text_field(block[NAME_FIELD])
    if block[MAGIC_FIELD] == POSIX_MAGIC and (prefix := text_field(block[PREFIX_FIELD])):
        return prefix + b"/" + name
    return name


def text_field(raw: bytes) -> bytes:
    """Return a header field up to its first NUL byte, if it has one."""
    return raw.split(b"\0", 1)[0]


def parse_pax(data: bytes, *, thing: str) -> dict[str, bytes]:
    """Parse pax records, rejecting unknown and duplicate keys.

    Each record has the form `<length> <key>=<value>` and ends with a newline.
    """
    records: dict[str, bytes] = {}
    offset = 0
    while offset < len(data):
        match = PAX_RECORD.match(data, offset)
        end = offset + int(match["length"]) if match else 0
        if match is None or end > len(data) or end <= match.end() or data[end - 1 : end] != b"\n":
            raise FormatError(thing, "an extended header has a malformed record")
        key, equals, value = data[match.end() : end - 1].partition(b"=")
        name = key.decode("ascii", "replace")
        if not equals or name in records:
            raise FormatError(thing, "an extended header has a malformed record")
        if name not in PAX_USED and name not in PAX_IGNORED:
            raise FormatError(
                thing,
                f"an extended header has {name!r}: extended attributes and sparse files are not "
                "supported",
            )
        if b"\0" in value:
            raise FormatError(thing, f"an extended header has a NUL in {name!r}")
        records[name] = value
        offset = end
    return records
