"""Write archive members in GNU tar format to an xz stream.

A marker in the padding of the first header tells Stead that it can stop after the metafiles (the
files that describe the package) when it needs only metadata. Other tar readers ignore the marker.
"""

from __future__ import annotations

import os
from typing import Final

from hart.archive.members import MemberKind
from hart.archive.tar_reader import BLOCK, GNU_MAGIC, KINDS, MARK, MARK_AT
from hart.archive.xz_writer import PART, XzWriter
from steadlib.errors import LimitError
from steadlib.limits import COPY_CHUNK_SIZE, KIB

RECORD: Final = 10_240  # GNU tar pads archives to a multiple of this size.
# Files of at least this size are compressed independently of the surrounding data.
APART: Final = 32 * KIB
FLAGS: Final = {kind: flag for flag, kind in KINDS.items() if flag != b"\0"}


class TarWriter:
    """A tar writer that gives all members the owner root and the same mtime."""

    def __init__(self, out: XzWriter, mtime: int) -> None:
        self.out, self.mtime = out, mtime

    def member(
        self, name: str, kind: MemberKind, *, mode: int, size: int = 0, link: str = ""
    ) -> None:
        """Start a member. For a regular file, call `content` next."""
        is_first = not self.out.given  # `given` counts the uncompressed bytes written so far.
        self._pad(BLOCK)
        encoded_name = name.encode()
        if kind is MemberKind.DIRECTORY:
            encoded_name += b"/"
        target = link.encode()
        # A link target (K) or name (L) of more than 100 bytes gets an extra header of its own.
        for flag, value in ((b"K", target), (b"L", encoded_name)):
            if len(value) > 100:
                stored_size = len(value) + 1  # The value ends with a NUL.
                self.out.write(
                    header(b"././@LongLink", flag, size=stored_size, mode=0o644, mtime=0)
                )
                self.out.write(value + bytes(1 + -stored_size % BLOCK))
        padding = MARK if is_first else b""  # The marker that the metafiles come first.
        self.out.write(
            header(
                encoded_name[:100],
                FLAGS[kind],
                size=size,
                mode=mode,
                mtime=self.mtime,
                link=target[:100],
                padding=padding,
            )
        )

    def content(self, fd: int, size: int) -> int:
        """Copy the content of the most recently started member from `fd`.

        Return the number of bytes read, which is less than `size` if the file ends early.
        """
        remaining = size
        is_independent = size >= APART
        # The xz writer compresses each independent write as one part of at most PART bytes.
        read_size = PART if is_independent else COPY_CHUNK_SIZE
        while remaining and (block := read_up_to(fd, min(remaining, read_size))):
            self.out.write(block, apart=is_independent)
            remaining -= len(block)
        return size - remaining

    def finish(self) -> None:
        self._pad(BLOCK)
        self.out.write(bytes(2 * BLOCK))
        self._pad(RECORD)
        self.out.finish()

    def _pad(self, size: int) -> None:
        """Write zeros up to the next multiple of `size`."""
        if padding_size := -self.out.given % size:
            self.out.write(bytes(padding_size))


def read_up_to(fd: int, size: int) -> bytes:
    """Read `size` bytes, or fewer if the file ends first."""
    data = os.read(fd, size)
    while len(data) < size and (more := os.read(fd, size - len(data))):
        data += more
    return data


def header(
    name: bytes,
    kind: bytes,
    *,
    size: int,
    mode: int,
    mtime: int,
    link: bytes = b"",
    padding: bytes = b"",
) -> bytes:
    """Build a GNU tar header block for a member that is owned by root.

    `name` and `link` must not exceed 100 bytes. `padding` is stored in the bytes that no tar format
    uses.
    """
    if size >= 8**11:  # The field holds eleven octal digits.
        raise LimitError(repr(name), f"has {size} bytes, more than a tar header can contain")
    block = bytearray(BLOCK)
    block[0 : len(name)] = name
    block[100:124] = b"%07o\0%07o\0%07o\0" % (mode, 0, 0)  # The mode, UID and GID.
    block[124:148] = b"%011o\0%011o\0" % (size, mtime)
    block[156:157] = kind
    block[157 : 157 + len(link)] = link
    block[257:265] = GNU_MAGIC
    block[265:269] = block[297:301] = b"root"  # The user and group names.
    block[MARK_AT : MARK_AT + len(padding)] = padding
    # The checksum is the sum of all bytes, with its own field counted as eight spaces.
    block[148:156] = b"%06o\0 " % (sum(block) + 8 * ord(" "))
    return bytes(block)
