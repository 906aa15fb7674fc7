"""Store a partial download as `.<name>.part` and rename it atomically when it is complete.

A file lock prevents two downloads from writing to the same file. An incomplete file is kept for the
next attempt, which hashes the existing bytes again before appending to them. download.py compares
the result with the expected checksum.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
from pathlib import Path

from steadlib.errors import StorageError
from steadlib.files import fsync_dir, translate_os_errors
from steadlib.limits import COPY_CHUNK_SIZE


def part_path(directory: Path, name: str) -> Path:
    """Return the path at which a download is stored until it is complete."""
    return directory / f".{name}.part"


class PartFile:
    """A locked partial download that is open for appending. `close` releases the lock."""

    def __init__(self, path: Path, target: Path, fd: int) -> None:
        self.path = path
        self.target = target
        self.size = 0  # The number of bytes that are known to be in the file and have been hashed.
        self._fd = fd
        self._hash = hashlib.blake2b(digest_size=32)

    @classmethod
    def acquire(cls, directory: Path, name: str) -> PartFile | None:
        """Open and lock the partial download of `name` in `directory`.

        Return None if another process holds the lock or has just renamed the file. The caller
        should then try again.
        """
        path = part_path(directory, name)
        with translate_os_errors(path):
            try:
                fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
            except OSError as error:
                if error.errno in (errno.ELOOP, errno.EISDIR):
                    raise StorageError(
                        str(path),
                        "is not a regular file",
                        next=f"check it, then remove it: rm {path}",
                    ) from error
                raise
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # The file was renamed or removed between opening and locking it.
                if os.fstat(fd).st_ino != path.stat().st_ino:
                    os.close(fd)
                    return None
            except BlockingIOError, FileNotFoundError:
                os.close(fd)
                return None
        return cls(path, directory / name, fd)

    def resume(self) -> int:
        """Hash the data from an earlier attempt and return its size. This call blocks."""
        self._hash = hashlib.blake2b(digest_size=32)
        self.size = 0
        with translate_os_errors(self.path):
            os.lseek(self._fd, 0, os.SEEK_SET)
            while block := os.read(self._fd, COPY_CHUNK_SIZE):
                self._hash.update(block)
                self.size += len(block)
        return self.size

    def restart(self) -> None:
        """Truncate the file and reset the checksum."""
        with translate_os_errors(self.path):
            os.ftruncate(self._fd, 0)
            os.lseek(self._fd, 0, os.SEEK_SET)
        self._hash = hashlib.blake2b(digest_size=32)
        self.size = 0

    def write(self, block: bytes) -> None:
        """Append a block to the file. Raise StorageError if the disk is full."""
        view = memoryview(block)
        with translate_os_errors(self.target):
            while view:
                written = os.write(self._fd, view)
                view = view[written:]
        self._hash.update(block)
        self.size += len(block)

    @property
    def checksum(self) -> str:
        """The BLAKE2b-256 checksum of the data so far, in lowercase hexadecimal."""
        return self._hash.hexdigest()

    def finish(self) -> Path:
        """Sync the file, give it its final name and sync the directory. This call blocks."""
        with translate_os_errors(self.target):
            os.fchmod(self._fd, 0o644)
            os.fsync(self._fd)
            try:
                self.path.replace(self.target)
            except FileNotFoundError as error:
                raise StorageError(
                    str(self.path), "was removed during the download", next="try again"
                ) from error
            fsync_dir(self.target.parent)
        return self.target

    def discard(self) -> None:
        self.path.unlink(missing_ok=True)

    def close(self) -> None:
        os.close(self._fd)
