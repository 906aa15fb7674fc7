"""Apply the rules for source archives, which `hart/archive/tree_writer.py` writes.

The number and total size of the members are limited, and links must stay inside the sources after
stripping. Of a file's mode, only the executable bit is kept. Its modification time is preserved,
because make rebuilds any file that appears older than its prerequisites.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from hart.archive.entry_reader import read_archive
from hart.archive.members import MemberKind
from hart.archive.tree_writer import Entry, move_tree, open_staging_dir, write_entries
from steadlib.cli import console
from steadlib.errors import BuildError, ConflictError, FormatError, LimitError
from steadlib.files import make_dirs
from steadlib.limits import GIB

# The limit per archive. The largest kernel sources have fewer than 100,000 members.
UNPACK_MEMBERS_MAX: Final = 200_000
UNPACK_MAX: Final = 16 * GIB  # The limit on the unpacked size of one archive.


class Quota(Struct):
    """The members and bytes that were read from one archive."""

    archive_name: str
    member_count: int = 0
    size: int = 0

    def count_entry(self, entry: Entry) -> Entry:
        """Count an entry, and return a copy whose content is counted as it is read."""
        self.member_count += 1
        if self.member_count > UNPACK_MEMBERS_MAX:
            raise LimitError(self.archive_name, f"has more than {UNPACK_MEMBERS_MAX} members")
        self._check_size(self.size + entry.declared_size)
        return replace(entry, content=self._count_bytes(entry.content))

    def _count_bytes(self, content: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in content:
            self.size += len(chunk)
            self._check_size(self.size)
            yield chunk

    def _check_size(self, size: int) -> None:
        if size > UNPACK_MAX:
            raise LimitError(
                self.archive_name,
                f"unpacks to more than {UNPACK_MAX} bytes",
                next="set unpack = false, and unpack what you need in [steps] prepare",
            )


def unpack(
    archive: Path,
    root: Path,
    into: str = ".",
    *,
    name: str,
    strip: int | None = None,
    warn: Callable[[str], None] = console.warn,
) -> int:
    """Unpack an archive into `root/into` and return the number of members.

    The members are merged with the directory's existing contents. `name` identifies the archive in
    error messages. `strip` is the number of leading path components to remove. If it is None and
    the archive has a single top-level directory, that directory is stripped. Links to absolute
    paths are skipped with a warning.

    Raise FormatError for an invalid archive, and LimitError for one that is too large.
    """
    make_dirs(root)
    quota = Quota(name)
    entries = read_archive(archive, thing=name, advice="set unpack = false for this source")
    with open_staging_dir(root.parent) as staging_dir:
        accepted = (normalize_entry(quota.count_entry(entry)) for entry in entries)
        symlinks = write_entries(accepted, staging_dir, thing=name, strip=strip or 0)
        top = find_top_directory(staging_dir) if strip is None else staging_dir
        for parts, link in symlinks.items():
            path = staging_dir.joinpath(*parts)
            if link.link.startswith("/"):
                path.unlink()
                warn(f"{name}: skipped {link.name!r}, a link to the absolute path {link.link!r}")
            else:
                directory = PurePosixPath(into, path.parent.relative_to(top))
                check_link_target(link, len(directory.parts), name)
        merge_directories(top, root, name, into)
    return quota.member_count


def normalize_entry(entry: Entry) -> Entry:
    """Reduce an entry's mode to the executable bit, and its time to whole seconds."""
    is_executable = entry.kind is MemberKind.DIRECTORY or entry.mode & stat.S_IXUSR
    mode = 0o755 if is_executable else 0o644
    return replace(entry, mode=mode, mtime_ns=entry.mtime_ns // 10**9 * 10**9)


def find_top_directory(directory: Path) -> Path:
    """Return a directory's only child if that is a real directory, or else the directory."""
    children = list(directory.iterdir())
    if len(children) == 1 and stat.S_ISDIR(children[0].lstat().st_mode):
        return children[0]
    return directory


def check_link_target(link: Entry, depth: int, archive_name: str) -> None:
    """Raise FormatError if a relative symlink, `depth` directories deep, leaves the sources.

    `..` is allowed only at the start of the target. After a component that is itself a symlink,
    `..` would resolve to a different directory than the path suggests.
    """
    parts = PurePosixPath(link.link).parts
    levels_up = len(list(takewhile(lambda part: part == "..", parts)))
    if levels_up > depth or ".." in parts[levels_up:]:
        raise FormatError(
            archive_name,
            f"{link.name!r} is a link to {link.link!r}, which is outside the unpacked files",
            next="set unpack = false and unpack it in [steps] prepare",
        )


def merge_directories(source: Path, root: Path, archive_name: str, into: str = ".") -> None:
    """Move the contents of `source` to `root/into`. Raise BuildError if a file already exists."""
    try:
        move_tree(source, root, into, thing=archive_name)
    except ConflictError as error:
        raise BuildError(
            archive_name,
            f"{error.thing!r} conflicts with a file from another source",
            next='unpack one of the sources into a separate directory with into = "…"',
        ) from error
