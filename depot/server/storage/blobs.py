"""Content-addressed artifact storage, in which a blob's name is its BLAKE2b-256.

The caller stages an upload, verifies it (see publish.py) and then calls `store_staged`. To make the
blob durable before it returns, `store_staged` fsyncs the file, links it into place and fsyncs the
directory. Only validated hashes are used in paths.

Uploads always leave `limits.DISK_RESERVE` free, so that the catalog can still commit when the disk
fills up. If space runs out, the staged file is deleted and the upload can be retried. Errors caused
by a disk failure are flagged with `disk_failed` and are not retried.

All methods block, so call them from a worker thread.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import Struct

from depot.server.storage.disk_space import build_no_space_error, check_free_space, probe_write
from depot.server.storage.health import StorageHealth
from steadlib import limits
from steadlib.errors import NotFoundError, StorageError
from steadlib.files import fsync_dir, inherit_owner, is_out_of_space, make_dirs, write_atomic

_CHECKSUM_PATTERN = re.compile(r"[0-9a-f]{64}")
EUCLEAN = getattr(errno, "EUCLEAN", errno.EIO)  # macOS lacks this error number.
# Errors that indicate a disk failure.
_DISK_FAILURE_ERRNOS = frozenset(
    {errno.EIO, errno.EROFS, errno.ENXIO, errno.ENODEV, errno.ESTALE, EUCLEAN, errno.EBADMSG}
)


class BlobInfo(Struct, frozen=True):
    """A blob in the store. `age_s` is the number of seconds since it was written."""

    checksum: str
    size: int
    age_s: float


class DirectoryBlobs:
    """A blob store in a local directory.

    Blobs are stored as `blobs/XX/CHECKSUM`, where XX is the start of the checksum. Uploads are
    staged in `tmp/` on the same file system.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._blobs = directory / "blobs"
        self._tmp = directory / "tmp"
        # The subdirectories of `blobs/` whose creation has been synced to disk.
        self._synced_directories: set[str] = set()
        self.read_health, self.write_health = StorageHealth(), StorageHealth()
        with translate_disk_errors(directory):
            for path in (self._blobs, self._tmp):
                make_dirs(path, mode=0o700, inherits_owner=True)
            fsync_dir(directory)

    def stage(self) -> StagedFile:
        return StagedFile(self._tmp / secrets.token_hex(16))

    def store_staged(self, staged: StagedFile, *, repair: bool = False) -> None:
        """Store a staged file under its checksum. With `repair`, replace an existing blob."""
        staged.sync()
        path = self._path(staged.checksum())
        with translate_disk_errors(path):
            # Sync even if the directory exists, as the upload that created it may not have done so
            # yet.
            if path.parent.name not in self._synced_directories:
                if not path.parent.is_dir():
                    path.parent.mkdir(mode=0o700, exist_ok=True)
                    inherit_owner(path.parent, self._blobs)
                _fsync_dir(self._blobs)
                self._synced_directories.add(path.parent.name)
            try:
                if repair:
                    staged.path.replace(path)
                else:
                    os.link(staged.path, path)
            except FileExistsError:
                # A blob with this checksum already exists. If its size is wrong, it is truncated,
                # so replace it with the complete file.
                if path.stat().st_size != staged.size:
                    staged.path.replace(path)
            # Sync even if the blob existed, as the upload that created it may not have done so yet.
            _fsync_dir(path.parent)
        staged.discard()

    def open(self, checksum: str) -> BinaryIO:
        """Open a blob as a file with a real descriptor, or raise NotFoundError."""
        assert _CHECKSUM_PATTERN.fullmatch(checksum), checksum
        # Building a Path would take longer than the rest of this method.
        path = f"{self._blobs}/{checksum[:2]}/{checksum}"
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except FileNotFoundError:
            raise NotFoundError(
                f"blob {checksum}", "is missing", next="stead depot verify"
            ) from None
        except OSError:
            with translate_disk_errors(Path(path)):
                raise
        # The file is unbuffered, because reads are large and sendfile uses the descriptor.
        return open(fd, "rb", buffering=0)

    def size(self, checksum: str) -> int | None:
        path = self._path(checksum)
        with translate_disk_errors(path), suppress(FileNotFoundError):
            return path.stat().st_size
        return None

    def check_reading(self, newest: Sequence[str]) -> None:
        """Raise StorageError if all of the most recently published blobs are missing.

        This can mean that their disk is not mounted.
        """
        if newest and all(self.size(checksum) is None for checksum in newest):
            raise build_missing_blobs_error(str(self._blobs))

    def check_writing(self) -> None:
        """Raise StorageError if a test write fails."""
        with translate_disk_errors(self._tmp):
            if error := probe_write(self._tmp):
                raise error

    def list_blobs(self, now_s: float) -> Iterator[BlobInfo]:
        for directory in sorted(self._blobs.iterdir()):
            if not directory.is_dir():
                continue
            for path in sorted(directory.iterdir()):
                if _CHECKSUM_PATTERN.fullmatch(path.name) and path.name.startswith(directory.name):
                    status = path.stat()
                    yield BlobInfo(path.name, status.st_size, now_s - status.st_mtime)

    def remove(self, checksum: str) -> None:
        """Delete a blob, which must be unreferenced (see lifecycle/collection.py)."""
        with translate_disk_errors(self._blobs):
            self._path(checksum).unlink(missing_ok=True)

    def read_document(self, name: str) -> bytes | None:
        """Read a small file stored alongside the blobs, or return None if it is missing."""
        try:
            with translate_disk_errors(self.directory):
                return (self.directory / name).read_bytes()
        except FileNotFoundError:
            return None

    def write_document(self, name: str, data: bytes) -> None:
        """Atomically write a small file alongside the blobs.

        Raise StorageError with status 507 if the disk is full.
        """
        path = self.directory / name
        make_dirs(path.parent, mode=0o700, inherits_owner=True)
        check_free_space(path.parent, len(data))
        write_atomic(path, data, mode=0o600, inherits_owner=True)

    def remove_staged_files(self) -> int:
        """Delete the staged files left by earlier processes, and return their number.

        Call this only when no other process is using the store.
        """
        with translate_disk_errors(self._tmp):
            leftovers = list(self._tmp.iterdir())
            for path in leftovers:
                path.unlink()
        return len(leftovers)

    def _path(self, checksum: str) -> Path:
        assert _CHECKSUM_PATTERN.fullmatch(checksum), checksum
        return self._blobs / checksum[:2] / checksum


class StagedFile:
    """A temporary file that receives an upload and hashes it as it is written.

    Always call `discard` when finished. Calling it after `store_staged` has no effect.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.size = 0
        self._hash = hashlib.blake2b(digest_size=32)
        self._size_at_last_check = 0  # The file's size when free space was last checked.
        with translate_disk_errors(path):
            self._fd = os.open(
                path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600
            )
        inherit_owner(self._fd, path.parent)
        try:
            self._check_space()
        except StorageError:
            self.discard()
            raise

    def write(self, block: bytes) -> None:
        """Append a block, raising StorageError with status 507 if the disk is full."""
        self._hash.update(block)
        self.size += len(block)
        if self.size - self._size_at_last_check >= limits.MIB:
            self._check_space()
        remaining = memoryview(block)
        with translate_disk_errors(self.path):
            while remaining:  # `os.write` may write only part of the data.
                written = os.write(self._fd, remaining)
                remaining = remaining[written:]

    def checksum(self) -> str:
        return self._hash.hexdigest()

    def open(self) -> BinaryIO:
        with translate_disk_errors(self.path):
            return self.path.open("rb")

    def sync(self) -> None:
        with translate_disk_errors(self.path, syncing=True):
            os.fsync(self._fd)

    def discard(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
        with translate_disk_errors(self.path):
            self.path.unlink(missing_ok=True)

    def _check_space(self) -> None:
        self._size_at_last_check = self.size
        with translate_disk_errors(self.path):
            check_free_space(self.path.parent)


def build_missing_blobs_error(location: str) -> StorageError:
    advice = (
        "check that --blobs or STEAD_DEPOT_BLOBS is set correctly on every server of this depot, "
        "then run stead depot verify"
    )
    return StorageError(
        location,
        "does not contain the packages listed in the catalog",
        next=advice,
        status=500,
        told="cannot find its package files",
    )


def _fsync_dir(path: Path) -> None:
    try:
        fsync_dir(path)
    except OSError as error:
        # Do not retry, because a second fsync would not report the data lost by the first.
        raise _build_disk_failure(path, error) from error


def _build_disk_failure(path: Path, error: OSError) -> StorageError:
    cause = f"the disk failed: {(error.strerror or str(error)).lower()}"
    return StorageError(str(path), cause, status=503, disk_failed=True, told="has a failed disk")


@contextmanager
def translate_disk_errors(path: Path, *, syncing: bool = False) -> Iterator[None]:
    """Convert file system errors to StorageError.

    With `syncing`, any fsync error other than a full disk is treated as a disk failure.
    """
    try:
        yield
    except FileNotFoundError, FileExistsError:
        raise
    except OSError as error:
        if is_out_of_space(error):
            raise build_no_space_error(path.parent, error) from error
        if syncing or error.errno in _DISK_FAILURE_ERRNOS:
            raise _build_disk_failure(path, error) from error
        raise StorageError(
            str(path),
            (error.strerror or str(error)).lower(),
            next=_ADVICE.get(error.errno or 0, ""),
            status=503,
        ) from error


_ADVICE: Final = {
    errno.EMFILE: (
        "raise the depot's open file limit: LimitNOFILE in its systemd unit, or ulimit -n"
    ),
    errno.ENFILE: "raise this host's open file limit: sysctl fs.file-max",
    errno.EACCES: "run the depot as the user that owns its data directory",
    errno.EPERM: "run the depot as the user that owns its data directory",
}
