"""Represent the files of an export and write them to a reproducible tar archive.

Entries are deduplicated and sorted by name, and missing parent directories are added. Owners are
stored as numeric IDs.
"""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from steadlib.errors import ConflictError
from steadlib.files import translate_os_errors


class Entry(Struct, frozen=True, kw_only=True):
    """A file, directory or symlink in an export.

    `name` is relative to the root of the file system. The content of a file is either `data` or the
    file at `source`. `link` is the target of a symlink. A directory has none of these three fields.
    """

    name: str
    mode: int = 0o755
    mtime: int = 0
    uid: int = 0
    gid: int = 0
    link: str = ""
    data: bytes | None = None
    source: Path | None = None

    @property
    def is_directory(self) -> bool:
        return not self.link and self.data is None and self.source is None


class Sink(Protocol):
    """A writable object that receives the bytes of an archive."""

    def write(self, data: bytes, /) -> object: ...


def normalize_entries(entries: Iterable[Entry], *, mtime: int) -> list[Entry]:
    """Return the entries in sorted order, with missing parent directories added.

    Raise ConflictError if two different entries have the same name.
    """
    by_name: dict[str, Entry] = {}
    for entry in entries:
        if (existing := by_name.setdefault(entry.name, entry)) != entry:
            raise ConflictError(
                f"/{entry.name}",
                f"has two conflicting sources: {existing.source or 'Stead'} and "
                f"{entry.source or 'Stead'}",
            )
    for name in list(by_name):
        for parent in iter_parents(name):
            by_name.setdefault(parent, Entry(name=parent, mtime=mtime))
    return [by_name[name] for name in sorted(by_name, key=lambda name: name.split("/"))]


def iter_parents(name: str) -> Iterator[str]:
    """Return an iterator over the names of an entry's ancestor directories."""
    parts = name.split("/")
    return ("/".join(parts[:length]) for length in range(1, len(parts)))


def write_tar(entries: Iterable[Entry], sink: Sink, *, prefix: str = "") -> None:
    """Write the entries as a complete tar archive, prepending `prefix` to each name."""
    with tarfile.open(
        fileobj=_Stream(sink), mode="w|", format=tarfile.GNU_FORMAT, bufsize=1 << 20
    ) as archive:
        for entry in entries:
            member = build_tar_header(entry, prefix)
            if entry.source is None:
                archive.addfile(member, io.BytesIO(entry.data or b""))
                continue
            with translate_os_errors(entry.source), entry.source.open("rb") as stream:
                member.size = os.fstat(stream.fileno()).st_size
                archive.addfile(member, stream)


def build_tar_header(entry: Entry, prefix: str = "") -> tarfile.TarInfo:
    member = tarfile.TarInfo(prefix + entry.name)
    member.mode = entry.mode
    member.mtime = entry.mtime
    member.uid = entry.uid
    member.gid = entry.gid
    member.size = len(entry.data or b"")
    if entry.is_directory:
        member.type = tarfile.DIRTYPE
    elif entry.link:
        member.type = tarfile.SYMTYPE
        member.linkname = entry.link
    return member


class _Stream(io.RawIOBase):
    """An adapter that presents a Sink as the file object that tarfile requires."""

    def __init__(self, sink: Sink) -> None:
        self._sink = sink

    def writable(self) -> bool:
        return True

    def write(self, data: bytes, /) -> int:  # type: ignore[override]  # tarfile writes bytes only
        self._sink.write(data)
        return len(data)
