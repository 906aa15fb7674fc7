"""Install and remove releases atomically by renaming staging directories.

A staging directory is a sibling of the release directory and has mode 0700. The process that uses
it holds a lock on it, so an unlocked one is stale and can be removed. The files are synced before
the rename, and the parent directory is synced after it.

Habitat's temporary directories are named differently and are never touched.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shutil
import stat
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from hart.file_list import CHANGED_SUFFIX, WRITTEN_AT_INSTALL, is_cache_file, regular_files
from hart.installed.rename import rename_directory, sync_tree
from steadlib.errors import NotFoundError, StorageError
from steadlib.files import fsync_dir, make_dirs, translate_os_errors, walk

# A concurrent cleanup can remove a new staging directory or its parent. This many failures in a row
# cannot be explained by that race.
STAGING_TRIES: Final = 16
PREFIX = ".hab-pkg-install-"
SUFFIX = ".stead"
# The name of a staging directory, such as `.hab-pkg-install-20260131120000-0123456789ab.stead`.
STAGED = re.compile(r"\.hab-pkg-install-[0-9]{14}-[0-9a-f]{12}\.stead")
IDENT = "IDENT"  # A directory counts as a release only if it contains a file with this name.
DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


@dataclass(slots=True)
class Staging:
    """A locked staging directory.

    As a context manager, it removes the directory on exit unless it has been renamed to a release.
    """

    path: Path
    fd: int

    @classmethod
    def beside(cls, release: Path) -> Self:
        """Create an empty staging directory for a release, including missing parents."""
        last_error: NotFoundError | None = None
        for _ in range(STAGING_TRIES):
            try:
                make_dirs(release.parent, mode=0o755)
            except NotFoundError as error:
                # A concurrent install removed a parent directory that was still empty.
                last_error = error
                continue
            path = new_name(release)
            with translate_os_errors(path):
                try:
                    path.mkdir(mode=0o700)
                    fd = os.open(path, DIRECTORY)
                except FileNotFoundError:
                    # An uninstall removed the empty parent, or `sweep` removed the new directory.
                    continue
            fcntl.flock(fd, fcntl.LOCK_EX)
            # `sweep` may have removed the directory before it was locked.
            if is_at(path, fd):
                return cls(path, fd)
            os.close(fd)
        raise last_error or StorageError(
            str(release.parent),
            "new directories are deleted immediately",
            next="find and stop the process that deletes them",
        )

    @classmethod
    def take(cls, release: Path) -> Self | None:
        """Hide a release from readers by renaming it to a staging directory.

        Return None if the release does not exist.
        """
        with translate_os_errors(release):
            try:
                fd = os.open(release, DIRECTORY)
            except FileNotFoundError:
                return None
            fcntl.flock(fd, fcntl.LOCK_EX)
            if not is_at(release, fd):  # Another process removed it while this one waited.
                os.close(fd)
                return None
            path = new_name(release)
            try:
                rename_directory(release, path)
                fsync_dir(path.parent)
            except BaseException:
                os.close(fd)
                raise
        return cls(path, fd)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if is_at(self.path, self.fd):
                remove_tree(self.path)
        finally:
            os.close(self.fd)

    def sync(self) -> None:
        """Flush all staged files to disk."""
        with translate_os_errors(self.path):
            sync_tree(self.fd, self.path)

    def become(self, release: Path) -> bool:
        """Rename the staging directory to `release`, or return False if that exists.

        Call `sync` first.
        """
        with translate_os_errors(release):
            os.fchmod(self.fd, 0o755)
            try:
                rename_directory(self.path, release)
            except FileExistsError:
                return False
            fsync_dir(release.parent)
        return True

    def replace(self, release: Path, changed: Collection[str] = ()) -> bool:
        """Repair an existing release by moving the staged files into it.

        Files are renamed one by one, so processes running in the release keep their working
        directory. Files added after installation are preserved. `changed` names the files that were
        modified after installation, whose content is backed up as described in `move_files`.

        Call `sync` first. Return False if `release` is not a directory.
        """
        with translate_os_errors(release):
            if release.is_symlink() or not release.is_dir():
                return False
            disposable_files = [
                name
                for name in regular_files(release)
                if name in WRITTEN_AT_INSTALL or is_cache_file(name)
            ]
            for name in disposable_files:
                (release / name).unlink()
            move_files(self.path, release, changed)
            release.chmod(0o755)
            fd = os.open(release, DIRECTORY)
            try:
                sync_tree(fd, release)
            finally:
                os.close(fd)
        return True


def move_files(source: Path, release: Path, changed: Collection[str]) -> None:
    """Move all files and links from `source` into `release`.

    IDENT is moved last, because a release counts as installed once it has that file.

    `changed` names the files in `release` that were modified after installation. Each is backed up
    under its name plus CHANGED_SUFFIX before it is replaced. If that backup already exists, the
    file has been modified again since an earlier repair. This suggests that a program rewrites it
    on purpose, so the file is left as it is.
    """
    for name, entry in walk(source):
        destination = release / name
        involves_link = entry.is_symlink() or destination.is_symlink()
        if not involves_link and destination.exists() and destination.is_dir() != entry.is_dir():
            put_aside(destination)
        if entry.is_dir(follow_symlinks=False):
            if destination.is_symlink():
                destination.unlink()
            destination.mkdir(exist_ok=True)
            destination.chmod(0o755)
        elif entry.is_symlink() and os.path.lexists(destination) and not destination.is_symlink():
            continue  # A program has replaced the link with a file.
        elif name in changed and os.path.lexists(f"{destination}{CHANGED_SUFFIX}"):
            continue  # The file has been backed up before, so a program maintains it.
        elif name != IDENT:
            if name in changed:
                os.link(destination, f"{destination}{CHANGED_SUFFIX}")
            Path(entry.path).replace(destination)
    (source / IDENT).replace(release / IDENT)


def put_aside(there: Path) -> None:
    """Clear a path that is a directory where the package has a file, or the reverse.

    For example, Docker creates a directory when the source of a mount is missing. An empty
    directory is removed, and anything else is renamed with CHANGED_SUFFIX.
    """
    with suppress(OSError):
        there.rmdir()  # This succeeds only for an empty directory.
        return
    backup_path = f"{there}{CHANGED_SUFFIX}"
    if os.path.lexists(backup_path):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), backup_path)
    there.rename(backup_path)


def sweep(pkgs: Path) -> list[Path]:
    """Remove the staging directories of exited processes, and return their paths.

    Directories that belong to other users are skipped.
    """
    swept = []
    for version_directory in pkgs.glob("*/*/*"):  # ORIGIN/NAME/VERSION
        try:
            names = [path.name for path in version_directory.iterdir()]
        except OSError:
            continue
        removed = [
            version_directory / name
            for name in names
            if STAGED.fullmatch(name) and sweep_one(version_directory / name)
        ]
        if removed:
            prune(version_directory, pkgs)
        swept += removed
    return swept


def sweep_one(path: Path) -> bool:
    """Remove a staging directory unless it is locked, and return whether it was removed."""
    try:
        fd = os.open(path, DIRECTORY)
    except OSError:
        return False  # The directory was already removed or belongs to another user.
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if not is_at(path, fd):
            return False
        # A power failure must not undo the rename of a release whose files are partly deleted.
        with translate_os_errors(path.parent):
            fsync_dir(path.parent)
        remove_tree(path)
    except BlockingIOError, StorageError:
        return False
    finally:
        os.close(fd)
    return True


def prune(directory: Path, top: Path) -> None:
    """Remove `directory` and its parents while they are empty, stopping before `top`."""
    while directory != top and top in directory.parents:
        try:
            directory.rmdir()
        except OSError as error:
            if error.errno in (
                errno.ENOTEMPTY,
                errno.EEXIST,
                errno.EACCES,
                errno.EPERM,
                errno.EROFS,
            ):
                return
            if error.errno != errno.ENOENT:
                raise
        directory = directory.parent


def remove_tree(path: Path) -> None:
    """Remove a directory tree, including read-only directories, without following links."""
    with translate_os_errors(path):
        open_up(path)
        # os.walk lists a subdirectory only after this loop has fixed its mode.
        for directory, subdirectories, _ in os.walk(path):
            for name in subdirectories:
                open_up(Path(directory, name))
        shutil.rmtree(path)


def open_up(path: Path) -> None:
    """Give the owner full access to a directory, skipping symbolic links."""
    mode = path.lstat().st_mode
    if stat.S_ISDIR(mode) and mode & 0o700 != 0o700:
        path.chmod(0o700)


def new_name(release: Path) -> Path:
    """Return a random staging path next to `release`."""
    return release.with_name(f"{PREFIX}{release.name}-{os.urandom(6).hex()}{SUFFIX}")


def is_at(path: Path, fd: int) -> bool:
    """Return whether `path` still refers to the directory that is open as `fd`."""
    try:
        path_stat = path.lstat()
    except FileNotFoundError:
        return False
    fd_stat = os.fstat(fd)
    return (path_stat.st_dev, path_stat.st_ino) == (fd_stat.st_dev, fd_stat.st_ino)


def remove(release: Path, stop: Path) -> None:
    """Delete a release and any parent directories below `stop` that become empty."""
    if staging := Staging.take(release):
        with staging:
            pass  # Leaving the context deletes the directory.
    prune(release.parent, stop)
