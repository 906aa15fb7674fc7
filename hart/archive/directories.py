"""Create directories and files safely during extraction.

Each directory is opened relative to its parent's file descriptor. Symbolic links are never
followed, and creating a file fails if it already exists.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import Final, Self

from hart.archive.members import Parts, TarMember, file_mode

EXISTING_FILE_FLAGS: Final = os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC
NEW_FILE_FLAGS: Final = EXISTING_FILE_FLAGS | os.O_CREAT | os.O_EXCL
DIRECTORY_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
# Opening a link or a file with DIRECTORY_FLAGS fails with one of these errors.
NO_DIRECTORY_ERRNOS: Final = (errno.ENOTDIR, errno.ELOOP)


class Directories:
    """A stack of open directories, from the root of the tree to the current directory.

    An instance is not thread-safe. Use `copy` to get one for another thread.
    """

    def __init__(self, top: Path | str, parent_fd: int | None = None) -> None:
        self._fds = [os.open(top, DIRECTORY_FLAGS, dir_fd=parent_fd)]
        self._root_fd = self._fds[0]
        self._parts: Parts = ()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self._fds:
            os.close(self._fds.pop())

    def copy(self) -> Directories:
        return Directories(".", self._root_fd)

    def enter(self, parts: Parts, *, create: bool = True) -> int:
        """Return a directory's file descriptor, which is valid until the next call.

        Missing directories are created if `create` is true.
        """
        if parts == self._parts:
            return self._fds[-1]
        # Go up to the common ancestor, and then down to the requested directory.
        while parts[: len(self._parts)] != self._parts:
            self._parts = self._parts[:-1]
            os.close(self._fds.pop())
        for part in parts[len(self._parts) :]:
            was_created = create and make_directory(part, self._fds[-1])
            self._fds.append(os.open(part, DIRECTORY_FLAGS, dir_fd=self._fds[-1]))
            self._parts += (part,)
            if was_created:
                os.fchmod(self._fds[-1], 0o755)
        return self._fds[-1]

    def open_file(self, parts: Parts, *, new: bool = True) -> int:
        """Open a file for writing, and return a descriptor that the caller must close.

        The parent directory must exist.
        """
        return os.open(
            parts[-1],
            NEW_FILE_FLAGS if new else EXISTING_FILE_FLAGS,
            0o600,
            dir_fd=self.enter(parts[:-1], create=False),
        )

    def get_mode(self, parts: Parts) -> int:
        """Return a path's own `st_mode`, or 0 if it is missing or lies below a link or a file."""
        try:
            return os.lstat(parts[-1], dir_fd=self.enter(parts[:-1], create=False)).st_mode
        except OSError as error:
            if error.errno in (errno.ENOENT, *NO_DIRECTORY_ERRNOS):
                return 0
            raise

    def create_symlink(self, parts: Parts, target: str) -> None:
        os.symlink(target, parts[-1], dir_fd=self.enter(parts[:-1]))

    def create_hard_link(self, parts: Parts, original: Parts) -> None:
        # Duplicate the descriptor, because the next `enter` call may close it.
        source_dir_fd = os.dup(self.enter(original[:-1], create=False))
        try:
            os.link(
                original[-1],
                parts[-1],
                src_dir_fd=source_dir_fd,
                dst_dir_fd=self.enter(parts[:-1]),
                follow_symlinks=False,
            )
        finally:
            os.close(source_dir_fd)


def write_all(fd: int, data: memoryview) -> None:
    while data:
        written = os.write(fd, data)
        data = data[written:]


def set_mode_and_mtime(fd: int, member: TarMember) -> None:
    """Set the file's mode and mtime. Call this after the last write."""
    os.fchmod(fd, file_mode(member.mode))
    os.utime(fd, (member.mtime, member.mtime))


def make_directory(name: str, parent: int) -> bool:
    """Create a directory and return True, or return False if the name already exists."""
    try:
        os.mkdir(name, 0o700, dir_fd=parent)
    except FileExistsError:
        return False
    return True
