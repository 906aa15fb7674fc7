"""Manage a build's working directory, `<root>/cache/build/NAME-RELEASE`.

A file lock allows only one build at a time for each name and release. Build steps inherit the lock,
so steps that outlive a killed build continue to hold it.

A successful build keeps only its logs. A failed build keeps all of its files until the next build
of a package with the same name.

Compilers embed paths in their output, so the paths must be predictable. In the sandbox, steps see
the same paths on every host. Without the sandbox, the path depends only on the name and the
release.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shutil
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Thread
from typing import IO

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConflictError
from steadlib.files import make_dirs, translate_os_errors

TRASH_DIR = ".removed"
LOGS_KEPT = 10  # The number of builds per package name whose logs are kept.


@dataclass(frozen=True, slots=True)
class BuildDirectory:
    """The directories of one build.

    `lock_fd` is the file descriptor that holds the build's lock. Build steps inherit it.
    """

    path: Path
    lock_fd: int = -1

    @property
    def logs(self) -> Path:
        return self.path / "logs"

    @property
    def work(self) -> Path:
        """The directory that steps can write to."""
        return self.path / "work"

    @property
    def support_dir(self) -> Path:
        """The directory of support files, which steps cannot modify."""
        return self.path / "steps"

    @property
    def packages(self) -> Path:
        """The directory that replaces the root's pkgs/ inside the sandbox.

        This prevents files that steps write there from appearing to be installed.
        """
        return self.path / "pkgs"

    def reset(self) -> None:
        """Create empty working directories for a new or restarted build."""
        with translate_os_errors(self.path):
            for path in (self.work, self.support_dir, self.packages):
                if path.exists():
                    remove(path)
            for path in (
                self.logs,
                self.support_dir,
                self.packages,
                *(self.work / name for name in ("src", "sources", "out", "home", "tmp")),
            ):
                path.mkdir(parents=True, exist_ok=True)

    def clean(self, *, in_background: bool = False) -> None:
        """Remove everything except the logs.

        If `in_background` is true, delete the files in a background thread. The process waits for
        that thread before it exits.
        """
        trash = self.path / TRASH_DIR
        if trash.exists():
            remove(trash)  # This was left by a process that was killed during cleanup.
        entries = [entry for entry in self.path.iterdir() if entry != self.logs]
        if in_background and entries:
            trash.mkdir()
            for entry in entries:
                entry.rename(trash / entry.name)
            Thread(target=remove_locked, args=(trash, os.dup(self.lock_fd))).start()
        else:
            for entry in entries:
                remove(entry)


def get_build_path(root: Root, ident: Ident) -> Path:
    return root.path / "cache" / "build" / f"{ident.name}-{ident.release}"


@contextmanager
def claimed(root: Root, ident: Ident, *, keep: bool = False) -> Iterator[BuildDirectory]:
    """Lock and yield the build directory, which starts empty unless `keep` is true.

    Raise ConflictError if another process is building the same name and release.
    """
    path = get_build_path(root, ident)
    base = path.parent
    make_dirs(base)
    with translate_os_errors(path):
        lock_file = (base / f".{ident.name}.lock").open("w")
    with lock_file:
        if not try_lock_release(lock_file, str(ident.release)):
            raise ConflictError(
                f"build of {ident}",
                "is already running, or steps of a killed build are still running",
                next="wait for the build to finish, or use another --release",
            )
        clean_old_builds(base, ident.name, path, lock_file)
        directory = BuildDirectory(path, lock_file.fileno())
        if not keep or not directory.work.is_dir():
            with translate_os_errors(path):
                if path.exists():
                    remove(path)
            directory.reset()
        yield directory


def try_lock_release(lock_file: IO[str], release: str) -> bool:
    """Try to lock a release, and return False if it is already locked.

    All builds of a package share one lock file. A release is a 14-digit timestamp, and its lock
    covers the single byte at that offset, so different releases can be built concurrently.
    """
    try:
        set_release_lock(lock_file, fcntl.F_WRLCK, release)
    except OSError as error:
        if error.errno in (errno.EACCES, errno.EAGAIN):
            return False
        raise
    return True


def set_release_lock(lock_file: IO[str], lock_type: int, release: str) -> None:
    """Lock or unlock a release's byte without blocking.

    The lock belongs to the open file description, so child processes share it.
    """
    if os.uname().sysname != "Linux":
        return  # A Mac builds only the host bundle, whose cache has its own lock.
    # The packed value is a `struct flock`: type, whence, start, length and PID.
    fcntl.fcntl(
        lock_file,
        fcntl.F_OFD_SETLK,
        struct.pack("hhqqi0q", lock_type, os.SEEK_SET, int(release), 1, 0),
    )


def clean_old_builds(base: Path, name: str, current: Path, lock_file: IO[str]) -> None:
    """Clean up the package's earlier builds, except for recent logs and running builds."""
    name_pattern = re.compile(re.escape(name) + r"-([0-9]{14})")
    earlier_builds = sorted(
        (
            entry
            for entry in base.iterdir()
            if name_pattern.fullmatch(entry.name) and entry != current
        ),
        reverse=True,
    )
    for number, path in enumerate(earlier_builds):
        release = path.name.rpartition("-")[2]
        if not try_lock_release(lock_file, release):
            continue
        with translate_os_errors(path):
            if number < LOGS_KEPT:
                BuildDirectory(path).clean()
            else:
                remove(path)
        set_release_lock(lock_file, fcntl.F_UNLCK, release)


def remove_locked(path: Path, lock: int) -> None:
    """Remove a directory tree, then close the lock that keeps other builds out of it."""
    try:
        remove(path)
    finally:
        os.close(lock)


def remove(path: Path) -> None:
    """Remove a tree, including read-only directories."""
    if not path.is_dir() or path.is_symlink():
        path.unlink(missing_ok=True)
        return
    try:
        shutil.rmtree(path)
    except PermissionError:
        for base, directories, _files in os.walk(path):
            for name in directories:
                entry = Path(base, name)
                if not entry.is_symlink():
                    entry.chmod(0o700)
        shutil.rmtree(path)


@contextmanager
def lock_shared_package(root: Root, name: str) -> Iterator[None]:
    """Hold a lock that prevents other processes from building the same package."""
    lock_path = root.path / "cache" / "build" / f".included-{name}.lock"
    make_dirs(lock_path.parent)
    with translate_os_errors(lock_path):
        lock = lock_path.open("w")
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
