"""Find, copy and restore the SQLite databases in a data directory."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import sys
import tempfile
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from hart.runtime import local_files
from hart.runtime.local_files import SQLITE_FILE
from supervisor.backups.database_backups import sqlite_copy
from supervisor.backups.programs import ProgramRunner

HEADER: Final = b"SQLite format 3\0"
PAGE_SIZE_MIN: Final = 512  # The smallest page size. A database's size is always a multiple of it.
# The project file that lists the databases that were once intact. It is missing before the first
# backup or restore.
KNOWN_FILE: Final = "sqlite.json"
SAMPLE_SIZE: Final = 128 * 1024  # Two of the largest pages. Unlike text, they contain null bytes.
UPLOAD_DIRECTORY: Final = local_files.UPLOAD_DIRECTORY


class CopyResults(Struct, frozen=True, kw_only=True):
    """The result of copying the SQLite databases in a directory.

    `digests` holds the SHA-256 of each copy. The other fields explain why files could not be
    copied. `warnings` covers files that merely look like databases, such as a truncated upload, and
    `errors` covers files that the application may depend on.
    """

    digests: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    errors: dict[str, str] = field(default_factory=dict)

    def list_known(self, previously_known: Collection[str]) -> list[str]:
        """Return the existing databases that are intact now or were intact earlier."""
        return [*self.digests, *(name for name in self.errors if name in previously_known)]


def find_databases(directory: Path, exclude: Collection[str] = ()) -> Iterator[str]:
    """Yield the relative paths of the SQLite databases under `directory`.

    Unreadable files are skipped silently, because restic reports them.
    """
    for parent, children, names in os.walk(directory):
        if Path(parent) == directory:
            children[:] = [name for name in children if name not in exclude]
        for path in (Path(parent, name) for name in names):
            with suppress(OSError):
                if (
                    not path.is_symlink()
                    and path.is_file()
                    and path.stat().st_size % PAGE_SIZE_MIN == 0
                ):
                    with path.open("rb") as file:
                        if file.read(len(HEADER)) == HEADER:
                            yield str(path.relative_to(directory))


def copy_databases(
    runner: ProgramRunner,
    data: Path,
    target: Path,
    *,
    known_databases: Collection[str] | None,
    exclude: Collection[str] = (),
) -> CopyResults:
    """Copy each database in `data` to `target`, using `runner.directory` for temporary files.

    `known_databases` lists the databases that were intact in an earlier backup. It is None for the
    first backup.
    """
    copies = CopyResults()
    temporary = runner.directory / "copy.db"
    # Include previously seen databases, because a corrupt one may no longer be recognizable.
    still_present = [name for name in known_databases or () if is_plain_file(data, name)]
    for name in dict.fromkeys([*find_databases(data, exclude), *still_present]):
        is_upload = is_replaced_upload(data, name)  # Opening the file may remove its journal.
        result = runner.try_run(
            sys.executable, "-I", "-S", sqlite_copy.__file__, str(data / name), str(temporary)
        )
        message = (
            f"{name!r} could not be copied as a SQLite database ({result.reason}) and was backed "
            "up as a plain file"
        )
        if result.ok and take_copy(temporary, target / name):
            copies.digests[name] = hash_file(target / name)
        elif result.ok:
            copies.errors[name] = (
                f"{name!r} was backed up as a plain file, because another process replaced its copy"
            )
        elif result.code == sqlite_copy.EXIT_DAMAGED and (
            is_upload or not is_application_database(name, known_databases)
        ):
            copies.warnings.append(message)
        elif (data / name).exists():
            copies.errors[name] = message
        temporary.unlink(missing_ok=True)
    return copies


def take_copy(copy: Path, target: Path) -> bool:
    """Move a copy out of the user's directory, or return False if it is not that user's own file.

    The user could replace the copy between a check and a read. It is therefore first renamed into a
    private directory, because a rename follows no link.
    """
    user_id = copy.parent.stat().st_uid
    with tempfile.TemporaryDirectory(dir=copy.parent.parent) as private_dir:
        try:
            taken = copy.rename(Path(private_dir, copy.name))
        except FileNotFoundError:
            return False
        status = taken.lstat()
        if not stat.S_ISREG(status.st_mode) or status.st_nlink != 1 or status.st_uid != user_id:
            return False
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(taken, target)
    return True


def is_plain_file(data: Path, name: str) -> bool:
    """Return whether `name` is a regular file under `data` with no symlink in its relative path."""
    return (data / name).is_file() and (data / name).resolve() == data.resolve() / name


def is_replaced_upload(data: Path, name: str) -> bool:
    """Return whether a file that is no valid database has been replaced, and not corrupted.

    A journal shows that the application uses the file. Otherwise, visitors decide what an upload
    directory contains. Elsewhere, a damaged database keeps its name, its header or whole pages.
    """
    path = data / name
    if any(os.path.lexists(f"{path}{suffix}") for suffix in ("-wal", "-journal")):
        return False
    if UPLOAD_DIRECTORY.search(name):
        return True
    try:
        with path.open("rb") as file:
            start = file.read(SAMPLE_SIZE)
        has_pages = path.stat().st_size % PAGE_SIZE_MIN == 0 and b"\0" in start
    except OSError:
        return False
    return not (SQLITE_FILE.search(name) or start.startswith(HEADER) or has_pages)


def is_application_database(name: str, known_databases: Collection[str] | None) -> bool:
    """Return whether a corrupt file is likely an application database rather than an upload."""
    if known_databases and name in known_databases:
        return True
    if not SQLITE_FILE.search(name):
        return False
    # After the first backup, the name alone counts only at the top of the data directory.
    return known_databases is None or "/" not in name


def hash_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def restore_copies(copies: Path, data: Path, digests: Mapping[str, str]) -> list[str]:
    """Replace the databases in a restored data directory with their consistent copies.

    Return a message for each database that differs from the copy verified at backup time.
    """
    for name in list(find_databases(copies)):
        file = data / name
        if is_plain_file(data, name):  # Do not let a symlink redirect this write.
            shutil.copyfile(copies / name, file)
            for suffix in ("-wal", "-shm", "-journal"):
                file.with_name(file.name + suffix).unlink(missing_ok=True)
    restored = {name: digest for name, digest in digests.items() if (data / name).is_file()}
    return [
        f"{name!r} differs from the backup"
        for name, digest in restored.items()
        if hash_file(data / name) != digest
    ]
