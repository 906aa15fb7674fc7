"""Store base backups and pieces of the log as snapshots in a restic repository.

The fields of a `LogEntry` are the tags of its snapshot. A base backup has two snapshots: its data,
and then its entry, which is only saved if pg_basebackup has succeeded. Adding tags later would need
an exclusive lock, which the stale lock of a lost host can block.

The methods that take an exclusive lock have a `guard`, which can stop them (see cleanup_locks.py).

The *log* is PostgreSQL's write-ahead log. A *piece* is a run of its segments, which is saved again
as it grows, until its *final* version. Each restore or move begins a new *generation* of the data,
and a later one has a higher number.
"""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import IO, Any, Final

import msgspec
from msgspec import Struct

from steadlib.cli.console import warn
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from steadlib.limits import GIB
from supervisor.backups.data_set import DataSet
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive import cleanup_locks
from supervisor.backups.log_catalog import LOG_SUFFIX, LogEntry
from supervisor.backups.newest_backup import SHORT_ID_LENGTH
from supervisor.backups.restic import (
    QUERY_TIMEOUT_S,
    Repository,
    list_label_options,
    read_json_lines,
)

BASE_FILE: Final = "base.tar"
REPAIRED_TAG: Final = "repaired"  # `restic repair snapshots` adds this.
REPACK_MAX: Final = GIB
SEGMENT_TIMEOUT_S: Final = 30.0
PRUNE_TIMEOUT_S: Final = 3600.0


class LogRepository(Struct, frozen=True):
    restic: Repository

    @property
    def directories(self) -> list[Path]:
        """The repository's directory, if it exists on this host."""
        path = Path(self.restic.address)
        return [path] if self.restic.is_local and path.exists() else []

    def list_entries(self) -> list[LogEntry]:
        """Return the entries in the order in which they were saved."""
        return self.list_contents()[0]

    def list_contents(self) -> tuple[list[LogEntry], dict[str, int]]:
        """Return the entries, and the generation of each snapshot that is only data."""
        rows = self._list_snapshots()
        known_ids = {"", *(row["short_id"] for row in rows)}
        entries, generations = [], {}
        for row in rows:
            tags = dict(tag.partition("=")[::2] for tag in row.get("tags") or ())
            with suppress(ValueError, msgspec.ValidationError):  # Stead has not saved this one.
                if REPAIRED_TAG in tags or tags.get("data_id", "") not in known_ids:
                    generations[row["short_id"]] = 0  # It has lost some of its data.
                elif "base_of" in tags:
                    generations[row["short_id"]] = int(tags["base_of"])
                else:
                    fields = tags | {"id": row["short_id"]}
                    entries.append(msgspec.convert(fields, LogEntry, strict=False))
        return entries, generations

    def _list_snapshots(self) -> list[dict[str, Any]]:
        try:
            result = self.restic.run("snapshots", "--json", "--no-lock", deadline_s=QUERY_TIMEOUT_S)
        except NotFoundError:
            return []
        rows = json.loads(result.output) or []
        return sorted(rows, key=lambda row: datetime.fromisoformat(row["time"]))

    def has_interrupted_cleanup(self) -> bool:
        """Return whether the only locks are those of a cleanup by the last host that has saved."""
        if not (found := cleanup_locks.read_locks(self.restic)):
            return False
        rows = self._list_snapshots()
        return bool(rows) and cleanup_locks.are_left_by(found, rows[-1]["hostname"])

    def remove_all_locks(self) -> None:
        self.restic.run("unlock", "--remove-all", deadline_s=QUERY_TIMEOUT_S)

    def is_in_use(self) -> bool:
        """Remove the stale locks, and return whether another program may still hold one."""
        if not cleanup_locks.list_lock_ids(self.restic):
            return False
        self.restic.unlock()
        return bool(cleanup_locks.list_lock_ids(self.restic))

    def save_piece(
        self,
        entry: LogEntry,
        directory: Path,
        guard: DiskGuard,
        *,
        is_final: bool,
        parent: str = "",
    ) -> str:
        """Return the snapshot's ID. Without a `parent`, restic lists all snapshots to find one."""
        # Linking a segment changes its ctime. The last version of a piece trusts no time at all.
        comparison = "--force" if is_final else "--ignore-ctime"
        timeout_s = QUERY_TIMEOUT_S + SEGMENT_TIMEOUT_S * (entry.last - entry.first)
        options = [comparison, format_tags(entry)]
        if parent and not is_final:
            options.append(f"--parent={parent}")
        arguments = ("backup", "--quiet", "--json", *options, str(directory))
        try:
            result = self.restic.run(*arguments, guard=guard, deadline_s=timeout_s)
        except UnavailableError as error:
            if "already locked" not in error.cause:
                raise
            self.restic.unlock()
            result = self.restic.run(*arguments, guard=guard, deadline_s=timeout_s)
        if not result.ok:
            raise UnavailableError(str(directory), f"cannot be read: {result.reason}")
        snapshot_ids = (line.get("snapshot_id") for line in read_json_lines(result.output))
        return str(next(filter(None, snapshot_ids), ""))

    def download_piece(self, piece: LogEntry, target: Path, guard: DiskGuard) -> list[Path]:
        """Restore a piece below `target`, and return its files. The caller must move them away."""
        options = ("--no-cache", "--no-lock", f"--target={target}", piece.id)
        self.restic.run("restore", *list_label_options(target), *options, guard=guard)
        return sorted(path for path in target.rglob("*") if path.is_file())

    def save_base_data(
        self, archive: IO[bytes], generation: int, guard: DiskGuard
    ) -> tuple[str, int]:
        """Save the output of pg_basebackup, and return the snapshot's ID and size."""
        options = ("--stdin", f"--stdin-filename={BASE_FILE}", f"--tag=base_of={generation}")
        result = self.restic.run(
            "backup", "--quiet", "--json", *options, stdin=archive, guard=guard
        )
        for line in read_json_lines(result.output):
            if result.ok and line.get("snapshot_id"):
                return line["snapshot_id"][:SHORT_ID_LENGTH], line["total_bytes_processed"]
        raise UnavailableError("the base backup", f"was not saved: {result.reason}")

    def save_base_entry(self, entry: LogEntry) -> None:
        with tempfile.TemporaryFile() as file:
            file.write(msgspec.json.encode(entry))
            file.seek(0)
            options = ("--stdin", "--stdin-filename=base.json", format_tags(entry))
            self.restic.run("backup", "--quiet", *options, stdin=file, deadline_s=QUERY_TIMEOUT_S)

    def _run_exclusively(self, guard: DiskGuard, *arguments: str) -> None:
        guard.check()
        try:
            self.restic.run(*arguments, guard=guard, deadline_s=PRUNE_TIMEOUT_S)
        except ConflictError:
            self.restic.unlock()  # Only this host can tell at once that its restic has ended.
            raise

    def remove(self, snapshot_ids: Collection[str], guard: DiskGuard, *, frees_space: bool) -> None:
        if snapshot_ids:
            self._run_exclusively(guard, "forget", "--quiet", *snapshot_ids)
        if frees_space:
            # Repacking needs free space, and keeps the log from being saved.
            limit = min(
                [REPACK_MAX, *(shutil.disk_usage(path).free // 4 for path in self.directories)]
            )
            self._run_exclusively(guard, "prune", "--quiet", f"--max-repack-size={limit}")

    def check_and_repair(self, guard: DiskGuard) -> None:
        """Give up the snapshots whose files are missing, so that new ones do not rely on them."""
        try:
            self.restic.run("check", "--no-lock", deadline_s=PRUNE_TIMEOUT_S)
        except NotFoundError:
            self.restic.create()
        except UnavailableError as error:
            warn(f"repairing the log archive: {error}")
            self._run_exclusively(guard, "repair", "index", "--no-cache")
            self._run_exclusively(guard, "repair", "snapshots", "--forget")


def format_tags(entry: LogEntry) -> str:
    fields = msgspec.structs.asdict(entry)
    return "--tag=" + ",".join(f"{name}={value}" for name, value in fields.items() if value != "")


def open_log_repository(data: DataSet, place: str) -> LogRepository:
    """Return a data set's log archive at a backup location."""
    backups = data.open_repository(place)
    return LogRepository(replace(backups, address=backups.address + LOG_SUFFIX))
