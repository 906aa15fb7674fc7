"""Complete the staged files of a backup with those that were written until a later moment.

The *later backup* is the first one after that moment. A file in it that was last modified by the
moment had the same content then. A *store* is a database whose files only fit together if they
come from one backup. A *name* is a path relative to the data directory.
"""

from __future__ import annotations

import json
import os
import re
import stat
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from itertools import chain
from pathlib import Path
from typing import IO, Any, Final

from msgspec import Struct

from hart.image.rules import JOURNAL_SUFFIX
from hart.runtime.local_files import UPLOAD_DIRECTORY
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import Repository
from supervisor.backups.snapshots import LaterBackup

# A file with such a name makes `directory` a store.
STORE_MARKER: Final = re.compile(
    r"""(?P<directory>(?:[^/]+/)*?)(?:
        PG_VERSION
        | ibdata1 | aria_log_control       # MariaDB and MySQL
        | [^/]+\.aof\.manifest             # Redis
        | WiredTiger                       # MongoDB
        | MANIFEST-\d{6}                   # LevelDB and RocksDB
        | segments_[0-9a-z]{1,6}           # Lucene
        | snap/db                          # etcd
        | cluster_nodes\.config            # RabbitMQ
        | meta\.properties                 # Kafka
        | wal/\d{8}                        # Prometheus
    )""",
    re.VERBOSE,
)
REDIS_FILE: Final = re.compile(r"(?:^|/)(?:dump\.rdb|appendonly\.aof)$")
SINGLE_FILE_DATABASE: Final = re.compile(r"\.(?:db|sqlite3?|duckdb|bolt|mdb)$")
DUCKDB_JOURNAL_SUFFIX: Final = ".wal"
UNDECODED_BYTE: Final = re.compile("[\udc80-\udcff]")
TIME_PRECISION_S: Final = 1e-5  # A parsed time has only microseconds.


class ListedFile(Struct, frozen=True, kw_only=True):
    """A regular file in a backup. `changed_at` also rises when the file gets its name."""

    name: str
    size: int
    modified_at: float
    changed_at: float

    @classmethod
    def parse(cls, node: Mapping[str, Any], directory: Path) -> ListedFile:
        return cls(
            name=node["path"].removeprefix(f"{directory}/"),
            size=node.get("size", 0),
            modified_at=datetime.fromisoformat(node["mtime"]).timestamp(),
            changed_at=datetime.fromisoformat(node.get("ctime", node["mtime"])).timestamp(),
        )

    def replaces(self, earlier: os.stat_result, moment: float) -> bool:
        """Return whether this is another version of a file, and was in its place at a moment."""
        is_same_time = abs(earlier.st_mtime - self.modified_at) < TIME_PRECISION_S
        is_same = is_same_time and earlier.st_size == self.size
        return stat.S_ISREG(earlier.st_mode) and not is_same and self.changed_at <= moment


class Stores(Struct, frozen=True, kw_only=True):
    """The databases in two backups. `directories` end with a slash, unless one is the top."""

    directories: set[str]
    sqlite_names: set[str]
    names_with_journal: set[str]

    @classmethod
    def find(cls, names: Iterable[str], sqlite_names: Iterable[str]) -> Stores:
        stores = cls(directories=set(), sqlite_names=set(sqlite_names), names_with_journal=set())
        for name in names:
            marker = STORE_MARKER.fullmatch(name)
            # A visitor can give any name to an upload.
            if marker and not UPLOAD_DIRECTORY.search(f"{Path(marker['directory']).name}/"):
                stores.directories.add(marker["directory"])
            if (database := stores._find_database(name)) not in ("", name):
                stores.names_with_journal.add(database)
        return stores

    def allows(self, name: str, *, is_new: bool) -> bool:
        """Return whether a file may come from the later backup without mixing a database."""
        if database := self._find_database(name):
            return is_new and database not in self.names_with_journal
        if REDIS_FILE.search(name) and not UPLOAD_DIRECTORY.search(name):
            return False
        starts = [0, *(slash.end() for slash in re.finditer("/", name))]
        return not any(
            name[:start] in self.directories and not UPLOAD_DIRECTORY.search(name[start:])
            for start in starts
        )

    def _find_database(self, name: str) -> str:
        """Return the single-file database that has this name or this journal, or else ""."""
        database = JOURNAL_SUFFIX.sub("", name).removesuffix(DUCKDB_JOURNAL_SUFFIX)
        is_database = database in self.sqlite_names or SINGLE_FILE_DATABASE.search(database)
        return database if is_database else ""


def download(
    source: Repository,
    later: LaterBackup,
    saved_path: Path,
    staged: Path,
    sqlite_names: Iterable[str],
) -> Path | None:
    """Download the files that `staged` lacks beside it, and return their directory, if any.

    `saved_path` is the data directory in the later backup.
    """
    scratch = staged.parent
    guard = DiskGuard(scratch)
    with tempfile.TemporaryFile(dir=scratch) as listing:
        source.write_listing(later.id, saved_path, listing, guard)
        later_names = (file.name for file in _read_listing(listing, saved_path))
        stores = Stores.find(chain(_list_names(staged), later_names), sqlite_names)
        names = {
            file.name
            for file in _read_listing(listing, saved_path)
            if _is_wanted(file, staged, stores, later.moment)
        }
    if not names:
        return None
    target = scratch / "later"
    source.download_files(later.id, (saved_path / name for name in sorted(names)), target, guard)
    downloaded = target / saved_path.relative_to("/")
    _remove_unwanted(downloaded, names, later.moment)
    return downloaded


def _read_listing(listing: IO[bytes], directory: Path) -> Iterator[ListedFile]:
    listing.seek(0)
    for line in listing:
        node = json.loads(line)
        if node.get("type") == "file":
            yield ListedFile.parse(node, directory)


def _list_names(directory: Path) -> Iterator[str]:
    for parent, _, names in os.walk(directory):
        yield from (str(Path(parent, name).relative_to(directory)) for name in names)


def _is_wanted(file: ListedFile, staged: Path, stores: Stores, moment: float) -> bool:
    if file.modified_at > moment:
        return False
    try:
        earlier = (staged / file.name).lstat()
    except OSError:  # If a parent is in the way, `merge` leaves the file out.
        return stores.allows(file.name, is_new=True)
    return file.replaces(earlier, moment) and stores.allows(file.name, is_new=False)


def _remove_unwanted(downloaded: Path, names: Collection[str], moment: float) -> None:
    """Remove the files that only resemble a wanted one whose name is not UTF-8."""
    for name in _list_names(downloaded):
        path = downloaded / name
        listed_name = UNDECODED_BYTE.sub("\N{REPLACEMENT CHARACTER}", name)
        if listed_name not in names or path.lstat().st_mtime > moment + TIME_PRECISION_S:
            with _allow_writes(path.parent):
                path.unlink()


def merge(downloaded: Path, staged: Path) -> None:
    """Move downloaded files into the staged directory, but never through a link or over one."""
    with _allow_writes(downloaded), _allow_writes(staged):
        for entry in list(downloaded.iterdir()):
            target = staged / entry.name
            is_new = not os.path.lexists(target)
            if entry.is_dir(follow_symlinks=False):
                if is_new:
                    _move_directory(entry, target)
                elif target.is_dir(follow_symlinks=False):
                    merge(entry, target)
            elif entry.is_file(follow_symlinks=False) and (
                is_new or target.is_file(follow_symlinks=False)
            ):
                entry.replace(target)


def _move_directory(directory: Path, target: Path) -> None:
    mode = stat.S_IMODE(directory.lstat().st_mode)
    directory.chmod(mode | stat.S_IWUSR)  # A rename changes its entry "..".
    directory.rename(target)
    target.chmod(mode)


@contextmanager
def _allow_writes(directory: Path) -> Iterator[None]:
    """Let a user other than root change a read-only directory during the block."""
    mode = stat.S_IMODE(directory.lstat().st_mode)
    directory.chmod(mode | stat.S_IWUSR)
    try:
        yield
    finally:
        directory.chmod(mode)
