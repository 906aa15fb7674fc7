"""List the contents of a package without verifying its signature."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import BinaryIO, Final

from hart.archive.archive_index import ArchiveIndex, decode
from hart.archive.block_reader import BlockReader, stored_index
from hart.archive.members import DEFAULT, MemberKind, TarMember
from hart.archive.tar_reader import TarReader
from hart.archive.xz_reader import XzReader
from hart.file_list import parse_checksums

# A path below a release directory, such as `hab/pkgs/acme/web/1.0/20260131120000/bin/web`.
IN_RELEASE: Final = re.compile(r"/?hab/pkgs/(?P<ident>[^/]+/[^/]+/[^/]+/[^/]+)/(?P<path>.+?)/?")


@dataclass(frozen=True, slots=True, kw_only=True)
class PackagedFile:
    """A file, directory or link in a package.

    `checksum` is the BLAKE2b-256 digest of a file's content, as listed in the package's signed list
    of checksums, FILES.
    """

    path: str
    kind: str
    mode: str
    size: int
    checksum: str | None
    link: str | None


def contents(payload: BinaryIO, *, thing: str) -> list[PackagedFile]:
    """Return all members of a payload in either package format.

    For Stead's format, only the index and the first block, which contains FILES, are read. `thing`
    names the package in error messages.
    """
    encoded_index = stored_index(payload, thing=thing)  # None for Habitat's format.
    # DEFAULT holds the default resource limits for reading an archive.
    index: ArchiveIndex | None = (
        None if encoded_index is None else decode(encoded_index, DEFAULT, thing=thing)
    )
    reader = (
        TarReader(XzReader(payload, DEFAULT, thing=thing), DEFAULT)
        if index is None
        else BlockReader(payload, index, DEFAULT, thing=thing)
    )
    members: list[TarMember] = []
    checksums: dict[str, str] = {}
    for member in reader:
        members.append(member)
        path_match = IN_RELEASE.fullmatch(member.name)
        if path_match and path_match["path"] == "FILES":
            checksums = parse_checksums(b"".join(reader.content()), path_match["ident"])
            if index is not None:
                # The index lists the remaining members, so their blocks need not be read.
                members = list(index.members)
                break
    return [
        _describe_member(member, path_match["path"], checksums)
        for member in members
        if (path_match := IN_RELEASE.fullmatch(member.name))
    ]


def _describe_member(member: TarMember, path: str, checksums: dict[str, str]) -> PackagedFile:
    is_link = member.kind in (MemberKind.SYMLINK, MemberKind.HARDLINK)
    return PackagedFile(
        path=path,
        kind=str(member.kind),
        mode=f"{member.mode:04o}",
        size=member.size,
        checksum=checksums.get(path),
        link=member.link if is_link else None,
    )
