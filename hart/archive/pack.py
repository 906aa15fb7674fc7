"""Pack a directory tree reproducibly, in Habitat's tar format or in Stead's format.

The same files always produce the same bytes, given the same compression library. The release
directory comes first. The metafiles, which describe the package, follow, starting with IDENT and
TARGET and ending with FILES. All other members are sorted bytewise, with each directory before its
content.

All members get the same mtime. Modes are normalized by `members.file_mode`, which removes special
bits. Hard links within the tree are preserved. A file that extract.py would reject causes an error.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, Protocol

from hart.archive import members
from hart.archive.block_writer import BlockWriter, Examine, ExaminePart
from hart.archive.compressed_parts import CompressedParts
from hart.archive.members import DEFAULT, MemberKind
from hart.archive.tar_reader import LATEST_MTIME
from hart.archive.tar_writer import TarWriter
from hart.archive.xz_writer import XzWriter
from hart.ident import Ident
from hart.metafiles import INDEXED
from steadlib.errors import FormatError, LimitError, UsageError
from steadlib.files import translate_os_errors, walk
from steadlib.limits import (
    ARCHIVE_COMPONENT_MAX,
    ARCHIVE_DEPTH_MAX,
    ARCHIVE_PATH_MAX,
    FILES_LIST_MAX,
    METAFILE_MAX,
)

FIRST = INDEXED | {"FILES"}  # The metafiles, which precede all other members.
ORDER = {"IDENT": 0, "TARGET": 1, "FILES": 3}  # All other metafiles have the rank 2.
# An ASCII path of up to this many characters cannot exceed any limit.
PLAIN_NAME = min(ARCHIVE_COMPONENT_MAX, 2 * ARCHIVE_DEPTH_MAX - 1, ARCHIVE_PATH_MAX)
# Tar stores a longer name or link target in an extra header.
_TAR_NAME_FIELD_SIZE = 100


class MemberSink(Protocol):
    """The interface of an archive writer."""

    def member(
        self, name: str, kind: MemberKind, /, *, mode: int, size: int = 0, link: str = ""
    ) -> None:
        """Start a member. For a regular file, call `content` next."""

    def content(self, fd: int, size: int, /) -> int:
        """Read the content of the most recently started member from `fd`.

        Return the number of bytes read, which is less than `size` if the file ends early.
        """


def pack(
    tree: Path,
    ident: Ident,
    out: BinaryIO,
    *,
    mtime: int,
    level: int = 6,
    root: str | None = None,
    parts: CompressedParts | None = None,
) -> str:
    """Write the files in `tree` to `out` as a payload in Habitat's format.

    `mtime` is in seconds, and `level` is the compression level from 0 to 9. `root` is the root
    directory that the tree's links refer to. It defaults to the tree's BUILD_ROOT, or else /hab.
    `parts` supplies reusable compressed data from the previous release.

    Return a message about changed modes, or an empty string if none changed. Raise FormatError or
    LimitError if the package could not be installed.
    """
    _check_options(mtime, level)
    with translate_os_errors(tree), XzWriter(out, level, parts) as sink:
        archive = TarWriter(sink, mtime)
        packing = Packing(tree, ident, archive, root)
        packing.metafiles()
        packing.others()
        archive.finish()
    uncompressed_size, compressed_size = sink.given, sink.written
    caps = DEFAULT  # The limits that installation enforces.
    if uncompressed_size > caps.output:
        raise too_large(packing.thing)
    # Any compression ratio is allowed up to the size `ratio_free`.
    if uncompressed_size > caps.ratio_free and uncompressed_size > caps.ratio * compressed_size:
        ratio = uncompressed_size // compressed_size
        raise LimitError(
            packing.thing,
            f"has a compression ratio of {ratio}:1, so installation would "
            "reject it as a decompression bomb",
            next="create large zero-filled files in the install or init hook instead",
        )
    return str(packing.modes)


def pack_blocks(
    tree: Path,
    ident: Ident,
    out: BinaryIO,
    *,
    mtime: int,
    level: int = 6,
    root: str | None = None,
    examine: Examine | None = None,
    examine_part: ExaminePart | None = None,
    complete: Callable[[], None] = lambda: None,
    parts: CompressedParts | None = None,
) -> tuple[bytes, str]:
    """Pack `tree` like `pack`, but in Stead's format.

    The blocks are written to `out`. Return the bytes that must precede them and the message about
    changed modes.

    `examine` and `examine_part` receive the file content as described in `BlockWriter`. `complete`
    is called afterwards and may write the metafiles.
    """
    _check_options(mtime, level)
    with (
        translate_os_errors(tree),
        BlockWriter(out, str(ident), level, mtime, examine, examine_part, parts) as sink,
    ):
        packing = Packing(tree, ident, sink, root)
        # Pack the metafiles last, because they contain the checksums of the other files. The
        # writer still stores them in the first block.
        packing.others()
        sink.metafiles()  # Wait for `examine`, and switch to the first block.
        complete()
        packing.metafiles()
        beginning = sink.finish()
    uncompressed_size = sink.given
    if uncompressed_size > DEFAULT.output:
        raise too_large(packing.thing)
    return beginning, str(packing.modes)


def too_large(thing: str) -> LimitError:
    return LimitError(thing, f"exceeds the installation limit of {DEFAULT.output} bytes")


def _check_options(mtime: int, level: int) -> None:
    if not 0 <= level <= 9:
        raise UsageError(f"compression level {level}", "is not between 0 and 9")
    if not 0 <= mtime <= LATEST_MTIME:
        raise UsageError(f"modification time {mtime}", "is out of range for an archive")


class Packing:
    """The state of packing one directory tree into an archive."""

    def __init__(self, tree: Path, ident: Ident, sink: MemberSink, root: str | None = None) -> None:
        self.tree = tree
        self.thing = f"package {ident}"
        self.prefix = "/".join(members.release_prefix(ident))
        self.sink = sink
        self.count = 0
        self.modes = members.ModeChanges()
        # The first archive name of each hard-linked file, by device and inode.
        self.inodes: dict[tuple[int, int], str] = {}
        build_root = tree / "BUILD_ROOT"
        if not root and build_root.is_file():
            root = build_root.read_text().strip()
        self.stores = members.stores_of(root)
        # The service directory as the archive names it, and its location under the build root.
        self.service = members.service_of(ident)
        self.service_there = members.service_of(ident, root or "/hab")
        self.to_service = members.ServiceLinks(self.service, self.thing)

    def metafiles(self) -> None:
        """Pack the release directory and the metafiles."""
        self._add_member("", MemberKind.DIRECTORY, mode=0o755)
        names = {path.name for path in self.tree.iterdir()} & FIRST
        for name in sorted(names, key=lambda name: (ORDER.get(name, 2), name)):
            self._pack_metafile(name)

    def others(self) -> None:
        """Pack all members other than the metafiles."""
        for name, entry in walk(self.tree):
            if name not in FIRST:
                self._pack_entry(name, entry)

    def _pack_metafile(self, name: str) -> None:
        file_stat = (self.tree / name).lstat()
        max_size = FILES_LIST_MAX if name == "FILES" else METAFILE_MAX
        if not stat.S_ISREG(file_stat.st_mode) or file_stat.st_size > max_size:
            raise FormatError(
                self.thing, f"metafile {name} is not a regular file of at most {max_size} bytes"
            )
        self._pack_file(name, os.path.join(self.tree, name))  # noqa: PTH118

    def _pack_entry(self, name: str, entry: os.DirEntry[str]) -> None:
        full_name = f"{self.prefix}/{name}"
        is_plain = len(full_name) <= PLAIN_NAME and full_name.isascii() and full_name.isprintable()
        if not is_plain:
            # Both calls raise an error if extraction would reject the name.
            decoded = members.text(os.fsencode(full_name), thing=self.thing, what="name")
            members.split(decoded, thing=self.thing)
        # The directory entry supplies the type, so most files need only one stat call, after they
        # are opened.
        if entry.is_file(follow_symlinks=False):
            self._pack_file(name, entry.path, may_link=True)
        elif entry.is_symlink():
            self._pack_symlink(name, os.fsencode(os.readlink(entry.path)))  # noqa: PTH115
        elif entry.is_dir():
            self.modes.add(f"{name}/", entry.stat().st_mode, 0o755)
            self._add_member(name, MemberKind.DIRECTORY, mode=0o755)
        else:
            raise FormatError(self.thing, f"{name!r} is not a file, directory or link")

    def _pack_symlink(self, name: str, raw: bytes) -> None:
        target = members.text(raw, thing=self.thing, what="link target")
        target = members.moved(target, before=self.service_there, after=self.service)
        parts = tuple(name.split("/"))
        self.to_service.add(parts, target)  # Reject unsafe combinations of links.
        # This validates the target, and returns the directories that it leaves with `..`. Each must
        # be a real directory: if `a` were a link, `a/..` could lead outside the release.
        must_be_real = members.link_target(
            parts, target, self.stores, thing=self.thing, service=self.service
        )
        for directory in must_be_real:
            for depth in range(1, len(directory) + 1):
                step = self.tree.joinpath(*directory[:depth])
                if step.is_symlink() or not step.is_dir():
                    raise FormatError(
                        self.thing,
                        f"link {name!r} → {target!r} uses `..` after a path component that is not "
                        "a directory",
                    )
        self._add_member(name, MemberKind.SYMLINK, mode=0o777, link=target)

    def _pack_file(self, name: str, path: str, *, may_link: bool = False) -> None:
        """Pack a regular file.

        If `may_link` is true and the same inode has already been packed under another name, store
        a hard link to that name instead of the content.
        """
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            file_stat = os.fstat(fd)
            mode = members.file_mode(file_stat.st_mode)
            if may_link and file_stat.st_nlink > 1:
                full_name = f"{self.prefix}/{name}"
                first_name = self.inodes.setdefault((file_stat.st_dev, file_stat.st_ino), full_name)
                if first_name != full_name:
                    self._add_member(name, MemberKind.HARDLINK, mode=mode, link=first_name)
                    return
            self.modes.add(name, file_stat.st_mode, mode)
            self._add_member(name, MemberKind.FILE, mode=mode, size=file_stat.st_size)
            if self.sink.content(fd, file_stat.st_size) != file_stat.st_size or os.read(fd, 1):
                raise FormatError(self.thing, f"{name!r} changed during the build")
        finally:
            os.close(fd)

    def _add_member(
        self, name: str, kind: MemberKind, *, mode: int, size: int = 0, link: str = ""
    ) -> None:
        name = f"{self.prefix}/{name}" if name else self.prefix
        self.count += 1
        # Tar readers count the extra headers for long names and link targets as members.
        if len(link.encode()) > _TAR_NAME_FIELD_SIZE:
            self.count += 1
        if len(name.encode()) >= _TAR_NAME_FIELD_SIZE:  # A directory's name gets a trailing slash.
            self.count += 1
        if self.count > DEFAULT.members:
            raise LimitError(self.thing, f"has more than {DEFAULT.members} members")
        self.sink.member(name, kind, mode=mode, size=size, link=link)
