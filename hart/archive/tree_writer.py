"""Write untrusted files below a directory without following symbolic links.

Sources, Debian packages, backups and the files of remote builds are written here. Like the package
installer, this module reaches the destination only through `Directories`. Links may have any
target, so a caller that later follows them must validate them.

The parameter `thing` names the origin of the files in error messages.
"""

from __future__ import annotations

import os
import stat
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from hart.archive.directories import NO_DIRECTORY_ERRNOS, Directories, write_all
from hart.archive.members import MemberKind, Parts
from steadlib.errors import ConflictError, FormatError
from steadlib.files import translate_os_errors
from steadlib.limits import ARCHIVE_COMPONENT_MAX, ARCHIVE_PATH_MAX


class Entry(Struct, frozen=True, kw_only=True):
    """A file, directory or link to write. Its name and link target are not yet validated."""

    name: str
    kind: MemberKind
    mode: int = 0o644
    mtime_ns: int = 0
    link: str = ""
    content: Iterable[bytes] = ()
    declared_size: int = 0  # The size in the archive's header, which may be wrong.


def split_path(path: str, *, thing: str) -> Parts:
    """Split a path. Raise FormatError if it is absolute, contains `..` or is too long."""
    if path.startswith("/") or "\0" in path:
        raise FormatError(thing, f"{path!r} is not a relative path")
    parts = tuple(part for part in path.split("/") if part not in ("", "."))
    if ".." in parts:
        raise FormatError(thing, f"{path!r} points outside the archive")
    if len(os.fsencode(path)) > ARCHIVE_PATH_MAX or any(
        len(os.fsencode(part)) > ARCHIVE_COMPONENT_MAX for part in parts
    ):
        raise FormatError(thing, f"path too long: {path[:80]!r}…")
    return parts


def write_entries(
    entries: Iterable[Entry], root: Path, *, thing: str, strip: int = 0
) -> dict[Parts, Entry]:
    """Write entries into an existing directory, and return the resulting symlinks by path.

    `strip` is the number of leading path components to remove. As in tar, an entry replaces an
    earlier file or link of the same name. Raise FormatError for an entry that cannot be written
    safely, and leave the earlier entries in place.
    """
    symlinks: dict[Parts, Entry] = {}
    with translate_os_errors(root), Directories(root.resolve()) as tree:
        for entry in entries:
            parts = split_path(entry.name, thing=thing)[strip:]
            if not parts:
                continue
            with _refuse_blocked_path(entry.name, thing):
                _write_entry(tree, parts, entry, strip, thing)
            symlinks.pop(parts, None)
            if entry.kind is MemberKind.SYMLINK:
                symlinks[parts] = entry
    return symlinks


def _write_entry(tree: Directories, parts: Parts, entry: Entry, strip: int, thing: str) -> None:
    parent_fd = tree.enter(parts[:-1])
    old_mode = tree.get_mode(parts)
    if entry.kind is MemberKind.DIRECTORY:
        if stat.S_ISLNK(old_mode):
            os.unlink(parts[-1], dir_fd=parent_fd)
        # The owner must be able to fill the directory and to remove it.
        os.fchmod(tree.enter(parts), entry.mode & 0o777 | 0o700)
        return
    if stat.S_ISDIR(old_mode):
        raise FormatError(thing, f"{entry.name!r} is both a {entry.kind} and a directory")
    original = _find_original(tree, entry, strip, thing)
    if original == parts:  # tar stores a file that was listed twice as a link to itself.
        return
    if old_mode:
        os.unlink(parts[-1], dir_fd=tree.enter(parts[:-1]))
    if original is not None:
        tree.create_hard_link(parts, original)
    elif entry.kind is MemberKind.SYMLINK:
        if "\0" in entry.link or not 0 < len(os.fsencode(entry.link)) <= ARCHIVE_PATH_MAX:
            raise FormatError(thing, f"{entry.name!r} is a link with an invalid target")
        tree.create_symlink(parts, entry.link)
    else:
        _write_file(tree, parts, entry)


def _find_original(tree: Directories, entry: Entry, strip: int, thing: str) -> Parts | None:
    """Return the file to which a hard link points, or None for any other kind of entry."""
    if entry.kind is not MemberKind.HARDLINK:
        return None
    subject = f"{thing}: hard link {entry.name!r}"
    original = split_path(entry.link, thing=subject)[strip:]
    if not original or not stat.S_ISREG(tree.get_mode(original)):
        raise FormatError(subject, f"does not point to an earlier file: {entry.link!r}")
    return original


def _write_file(tree: Directories, parts: Parts, entry: Entry) -> None:
    fd = tree.open_file(parts)
    try:
        for chunk in entry.content:
            write_all(fd, memoryview(chunk))
        os.fchmod(fd, entry.mode & 0o777)
        os.utime(fd, ns=(entry.mtime_ns, entry.mtime_ns))
    finally:
        os.close(fd)


@contextmanager
def open_staging_dir(parent: Path) -> Iterator[Path]:
    """Yield a temporary directory in which to prepare files for `move_tree`."""
    with (
        translate_os_errors(parent),
        tempfile.TemporaryDirectory(prefix=".stead-", dir=parent) as directory,
    ):
        yield Path(directory)


def move_tree(
    source: Path, root: Path, into: str = ".", *, thing: str, replace: bool = False
) -> None:
    """Move the contents of `source` to `root/into`, merging directories of the same name.

    If `replace` is true, existing files and links are replaced atomically. Raise FormatError if a
    path passes through a link, and ConflictError if its name is taken.
    """
    parts = split_path(into, thing=thing)
    with translate_os_errors(root), Directories(root.resolve()) as tree:
        pending = [(source, parts, into)]
        while pending:
            directory, parts, name = pending.pop()
            with _refuse_blocked_path(name, thing):
                directory_fd = tree.enter(parts)
            for path in sorted(directory.iterdir()):
                target = (*parts, path.name)
                old_mode = tree.get_mode(target)
                is_directory = stat.S_ISDIR(path.lstat().st_mode)
                if is_directory and (stat.S_ISDIR(old_mode) or stat.S_ISLNK(old_mode)):
                    pending.append((path, target, "/".join(target)))
                elif old_mode and (not replace or is_directory or stat.S_ISDIR(old_mode)):
                    raise ConflictError("/".join(target), "already exists")
                else:
                    os.rename(path, path.name, dst_dir_fd=directory_fd)


@contextmanager
def _refuse_blocked_path(name: str, thing: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in NO_DIRECTORY_ERRNOS:
            raise
        raise FormatError(
            thing,
            f"cannot write {name!r}, because {error.filename!r} is a symlink or a file instead of "
            "a directory",
        ) from error
