"""Open, copy and merge directories as root, although a service controls their contents."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Final

from hart.image.owners import Owner
from hart.image.rules import strip_journal_suffix
from steadlib.errors import StorageError
from steadlib.linux.account import DEFAULT_PATH
from steadlib.linux.program import run_program

OPEN_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


@contextmanager
def open_below(base: Path, path: str, *, creator: Owner | None = None) -> Iterator[Path]:
    """Open a directory without following links, and yield a path that keeps referring to it.

    If `creator` is given, create the missing directories, writable for all users of the image.
    """
    fd = os.open(base, os.O_RDONLY | os.O_DIRECTORY if base.is_relative_to("/proc") else OPEN_FLAGS)
    try:
        for name in filter(None, path.split("/")):
            is_new = False
            if creator is not None:
                with suppress(FileExistsError):
                    os.mkdir(name, 0o700, dir_fd=fd)
                    is_new = True
            parent_fd, fd = fd, os.open(name, OPEN_FLAGS, dir_fd=fd)
            os.close(parent_fd)
            if is_new and creator is not None:
                os.fchown(fd, *creator)
                os.fchmod(fd, 0o777)
        yield Path(f"/proc/{os.getpid()}/fd/{fd}")
    finally:
        os.close(fd)


@contextmanager
def open_entry(base: Path, path: str, *, creator: Owner | None = None) -> Iterator[Path]:
    """Yield the path of a file or directory whose parents cannot be replaced by links."""
    entry = PurePosixPath(path)
    with open_below(base, str(entry.parent), creator=creator) as parent:
        yield parent / entry.name


def get_type(base: Path, path: str) -> int:
    """Return a constant such as S_IFDIR, or 0 if the path is missing or leads through a link."""
    with suppress(FileNotFoundError, NotADirectoryError), open_entry(base, path) as entry:
        return stat.S_IFMT(entry.lstat().st_mode)
    return 0


def copy_tree(source: Path, target: Path) -> None:
    """Copy a file or directory with its owners, or raise StorageError."""
    options = ("-RPT", "--reflink=auto", "--preserve=mode,ownership,timestamps,links")
    result = run_program(
        ["cp", *options, source, target], environ={"PATH": DEFAULT_PATH}, timeout_s=None
    )
    if not result.ok:
        raise StorageError(os.path.realpath(source), f"cannot be copied: {result.reason}")


def move_missing(source: Path, target: Path) -> None:
    """Move the entries that `target` lacks. A database never gets the journal of another one."""
    existing = {entry.name for entry in target.iterdir()}
    # Journals come before their database, so that an interrupted call can be repeated.
    for entry in sorted(source.iterdir(), reverse=True):
        if existing.isdisjoint((entry.name, strip_journal_suffix(entry.name))):
            entry.rename(target / entry.name)
        elif get_type(source, entry.name) == get_type(target, entry.name) == stat.S_IFDIR:
            with open_below(target, entry.name) as child:
                move_missing(entry, child)


def displace(source: Path, target: Path, displaced: Path) -> None:
    """Move the entries of `target` that conflict with those of `source` to `displaced`."""
    names = {entry.name for entry in source.iterdir()}
    for name in sorted(entry.name for entry in target.iterdir()):
        if name in names and get_type(source, name) == get_type(target, name) == stat.S_IFDIR:
            with open_below(target, name) as child:
                displace(source / name, child, displaced / name)
        elif name in names or strip_journal_suffix(name) in names:
            displaced.mkdir(parents=True, exist_ok=True)
            (target / name).rename(displaced / name)


def remove_entry(base: Path, path: str) -> None:
    if file_type := get_type(base, path):
        with open_entry(base, path) as entry:
            if file_type == stat.S_IFDIR:
                shutil.rmtree(entry)
            else:
                entry.unlink()


@contextmanager
def create_private_directory(base: Path, name: str) -> Iterator[Path]:
    """Create and open a directory that only this user can enter."""
    (base / name).mkdir(0o700)
    with open_below(base, name) as directory:
        if directory.stat().st_uid != os.geteuid():
            raise StorageError(str(base / name), "was replaced by another process")
        yield directory


def remove_whiteouts(directory: Path) -> None:
    """Delete the devices with which an overlay marks deleted files."""
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            if stat.S_ISCHR(path.lstat().st_mode):
                path.unlink()
