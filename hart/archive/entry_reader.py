"""Read tar and ZIP archives that are not packages, as entries for tree_writer.py.

Unlike tar_reader.py, this module accepts every dialect that the standard library can parse. The
library never writes a file. An entry's content must be read before advancing to the next entry.
Special mode bits and write access for other users are dropped.
"""

from __future__ import annotations

import calendar
import lzma
import os
import stat
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final, Self

from hart.archive.members import MemberKind
from hart.archive.tree_writer import Entry
from steadlib.errors import FormatError, LimitError
from steadlib.limits import ARCHIVE_PATH_MAX, COPY_CHUNK_SIZE, MIB

HEADER_MAX: Final = 1 * MIB  # An extended tar header holds only long names and attributes.
EXTENDED_HEADER_TYPES: Final = (
    tarfile.XHDTYPE,
    tarfile.XGLTYPE,
    tarfile.SOLARIS_XHDTYPE,
    tarfile.GNUTYPE_LONGNAME,
    tarfile.GNUTYPE_LONGLINK,
)


class BoundedInfo(tarfile.TarInfo):
    """A TarInfo that refuses headers that would fill the memory."""

    def _proc_member(self, archive: tarfile.TarFile) -> tarfile.TarInfo:
        if self.type in EXTENDED_HEADER_TYPES and self.size > HEADER_MAX:
            raise LimitError(
                self.name,
                f"the archive header is larger than {HEADER_MAX} bytes",
                next="the archive or image is probably damaged, so create or download it again",
            )
        member: tarfile.TarInfo = super()._proc_member(archive)  # type: ignore[misc]
        return member


class StrictInfo(BoundedInfo):
    """A TarInfo that also refuses damaged headers."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except (tarfile.InvalidHeaderError, tarfile.TruncatedHeaderError) as error:  # type: ignore[attr-defined]
            # tarfile would treat this as the end of the archive, and omit the remaining members.
            raise tarfile.ReadError(str(error)) from error


def read_archive(path: Path, *, thing: str, advice: str = "") -> Iterator[Entry]:
    """Yield the entries of a ZIP or tar file. `advice` is the next step for any other file."""
    with _refuse_damage(thing):
        if _is_tar(path):
            with tarfile.open(path, tarinfo=StrictInfo) as tar:
                yield from _read_tar(tar, thing)
        elif zipfile.is_zipfile(path):
            with zipfile.ZipFile(path) as archive:
                yield from _read_zip(archive, thing)
        else:
            raise FormatError(
                thing,
                "is not a supported archive (zip, or tar with optional gzip, bzip2 or xz "
                "compression)",
                next=advice,
            )


def read_tar_stream(stream: IO[bytes], *, thing: str) -> Iterator[Entry]:
    """Yield the entries of an uncompressed tar archive without seeking."""
    with _refuse_damage(thing), tarfile.open(fileobj=stream, mode="r|", tarinfo=StrictInfo) as tar:
        yield from _read_tar(tar, thing)


def _is_tar(path: Path) -> bool:
    try:
        with tarfile.open(path, tarinfo=StrictInfo):
            return True
    except tarfile.TarError:
        return False


def _read_tar(tar: tarfile.TarFile, thing: str) -> Iterator[Entry]:
    for info in tar:
        name, mode = info.name, info.mode & 0o755
        if info.isdir():
            yield Entry(name=name, kind=MemberKind.DIRECTORY, mode=mode)
        elif info.issym():
            yield Entry(name=name, kind=MemberKind.SYMLINK, link=info.linkname)
        elif info.islnk():
            yield Entry(name=name, kind=MemberKind.HARDLINK, link=info.linkname)
        elif info.isreg() and (stream := tar.extractfile(info)) is not None:
            yield _build_file_entry(name, mode, info.mtime, info.size, _read_chunks(stream, thing))
        else:
            raise FormatError(thing, f"{name!r} is a device, pipe or other special file")


def _read_zip(archive: zipfile.ZipFile, thing: str) -> Iterator[Entry]:
    for info in archive.infolist():
        name = info.filename
        mode = info.external_attr >> 16  # The upper 16 bits hold the Unix file mode, if any.
        if name.endswith("/"):
            yield Entry(name=name, kind=MemberKind.DIRECTORY, mode=0o755)
            continue
        with archive.open(info) as stream:
            if stat.S_ISLNK(mode):
                target = os.fsdecode(stream.read(ARCHIVE_PATH_MAX + 1))
                yield Entry(name=name, kind=MemberKind.SYMLINK, link=target)
            elif stat.S_IFMT(mode) in (0, stat.S_IFREG):
                content = _read_chunks(stream, thing)
                yield _build_file_entry(
                    name, mode & 0o755 or 0o644, _get_zip_mtime(info), info.file_size, content
                )
            else:
                raise FormatError(thing, f"{name!r} is a device, pipe or other special file")


def _build_file_entry(
    name: str, mode: int, mtime_s: float, size: int, content: Iterator[bytes]
) -> Entry:
    # Not every file system can store a time outside this range.
    mtime_ns = int(mtime_s) * 10**9 + int(mtime_s % 1 * 10**9) if 0 <= mtime_s < 2**32 else 0
    return Entry(
        name=name,
        kind=MemberKind.FILE,
        mode=mode,
        mtime_ns=mtime_ns,
        content=content,
        declared_size=size,
    )


def _get_zip_mtime(info: zipfile.ZipInfo) -> int:
    """Return a member's timestamp. ZIP files record no time zone, so UTC is assumed."""
    try:
        return calendar.timegm((*info.date_time, 0, 0, 0))
    except ValueError:
        return 0


def _read_chunks(stream: IO[bytes], thing: str) -> Iterator[bytes]:
    with _refuse_damage(thing):
        while chunk := stream.read(COPY_CHUNK_SIZE):
            yield chunk


@contextmanager
def _refuse_damage(thing: str) -> Iterator[None]:
    """Translate the errors of the parsers and decompressors into FormatError."""
    try:
        yield
    except (
        tarfile.TarError,
        zipfile.BadZipFile,
        zlib.error,
        lzma.LZMAError,
        EOFError,
        ValueError,
        RuntimeError,  # zipfile raises this for encryption and unknown compression methods.
        OSError,  # bz2 and gzip raise this without an errno.
    ) as error:
        if isinstance(error, OSError) and error.errno is not None:
            raise
        raise FormatError(thing, f"is a damaged or unsupported archive: {error}") from error
