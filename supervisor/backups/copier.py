"""Pull the data host's backups into the copy host's own repository.

The copy host applies the retention policy to the backups that it has. A damaged or emptied source
therefore never deletes a copy.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import asdict

from steadlib.cli.console import say, warn
from steadlib.errors import DeniedError, NotFoundError, SteadError, StorageError, UnavailableError
from steadlib.files import make_dirs, write_atomic
from steadlib.http.connection import create_connection
from steadlib.limits import MIB
from supervisor.backups import repository_server
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.repository_server import Summary
from supervisor.backups.restic import Repository
from supervisor.backups.retention import choose_expired, choose_missing, is_maintenance_due
from supervisor.backups.snapshots import Snapshot
from supervisor.base import clock
from supervisor.model.backups.backup_state import DAY_S
from supervisor.model.backups.copy_state import COPY_STATE_FILE, CopyState
from supervisor.model.settings import format_listen_address

REQUEST_TIMEOUT_S: Final = 10.0
PROBE_EVERY_S: Final = 30.0
SUMMARY_MAX: Final = 16 * MIB  # This is enough for 200,000 backups.
# A failed attempt may have transferred much data, so the delay doubles between these limits.
RETRY_MIN_S: Final = 15.0
RETRY_MAX_S: Final = 600.0
FULL_DISK_PAUSE: Final = 10  # After a copy has filled the disk, wait this many times as long.
CHECKED_DATA: Final = "256M"  # Each check reads a random sample of this size.


class Source(Struct, frozen=True):
    """The copy server on the data host."""

    ip: str
    port: int
    backup_key: str

    @property
    def authority(self) -> str:
        return format_listen_address((self.ip, self.port))

    @property
    def restic_address(self) -> str:
        password = repository_server.derive_password(self.backup_key)
        return f"rest:http://{repository_server.USER}:{password}@{self.authority}/"

    def redact(self, text: str) -> str:
        return text.replace(repository_server.derive_password(self.backup_key), "***")

    def fetch_summary(self) -> Summary:
        subject = f"the data host at {self.authority}"
        url = f"http://{self.authority}"
        headers = {"Authorization": repository_server.format_authorization(self.backup_key)}
        try:
            with closing(create_connection(url, timeout_s=REQUEST_TIMEOUT_S)) as client:
                client.request("GET", repository_server.SUMMARY_PATH, headers=headers)
                with client.getresponse() as response:
                    if response.status == HTTPStatus.UNAUTHORIZED:
                        raise DeniedError(subject, "has a different backup key", next="stead up")
                    return msgspec.json.decode(response.read(SUMMARY_MAX), type=Summary)
        except (OSError, HTTPException, msgspec.DecodeError) as error:
            advice = f"allow TCP port {self.port} between the addresses of the hosts"
            if isinstance(error, ConnectionRefusedError):
                advice = f"if the data host is serving its backups, {advice}"
            raise UnavailableError(subject, f"does not respond ({error})", next=advice) from error


class TransferGuard(DiskGuard):
    """A guard that also ends a copy whose source is gone, which restic would retry for long."""

    def __init__(self, directory: Path, source: Source) -> None:
        super().__init__(directory, is_strict=True)
        self._source, self._probed_at = source, clock.now()

    def check(self) -> None:
        super().check()
        if clock.now() - self._probed_at > PROBE_EVERY_S:
            self._source.fetch_summary()
            self._probed_at = clock.now()


class Copier:
    """The copy host's repository. `lock` keeps a restore from reading it while it is pruned."""

    def __init__(self, target: Repository, lock: Callable[[], AbstractContextManager[None]]):
        self.target, self._lock = target, lock
        self._state_file = target.project_dir / COPY_STATE_FILE
        self.state = CopyState()
        with suppress(OSError, UnicodeError, msgspec.DecodeError):
            self.state = msgspec.json.decode(self._state_file.read_bytes(), type=CopyState)
        self._last_inputs: object = None
        self._unreadable_at: dict[str, float] = {}
        self._retry_at, self._retry_s = 0.0, RETRY_MIN_S

    def poll(self, source: Source, generation: int) -> None:
        """Copy any new backups, and record the result."""
        if clock.now() < self._retry_at:
            return
        summary, started_at = None, clock.now()
        try:
            summary = source.fetch_summary()
            if self._last_inputs != (summary.snapshots, generation, self._list_files()):
                self._last_inputs = None
                self._synchronize(source, summary, generation)
                self._last_inputs = (summary.snapshots, generation, self._list_files())
        except (SteadError, OSError) as error:
            if summary is not None:
                duration_s = clock.now() - started_at
                wasted_s = duration_s if isinstance(error, StorageError) else 0.0
                self._retry_at = clock.now() + max(self._retry_s, FULL_DISK_PAUSE * wasted_s)
                self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
            problem = source.redact(str(error))
            if problem != self.state.problem:
                warn(f"the backups are not being copied: {problem}")
            advice = error.next if isinstance(error, SteadError) else ""
            self._update(problem=problem, advice=advice or "")
        else:
            self._retry_s = RETRY_MIN_S
            self._update(problem="", advice="")

    def use_place(self, place: str, *, is_shared: bool) -> None:
        """Forget the state of a copy at another place."""
        if (self.state.place, self.state.is_shared) != (place, is_shared):
            self._update(**asdict(CopyState(place=place, is_shared=is_shared)))

    def copy_missing(self, source: Source, summary: Summary, generation: int) -> None:
        """Copy any new backups, or raise an error that does not reveal the source's password."""
        if not summary.snapshots:
            raise NotFoundError(f"the data host at {source.authority}", "has no backups")
        try:
            self._synchronize(source, summary, generation)
        except SteadError as error:
            if source.redact(str(error)) == str(error):
                raise
            cause = f"has failed: {source.redact(str(error))}"
            raise UnavailableError("the copy", cause, next=error.next) from None

    def _list_files(self) -> dict[str, int]:
        return repository_server.list_files(Path(self.target.address, "snapshots"))

    def _synchronize(self, source: Source, summary: Summary, generation: int) -> None:
        copies = self.read_copies(generation)
        if not summary.snapshots:
            return
        self.target.unlock()
        if self.state.is_damaged:  # New copies would refer to the damaged files.
            self._maintain(copies, summary, is_urgent=False)
            copies = self.read_copies(generation)
        originals = replace(self.target, address=source.restic_address).list_snapshots()
        # A backup may have been copied just before the job marked it as incomplete.
        incomplete_ids = {snapshot.id for snapshot in originals if not snapshot.is_complete}
        for snapshot in copies:
            if snapshot.is_complete and snapshot.id in incomplete_ids:
                self.target.mark_incomplete(snapshot)
                copies = self.read_copies(generation)
        self._unreadable_at = {
            key: at for key, at in self._unreadable_at.items() if clock.now() - at < DAY_S
        }
        missing = choose_missing(originals, copies, clock.wall(), summary.last_passed_id)
        try:
            for snapshot in missing:
                is_newest = snapshot == originals[-1]
                if is_newest or snapshot.id not in self._unreadable_at:
                    copies = (
                        self._fetch(source, snapshot, generation, is_newest=is_newest) or copies
                    )
        except SteadError as error:
            self._maintain(copies, summary, is_urgent=isinstance(error, StorageError))
            raise
        self._maintain(copies, summary, is_urgent=False)

    def _fetch(
        self, source: Source, snapshot: Snapshot, generation: int, *, is_newest: bool
    ) -> list[Snapshot]:
        """Copy one backup and return all copies, or nothing if an old backup is unreadable.

        The data host reports its own damage, which must not hold up the other backups.
        """
        try:
            self._copy(source, snapshot)
            copies = self._confirm_copy(snapshot, generation)
        except UnavailableError as error:
            source.fetch_summary()  # This raises a better error if the data host is gone.
            if is_newest:
                raise
            warn(f"skipping backup {snapshot.id} for a day: {source.redact(str(error))}")
            self._unreadable_at[snapshot.id] = clock.now()
            return []
        say(f"copied {snapshot.id}")
        return copies

    def _confirm_copy(self, snapshot: Snapshot, generation: int) -> list[Snapshot]:
        """Return all copies, or raise UnavailableError if restic has skipped this backup."""
        copies = self.read_copies(generation)
        if all(copy.id != snapshot.id for copy in copies):
            raise UnavailableError(f"backup {snapshot.id}", "could not be read")
        return copies

    def read_copies(self, generation: int) -> list[Snapshot]:
        """List the copies, and record how far they reach."""
        try:
            copies = self.target.list_snapshots() if self._list_files() else []
        except DeniedError as error:
            error.next = self._describe_repair()
            raise
        current = [snapshot for snapshot in copies if snapshot.generation == generation]
        # Incomplete backups are better than none, but must not hide the age of a complete one.
        current = [snapshot for snapshot in current if snapshot.is_complete] or current
        dumps = [snapshot for snapshot in current if not snapshot.needs_log]
        self._update(
            generation=generation,
            is_damaged=self.state.is_damaged and bool(copies),
            backup_ids=tuple(snapshot.id for snapshot in copies),
            sequence=current[-1].sequence if current else 0,
            saved=current[-1].at if current else 0.0,
            dumped=dumps[-1].at if dumps else 0.0,
        )
        return copies

    def _copy(self, source: Source, snapshot: Snapshot) -> None:
        directory = Path(self.target.address)
        make_dirs(directory, mode=0o700)
        guard = TransferGuard(directory, source)
        guard.check()
        variables = {
            "RESTIC_FROM_REPOSITORY": source.restic_address,
            "RESTIC_FROM_PASSWORD": source.backup_key,
        }
        receiver = replace(self.target, credentials=variables)
        if not (directory / "config").exists():
            # With the same chunks, backups that are made here after a restore share the data.
            receiver.run("init", "--copy-chunker-params", "--no-lock")
        try:
            receiver.run("copy", "--quiet", "--no-lock", snapshot.restic_id, guard=guard)
        except DeniedError as error:
            error.next = self._describe_repair()
            raise
        except StorageError:
            with self._lock():
                self.target.discard_unfinished()
            raise

    def _maintain(self, copies: Sequence[Snapshot], summary: Summary, *, is_urgent: bool) -> None:
        """Check the repository and remove the expired copies, if that is due."""
        expired = choose_expired(copies, clock.wall(), summary.last_passed_id)
        is_due = is_maintenance_due(expired, self.state.checked, clock.wall())
        if not copies or not (is_due or (is_urgent and expired)):
            return
        try:
            self.target.check(f"--read-data-subset={CHECKED_DATA}")
        except UnavailableError as error:
            self._update(is_damaged=True, checked=0.0)
            error.next = self._describe_repair()
            raise
        if expired:
            with self._lock():
                self.target.remove([snapshot.id for snapshot in expired], is_full=is_urgent)
        self._update(checked=clock.wall(), is_damaged=False)

    def _describe_repair(self) -> str:
        return f"rename {self.target.address} on the copy host, which then starts a new copy"

    def _update(self, **changes: Any) -> None:
        if (state := msgspec.structs.replace(self.state, **changes)) != self.state:
            write_atomic(self._state_file, msgspec.json.encode(state), mode=0o600)
            self.state = state
