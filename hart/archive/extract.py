"""Extract a package's payload into a directory, or read only its metafiles.

The payload is the archive that follows a package's signed header. Metafiles are the top-level files
that describe the package, such as IDENT and MANIFEST. The parameter `thing` names the package in
error messages.
The caller must verify the payload's signature first, and must remove the directory after an error.
Memory use does not depend on the size of the archive. Files are not fsynced.

These rules ensure that nothing is written outside the directory:
- Directories are opened relative to their parent's descriptor, without following links.
- Existing files are never overwritten.
- Symbolic links are created last.
- Hard links may point only to files that were already extracted.

Modes are normalized by `members.file_mode`. The setuid, setgid and sticky bits are removed, so that
a package cannot grant root privileges.

See pack.py for writing archives, and members.py for the validation of names and links.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO, Protocol

from hart.archive import members
from hart.archive.archive_index import ArchiveIndex, decode
from hart.archive.block_files import BlockFiles
from hart.archive.block_reader import BlockReader, stored_index
from hart.archive.directories import Directories, make_directory, set_mode_and_mtime, write_all
from hart.archive.members import DEFAULT, ArchiveCaps, MemberKind, Parts, TarMember
from hart.archive.pack import pack as pack  # noqa: PLC0414  a released name of this module
from hart.archive.patch_reader import PatchBase, PatchReader
from hart.archive.tar_reader import TarReader
from hart.archive.xz_blocks import Block
from hart.archive.xz_reader import ByteSource, XzReader
from hart.ident import Ident
from hart.metafiles import INDEXED, METAFILES
from steadlib.errors import ConflictError, FormatError, LimitError
from steadlib.files import translate_os_errors
from steadlib.limits import METAFILE_MAX, METAFILES_MAX

__all__ = [
    "DEFAULT",
    "Announced",
    "ArchiveCaps",
    "Extracted",
    "announced",
    "extract",
    "make_directory",
    "read_metafiles",
]

# A top-level name in a release, such as `hab/pkgs/acme/web/1.0/20260131120000/IDENT`. The group
# `below` is set if the path continues below that name.
METAFILE = re.compile(
    r"/?(?:opt/)?hab/pkgs/(?P<ident>[^/]+/[^/]+/[^/]+/[^/]+)/(?P<name>[^/]+)(?P<below>/.*)?"
)
# A release directory, such as `hab/pkgs/acme/web/1.0/20260131120000`, or any path below it.
RELEASE = re.compile(r"/?hab/pkgs/(?P<ident>[^/]+/[^/]+/[^/]+/[^/]+)(/.*)?")
# Top-level names that must be regular files. INDEXED is the set that `read_metafiles` returns, and
# METAFILES the set that the builder generates.
NAMED = INDEXED | METAFILES
SPECIAL_BITS = stat.S_ISUID | stat.S_ISGID | stat.S_ISVTX
STRIPPED_SHOWN = 100  # Maximum number of names in the warning about removed special bits.


class Members(Protocol):
    """An iterator over the members of an archive.

    A file's content must be read before advancing to the next member.
    """

    thing: str
    caps: ArchiveCaps
    metafiles_first: bool

    def __iter__(self) -> Iterator[TarMember]: ...
    def content(self) -> Iterator[memoryview]: ...


@dataclass(frozen=True, slots=True)
class Extracted:
    """The number and total size of the extracted files.

    `stripped` names the members whose setuid, setgid or sticky bits were removed.
    """

    files: int
    bytes: int
    stripped: tuple[str, ...] = ()
    modes: str = ""  # A one-sentence summary of the other mode changes.


@dataclass(frozen=True, slots=True)
class Announced:
    """The release that an archive's first members name, and whether metafiles come first."""

    ident: Ident
    metafiles_first: bool


class Extraction:
    """The extraction of one archive into an empty directory."""

    def __init__(
        self,
        reader: Members,
        tree: Directories,
        ident: Ident,
        stores: Sequence[str],
        root: str = "/hab",
    ) -> None:
        self.reader = reader
        self.tree = tree
        self.thing = reader.thing
        self.prefix = members.release_prefix(ident)
        self.stores = stores
        # The service directory as the archive names it, and its location on this host.
        self.service = members.service_of(ident)
        self.service_here = members.service_of(ident, root)
        self.files = self.bytes = self.link_bytes = 0
        self.stripped: list[str] = []
        self.modes = members.ModeChanges()
        self.links: list[tuple[Parts, str]] = []
        # Digests of the directory names seen so far. A digest takes 16 bytes, whereas a name can
        # take 1 KiB.
        self.directories: set[bytes] = set()
        # Whether a metafile has been seen, and whether the leading group of metafiles has ended.
        self.among_metafiles = self.past_metafiles = False

    def run(self, blocks: BlockFiles | None = None) -> Extracted:
        """Validate and extract all members.

        If `blocks` is given, it writes the files after all members have been validated. Otherwise,
        each file is written as it is read.
        """
        all_members = self.reader if blocks is None else blocks.members
        for member in all_members:
            # The path is relative to the release directory. It is empty for that directory itself,
            # and None for its ancestors, which are not extracted.
            parts = members.inside(member.name, self.prefix, thing=self.thing)
            if member.kind is not MemberKind.DIRECTORY and not parts:
                raise FormatError(
                    self.thing, f"member {member.name!r} is a {member.kind} instead of a directory"
                )
            self._check_metafile_order(parts, member.kind)
            if parts is None:
                continue
            # Most members have the mode 0644, which needs no change unless they are directories.
            if member.mode != 0o644 or member.kind is MemberKind.DIRECTORY:
                self._record_mode_change("/".join(parts), member)
            match member.kind:
                case MemberKind.DIRECTORY:
                    self._extract_directory(parts)
                case MemberKind.FILE:
                    self._extract_file(parts, member, blocks)
                case MemberKind.HARDLINK:
                    self._extract_hard_link(parts, member)
                case MemberKind.SYMLINK:
                    self._defer_symlink(parts, member)
        if blocks is not None:
            blocks.write()
        self._create_symlinks()
        return Extracted(self.files, self.bytes, tuple(self.stripped), str(self.modes))

    def _record_mode_change(self, name: str, member: TarMember) -> None:
        if member.kind is MemberKind.DIRECTORY:
            self.modes.add(f"{name or '.'}/", member.mode, 0o755)
        elif member.kind is MemberKind.FILE and member.mode & SPECIAL_BITS:
            if len(self.stripped) < STRIPPED_SHOWN:
                self.stripped.append(name)
        elif member.kind is MemberKind.FILE:
            self.modes.add(name, member.mode, members.file_mode(member.mode))

    def _check_metafile_order(self, parts: Parts | None, kind: MemberKind) -> None:
        """Raise FormatError if a metafile is out of order or is not a regular file.

        In an archive that is marked metafiles-first, the metafiles must form one group at the
        start, because `read_metafiles` stops reading after that group. In other archives, they may
        appear anywhere.
        """
        if parts and parts[0] in NAMED and (kind is not MemberKind.FILE or len(parts) > 1):
            raise no_regular_file(parts[0], self.thing)
        if not parts or parts[0] not in INDEXED:
            # The release directory and its ancestors may precede the metafiles. Any other member
            # ends the leading group of metafiles.
            if parts or self.among_metafiles:
                self.past_metafiles = True
            return
        if self.past_metafiles and self.reader.metafiles_first:
            raise FormatError(
                self.thing,
                f"metafile {parts[0]} follows other members in an archive that is marked "
                "metafiles-first",
            )
        self.among_metafiles = True

    def _extract_directory(self, parts: Parts) -> None:
        digest = blake2b("/".join(parts).encode(), digest_size=16).digest()
        if digest in self.directories:
            raise FormatError(self.thing, f"contains directory {'/'.join(parts)!r} twice")
        self.directories.add(digest)
        self.tree.enter(parts)

    def _extract_file(self, parts: Parts, member: TarMember, blocks: BlockFiles | None) -> None:
        self.tree.enter(parts[:-1])
        if blocks is not None:
            blocks.add(parts, member)
        else:
            fd = self.tree.open_file(parts)
            try:
                for part in self.reader.content():
                    write_all(fd, part)
                set_mode_and_mtime(fd, member)
            finally:
                os.close(fd)
        self.files += 1
        self.bytes += member.size

    def _extract_hard_link(self, parts: Parts, member: TarMember) -> None:
        target = members.inside(member.link, self.prefix, thing=self.thing)
        if not target:
            raise FormatError(
                self.thing, f"hard link {'/'.join(parts)!r} points to a directory: {member.link!r}"
            )
        if not stat.S_ISREG(self.tree.get_mode(target)):
            raise FormatError(
                self.thing,
                f"hard link {'/'.join(parts)!r} does not point to an earlier file: {member.link!r}",
            )
        self.tree.create_hard_link(parts, target)
        self.files += 1

    def _defer_symlink(self, parts: Parts, member: TarMember) -> None:
        self.link_bytes += len(member.name) + len(member.link)
        if self.link_bytes > self.reader.caps.links:
            raise LimitError(self.thing, f"its link names exceed {self.reader.caps.links} bytes")
        self.links.append((parts, member.link))

    def _create_symlinks(self) -> None:
        """Validate and create the symbolic links.

        All targets are validated before the first link is created, so no link can be mistaken for a
        real directory.
        """
        service_links = members.ServiceLinks(self.service, self.thing)
        for parts, target in self.links:
            service_links.add(parts, target)
            # This validates the target, and returns the directories that it leaves with `..`. Each
            # must be a real directory: if `a` were a link, `a/..` could lead outside the release.
            must_be_real = members.link_target(
                parts, target, self.stores, thing=self.thing, service=self.service
            )
            for directory in must_be_real:
                if not stat.S_ISDIR(self.tree.get_mode(directory)):
                    raise FormatError(
                        self.thing,
                        f"link {'/'.join(parts)!r} → {target!r} uses `..` after a path component "
                        "that is not a directory",
                    )
        for parts, target in self.links:
            local_target = members.moved(target, before=self.service, after=self.service_here)
            self.tree.create_symlink(parts, local_target)


def extract(
    payload: ByteSource,
    into: Path,
    ident: Ident,
    *,
    caps: ArchiveCaps = DEFAULT,
    stores: Sequence[str] = (members.STORE,),
    root: str = "/hab",
    blocks: Sequence[Block] = (),
    index: ArchiveIndex | None = None,
    previous: PatchBase | None = None,
) -> Extracted:
    """Extract the release directory of a payload into the empty directory `into`.

    The content of `hab/pkgs/ORIGIN/NAME/VERSION/RELEASE/` is placed directly in `into`. The caller
    creates `into`, and must remove it after an error. `payload` is read to its end.

    For Habitat's format, `payload` must be positioned at the first compressed byte. If the list of
    its xz `blocks` is given, they are decompressed in parallel.

    For Stead's format, `payload` must be positioned at the first block, and `index` must be the
    verified index. If `previous` is given, the payload is a patch against the release installed in
    that directory.

    Absolute links may point to releases in `stores`, and to the package's service directory under
    `root`.
    """
    thing = f"package {ident}"
    reader: Members
    if index is None:
        reader = _open_tar(payload, caps, thing, blocks)
    elif previous is None:
        reader = BlockReader(payload, index, caps, thing=thing)
    else:
        reader = PatchReader(payload, index, caps, previous, thing=thing)
    with refusing(thing, into), Directories(into) as tree:
        if any(into.iterdir()):
            raise ConflictError(str(into), "is not empty")
        extraction = Extraction(reader, tree, ident, stores, root)
        # Only a complete package in Stead's format can have its files written in parallel.
        if index is None or previous is not None:
            return extraction.run()
        return extraction.run(BlockFiles(payload, index, tree, extraction.prefix, thing=thing))


def open_archive(
    payload: BinaryIO, caps: ArchiveCaps, *, thing: str, index: ArchiveIndex | None = None
) -> Members:
    """Return a reader for the members of an archive in either format.

    If no verified `index` is given, the index stored in the file is used.
    """
    if (stored := stored_index(payload, thing=thing)) is None:
        return _open_tar(payload, caps, thing)
    return BlockReader(payload, index or decode(stored, caps, thing=thing), caps, thing=thing)


def _open_tar(
    payload: ByteSource, caps: ArchiveCaps, thing: str, blocks: Sequence[Block] = ()
) -> TarReader:
    return TarReader(XzReader(payload, caps, thing=thing, blocks=blocks), caps)


def announced(
    payload: BinaryIO,
    *,
    caps: ArchiveCaps = DEFAULT,
    thing: str = "artifact",
    index: ArchiveIndex | None = None,
) -> Announced:
    """Identify an archive's release from the first member in a release directory.

    Raise FormatError if there is no such member.
    """
    reader = open_archive(payload, caps, thing=thing, index=index)
    for member in reader:
        if match := RELEASE.fullmatch(member.name):
            return Announced(Ident.parse_full(match["ident"]), reader.metafiles_first)
    raise FormatError(
        thing,
        "has no member under hab/pkgs/ORIGIN/NAME/VERSION/RELEASE",
        next="use a package that was built for Linux",
    )


def read_metafiles(
    payload: BinaryIO,
    *,
    caps: ArchiveCaps = DEFAULT,
    thing: str = "artifact",
    index: ArchiveIndex | None = None,
) -> dict[str, bytes]:
    """Return the contents of the metafiles, keyed by name.

    The result includes default.toml, service.toml, config.schema.json and MANIFEST, but not FILES.
    All metafiles must belong to the release named in IDENT. Reading stops after the last metafile
    if the archive is marked metafiles-first, as those written by Stead are.
    """
    reader = open_archive(payload, caps, thing=thing, index=index)
    metafiles: dict[str, bytes] = {}
    release = ""
    for member in reader:
        match = METAFILE.fullmatch(member.name)
        if match is None or match["name"] not in INDEXED:
            if reader.metafiles_first and metafiles:
                break
            continue
        name = match["name"]
        if member.kind is not MemberKind.FILE or match["below"]:
            raise no_regular_file(name, thing)
        if name in metafiles or (release and match["ident"] != release):
            raise FormatError(thing, f"has a duplicate metafile {name}")
        release = match["ident"]
        total_size = member.size + sum(map(len, metafiles.values()))
        if member.size > METAFILE_MAX or total_size > METAFILES_MAX:
            raise LimitError(thing, f"metafile {name} is too large ({member.size} bytes)")
        metafiles[name] = b"".join(reader.content())
    if "IDENT" in metafiles and metafiles["IDENT"].strip() != release.encode():
        declared = metafiles["IDENT"][:200].decode(errors="replace").strip()
        raise FormatError(
            thing, f"IDENT contains {declared!r}, which does not match the path {release!r}"
        )
    return metafiles


def no_regular_file(metafile: str, thing: str) -> FormatError:
    """Return the error for a metafile that is a link or a directory."""
    return FormatError(thing, f"metafile {metafile} is not a regular file")


@contextmanager
def refusing(thing: str, into: Path) -> Iterator[None]:
    """Translate OSError into a storage error, or into FormatError if members conflict."""
    with translate_os_errors(into):
        try:
            yield
        except FileExistsError as error:
            raise FormatError(
                thing, f"contains {str(error.filename2 or error.filename)!r} twice"
            ) from error
        except OSError as error:
            if error.errno in (errno.ENOTDIR, errno.ELOOP, errno.EISDIR):
                raise FormatError(
                    thing,
                    f"contains {str(error.filename)!r} both as a directory and as another file "
                    "type",
                ) from error
            raise


def is_regular(name: str, directory: int) -> bool:
    """Return whether a name is a regular file. This is a released name of this module."""
    with Directories(".", directory) as tree:
        return stat.S_ISREG(tree.get_mode((name,)))
