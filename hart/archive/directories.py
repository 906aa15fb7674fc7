"""Creates the directories and files of a tree that is extracted.

Rules: a directory is opened relative to its parent's descriptor, no link is followed, and a new file must not exist.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final, Self

from hart.archive.members import Parts, file_mode
from hart.archive.tar_reader import TarMember

EXISTING_FILE: Final = os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC
NEW_FILE: Final = EXISTING_FILE | os.O_CREAT | os.O_EXCL
DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class Directories:
    """The open directories from the top of the tree to the current one. It is for one thread; `copy` gives one for another."""

    def __init__(self, top: Path | str, above: int | None = None) -> None:
        self._fds = [os.open(top, DIRECTORY, dir_fd=above)]
        self._top = self._fds[0]
        self._parts: Parts = ()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self._fds:
            os.close(self._fds.pop())

    def copy(self) -> Directories:
        return Directories(".", self._top)

    def enter(self, parts: Parts, *, create: bool = True) -> int:
        """The descriptor of a directory, valid until the next call. `create`: create missing directories."""
        if parts == self._parts:
            return self._fds[-1]
        while parts[: len(self._parts)] != self._parts:
            self._parts = self._parts[:-1]
            os.close(self._fds.pop())
        for part in parts[len(self._parts) :]:
            made = create and make_directory(part, self._fds[-1])
            self._fds.append(os.open(part, DIRECTORY, dir_fd=self._fds[-1]))
            self._parts += (part,)
            if made:
                os.fchmod(self._fds[-1], 0o755)
        return self._fds[-1]

    def open_file(self, parts: Parts, *, new: bool = True) -> int:
        """A descriptor for writing, in a directory that exists. The caller closes it."""
        return os.open(parts[-1], NEW_FILE if new else EXISTING_FILE, 0o600, dir_fd=self.enter(parts[:-1], create=False))


def write_all(fd: int, data: memoryview) -> None:
    while data:
        data = data[os.write(fd, data) :]


def complete_file(fd: int, member: TarMember) -> None:
    """Set mode and time, after the last write."""
    os.fchmod(fd, file_mode(member.mode))
    os.utime(fd, (member.mtime, member.mtime))


def make_directory(name: str, parent: int) -> bool:
    """True if the directory was created."""
    try:
        os.mkdir(name, 0o700, dir_fd=parent)
    except FileExistsError:
        return False
    return True
