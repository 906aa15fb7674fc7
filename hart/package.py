"""Read the header and metadata of an artifact (a `.hart` file) without verifying its signature.

This is used by `stead pkg info` and for uploads. The payload is the archive after the header.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from hart.archive.archive_index import ArchiveIndex
from hart.archive.extract import open_archive, read_metafiles
from hart.archive.members import DEFAULT
from hart.artifact import Header, read_header
from hart.ident import Ident
from hart.metafiles import Metadata, parse
from steadlib.files import open_regular


@dataclass(frozen=True, slots=True, kw_only=True)
class Artifact:
    """The header and metadata of a `.hart` file. `size` is the file size in bytes."""

    header: Header
    metadata: Metadata
    path: Path
    size: int


def read_metadata(payload: BinaryIO, *, thing: str, index: ArchiveIndex | None = None) -> Metadata:
    """Read the metadata from a stream that is positioned at the start of a payload."""
    return parse(read_metafiles(payload, thing=thing, index=index))


def read_beginning(stream: BinaryIO, *, thing: str) -> tuple[Header, Metadata]:
    """Read the header and metadata from an artifact, or from a leading part of one.

    Raise FormatError if that part is too short.
    """
    return read_header(stream, thing=thing), read_metadata(stream, thing=thing)


def read_artifact(path: Path) -> Artifact:
    """Read an artifact's header and metadata without verifying the signature.

    Raise NotFoundError, FormatError or LimitError if the file is missing or invalid.
    """
    with open_regular(path) as stream:
        header, metadata = read_beginning(stream, thing=str(path))
        return Artifact(
            header=header, metadata=metadata, path=path, size=os.fstat(stream.fileno()).st_size
        )


def read_small_file(path: Path, release: Ident, name: str) -> bytes | None:
    """Return the first piece of a file in an artifact, or None if its release has no such file."""
    with open_regular(path) as stream:
        read_header(stream, thing=str(path))
        reader = open_archive(stream, DEFAULT, thing=str(path))
        for member in reader:
            if member.name.endswith(f"hab/pkgs/{release}/{name}"):
                return bytes(next(iter(reader.content()), b""))
    return None
