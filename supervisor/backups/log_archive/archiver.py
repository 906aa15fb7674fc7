"""Keep one host's archive of PostgreSQL's log current, and record its state.

Streaming, saving, base backups and retention fail and retry independently. For example, the spool
is still saved while the server is down.

    server --receiver (pg_receivewal)--> spool (a local directory) --save--> repository at a *place*
    server --base backup (pg_basebackup)-----------------------------------> the same repository

- The *log* is the write-ahead log. A *piece* is a run of its segments, saved again as it grows.
- A *chain* is an unbroken stream of the log. A gap, another server or place, or a new *generation*
  of the data after a restore begins another chain, which needs its own base backup.
- A chain's `mark` is the position (LSN) and time up to which the spool has the log, `pending` is
  one that the receiver has yet to reach, and `saved` is how far the repository has it.
- *Garbage* is data that a failed transfer has left in the repository.
"""

from __future__ import annotations

import math
import secrets
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from steadlib.cli.console import say, warn
from steadlib.errors import ServiceError, SteadError, StorageError, UnavailableError, with_next
from steadlib.files import walk, write_atomic
from supervisor.backups.disk_guard import DiskGuard, compute_reserve
from supervisor.backups.log_archive import cleanup_locks, server_access, transfers
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_archive.transfers import Transfer
from supervisor.backups.log_catalog import LogEntry, find_former_piece, list_recoveries
from supervisor.backups.log_retention import SUPERSEDED_GRACE_S, choose_expired
from supervisor.backups.log_rules import (
    RECEIVER_FAILURES_MAX,
    Chain,
    Mark,
    ServerAddress,
    is_too_large,
)
from supervisor.base import clock
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.log_state import LOG_STATE_FILE, LogState

POLL_S: Final = 1.0
CONNECT_S: Final = 15.0
BASE_RETRY_MAX_S: Final = 900.0
IN_USE_RETRY_S: Final = 60.0  # A cleanup waits this long if another program has a lock.


class Pace(Struct, frozen=True):
    """How often an archiver reads the server's position, saves the log and expires old pieces.

    A piece that has grown keeps its earlier versions for `grace_s`. With `prune_s`, their space is
    freed at that interval, instead of only when a base backup expires. With `counts_spool`, the
    log is as safe in the spool as in the repository, because both outlive the server's host.
    """

    reading_s: float = 10.0
    save_s: float = 25.0  # With one reading and the upload, this stays below a minute.
    retention_s: float = 3600.0
    grace_s: float = SUPERSEDED_GRACE_S
    prune_s: float = math.inf
    counts_spool: bool = False


# This suits a host whose log also streams to another host.
DEFAULT_PACE: Final = Pace()


class RetriedTask(Struct):
    """A recurring task, which backs off exponentially while it fails."""

    retry_s: float
    retry_max_s: float
    due_at: float = 0.0
    failures: int = 0
    problem: str = ""

    @property
    def is_due(self) -> bool:
        return clock.now() >= self.due_at

    def succeed(self, next_in_s: float) -> None:
        self.due_at, self.failures, self.problem = clock.now() + next_in_s, 0, ""

    @contextmanager
    def attempt(self) -> Iterator[None]:
        try:
            yield
        except (SteadError, OSError) as error:
            delay_s = min(self.retry_s * 2 ** min(self.failures, 16), self.retry_max_s)
            self.due_at, self.failures = clock.now() + delay_s, self.failures + 1
            if (problem := with_next(error)) != self.problem:
                warn(problem)
            self.problem = problem


class Archiver:
    """The archiver of one server. A group's leader has a `lease_file` (see cleanup_locks.py)."""

    def __init__(
        self,
        host: ArchiveHost,
        find_server: Callable[[], ServerAddress | None],
        pace: Pace = DEFAULT_PACE,
        lease_file: Path | None = None,
    ) -> None:
        self._host, self._find_server, self._pace = host, find_server, pace
        self._lease_file, self._takeover_at = lease_file, clock.now() + cleanup_locks.TAKEOVER_S
        self._stop = threading.Event()
        self._pruned_at = clock.now()
        self._spool, self._state = host.open_spool(), host.read_state()
        self._receiver: Transfer[None] | None = None
        self._base: Transfer[tuple[Mark, int]] | None = None
        self._receiver_failures = 0
        self._is_receiving = self._has_garbage = self._lacks_room = False
        self._clock_offset_s: float | None = None  # How far this host is ahead of the server.
        self._streaming = RetriedTask(POLL_S / 2, pace.reading_s / 2)
        self._saving = RetriedTask(POLL_S, pace.save_s)
        self._base_backups = RetriedTask(pace.reading_s, BASE_RETRY_MAX_S)
        self._retention = RetriedTask(pace.save_s, BASE_RETRY_MAX_S)

    def run(self, stop: threading.Event) -> None:
        self._stop = stop
        try:
            while not stop.is_set():
                if self._has_work():
                    with self._spool.lock():
                        self._step()
                stop.wait(POLL_S)
            with self._saving.attempt():
                self._host.save_spool()
            self._write_state()
        finally:
            self._cancel_transfers()

    def _may_clean_up(self) -> bool:
        if self._lease_file is None:
            return True
        return not self._stop.is_set() and cleanup_locks.is_renewed(self._lease_file)

    def _take_over(self, repository: LogRepository) -> bool:
        """Remove a former leader's lock, or return False if its restic may still be running."""
        if self._lease_file is None or not repository.has_interrupted_cleanup():
            return True
        if clock.now() < self._takeover_at or not self._may_clean_up():
            return False
        repository.remove_all_locks()
        say("removed the lock that a former leader's cleanup has left in the log archive")
        return True

    def _has_work(self) -> bool:
        has_ended = any(item and item.future.done() for item in (self._receiver, self._base))
        return has_ended or self._streaming.is_due or self._must_finish_piece()

    def _must_finish_piece(self) -> bool:
        return not self._saving.failures and self._spool.is_piece_full

    def _step(self) -> None:
        with self._streaming.attempt():
            self._stream()
        for task, action in (
            (self._base_backups, self._finish_base),
            (self._saving, self._save),
            (self._retention, self._expire),
            (self._base_backups, self._start_base),
        ):
            with task.attempt():
                if (chain := self._spool.read_chain()) is not None:
                    action(chain)
        self._write_state()

    def _stream(self) -> None:
        """Record the receiver's progress, and start it if it is not running."""
        self._is_receiving = False
        self._collect_receiver()
        address, generation = self._find_server(), self._host.read_generation()
        if generation is None:
            return
        if address is None:
            raise UnavailableError("PostgreSQL", "is not running")
        place = self._host.read_place(address)
        if (self._state.place, self._state.generation) != (place, generation):
            self._state = LogState(place=place, generation=generation, since=clock.wall())
        if not address.host and (self._receiver is None or self._streaming.failures):
            self._host.prepare_server(address)
        client, chain = self._host.connect(address), self._spool.read_chain()
        reading = server_access.read_position(client, chain.id if chain else "")
        self._clock_offset_s = clock.wall() - reading.mark.at
        if (
            chain is None
            or (chain.place, chain.generation) != (place, generation)
            or not chain.is_continued_by(reading)
            or not self._can_resume()
        ):
            self._end_chain(chain, place)
            # If this server has failed to send the former leader's log, do without it.
            has_tried = chain is not None and chain.identity == reading.identity
            former = None if has_tried else self._find_former(place, generation, reading.identity)
            chain = Chain(
                id=secrets.token_hex(8),
                place=place,
                generation=generation,
                identity=reading.identity,
                server=address,
            )
            chain = self._spool.begin(chain, former)
        elif self._receiver is not None and reading.received:
            previous, chain = chain, self._spool.record(replace(chain, server=address), reading)
            self._is_receiving = bool(chain.mark.lsn)
            if chain.mark != previous.mark:
                self._receiver_failures = 0
                self._streaming.succeed(self._pace.reading_s)
        elif self._receiver is not None and clock.now() > self._receiver.started_at + CONNECT_S:
            self._receiver.cancel()  # It has not noticed that its connection is gone.
            self._receiver = None
        if self._receiver is None:
            transfers.check_room(self._spool)
            self._receiver = Transfer(partial(transfers.receive_log, client, self._spool, chain))
            self._streaming.due_at = 0.0

    def _find_former(self, place: str, generation: int, identity: str) -> LogEntry | None:
        """Return the piece with which the former leader's chain ends, if this server follows it."""
        if self._lease_file is None:
            return None
        with suppress(SteadError):  # The log must be received while the location is broken.
            entries = self._host.open_repository(place).list_entries()
            return find_former_piece(entries, generation, identity)
        return None

    def _collect_receiver(self) -> None:
        if self._receiver is not None and self._receiver.future.done():
            future, self._receiver = self._receiver.future, None
            self._receiver_failures += isinstance(future.exception(), ServiceError)
            future.result()

    def _can_resume(self) -> bool:
        """Return whether the log has no gap. In an empty spool, the receiver skips to the end."""
        if self._receiver is not None:
            return True
        return bool(self._spool.list_segments()) and self._receiver_failures < RECEIVER_FAILURES_MAX

    def _end_chain(self, chain: Chain | None, next_place: str) -> None:
        self._cancel_transfers()
        if chain is not None and chain.is_restorable:
            # The user may have left the former location because it is broken.
            with suppress(SteadError) if chain.place != next_place else nullcontext():
                self._spool.save(chain, self._host.open_repository(chain.place))
            say("the archived log does not continue on this server, so a new base backup begins")
        self._receiver_failures = 0
        self._base_backups.due_at = 0.0
        self._saving.succeed(0)

    def _cancel_transfers(self) -> None:
        self._has_garbage |= self._base is not None
        for transfer in (self._receiver, self._base):
            if transfer is not None:
                transfer.cancel()
        self._receiver = self._base = None

    def _save(self, chain: Chain) -> None:
        """Save the spool if that is due, or if its piece is full."""
        # The default location is on this host's disk, where the log is no safer than in the spool.
        is_behind = (chain.pending or chain.mark).lsn != chain.saved.lsn or not self._is_receiving
        is_wanted = chain.place != DEFAULT_LOCATION and chain.is_restorable and is_behind
        is_due = self._saving.is_due and (is_wanted or self._saving.failures)
        if is_due or self._must_finish_piece():
            started_at, repository = clock.now(), self._host.open_repository(chain.place)
            if self._saving.failures:
                self._take_over(repository)
            self._spool.save(chain, repository)
            self._saving.succeed(self._pace.save_s - (clock.now() - started_at))

    def _start_base(self, chain: Chain) -> None:
        is_ready = self._is_receiving and self._base is None and self._base_backups.is_due
        if is_ready and chain.needs_base(self._spool.allowance):
            repository = self._host.open_repository(chain.place)
            repository.restic.create()
            if not self._take_over(repository):
                self._base_backups.due_at = self._takeover_at
                return
            client = self._host.connect(chain.server)
            self._base = Transfer(partial(transfers.save_base, client, repository, chain))

    def _finish_base(self, chain: Chain) -> None:
        if self._base is None or not self._base.future.done():
            return
        future, self._base = self._base.future, None
        self._has_garbage |= future.exception() is not None or chain.base_size > 0
        self._lacks_room = isinstance(future.exception(), StorageError)
        self._retention.due_at = 0.0
        end, size = future.result()
        chain = self._spool.write_chain(replace(chain, base=end, base_size=size))
        self._base_backups.succeed(0)
        say("saved a base backup of PostgreSQL")
        self._spool.catch_up(chain, self._host.connect(chain.server))
        self._saving.due_at = 0.0

    def _expire(self, chain: Chain) -> None:
        """Apply the retention policy, and ask for a base backup if the chain has lost its own."""
        # A full disk can stop the receiver, so expiry runs early once, after its repeated failures.
        is_stalled = not self._is_receiving and self._streaming.failures == RECEIVER_FAILURES_MAX
        if self._base is not None or not (self._retention.is_due or is_stalled):
            return
        self._has_garbage |= self._retention.failures > 0
        if chain.base is None and not (self._has_garbage or self._streaming.failures):
            return  # The first base backup is more urgent.
        if chain.base is not None and chain.mark.lsn < chain.base.lsn and self._is_receiving:
            return  # The new base backup would expire, because it is not usable yet.
        if not self._may_clean_up():
            return
        repository = self._host.open_repository(chain.place)
        if repository.is_in_use():  # A leader that was lost during a save has left a shared lock.
            self._retention.due_at = clock.now() + IN_USE_RETRY_S
            return
        guard = cleanup_locks.CleanupGuard(self._may_clean_up)
        self._write_state()
        if self._has_garbage:
            repository.check_and_repair(guard)
            chain = replace(chain, saved_version="")  # A repair may have removed the last piece.
        with suppress(StorageError):  # Only expiry can end a shortage of space.
            chain = self._spool.save(chain, repository)
        must_prune = self._has_garbage or clock.now() >= self._pruned_at + self._pace.prune_s
        entries = remove_expired(
            repository,
            chain.generation,
            self._pace.grace_s,
            guard,
            has_garbage=must_prune,
            lacks_room=self._lacks_room,
        )
        if must_prune:
            self._pruned_at = clock.now()
        if chain.base is not None and not any(
            (item.base.chain, item.base.lsn) == (chain.id, chain.base.lsn)
            and item.pieces[-1].lsn >= chain.saved.lsn
            for item in list_recoveries(entries)
        ):
            self._spool.write_chain(replace(chain, base=None))
        self._has_garbage = self._lacks_room = False
        self._retention.succeed(self._pace.retention_s)

    def _write_state(self) -> None:
        chain, state = self._spool.read_chain(), self._state
        if chain and (chain.place, chain.generation) == (state.place, state.generation):
            has_repository = not (self._saving.failures or self._retention.failures)
            counts_spool = self._pace.counts_spool or chain.place == DEFAULT_LOCATION
            protected = chain.find_protected_time(counts_spool=counts_spool and has_repository)
            if protected and self._clock_offset_s is not None:
                state = replace(state, until=protected + self._clock_offset_s)
        tasks = (self._saving, self._streaming, self._base_backups, self._retention)
        self._state = replace(
            state,
            updated=clock.wall(),
            is_saving_base=self._base is not None,
            problem=next((task.problem for task in tasks if task.problem), ""),
        )
        with suppress(SteadError, OSError):  # An outdated state is reported too.
            content = msgspec.json.encode(self._state)
            write_atomic(self._host.directory / LOG_STATE_FILE, content, mode=0o600)


def remove_expired(
    repository: LogRepository,
    generation: int,
    grace_s: float,
    guard: DiskGuard,
    *,
    has_garbage: bool,
    lacks_room: bool,
) -> list[LogEntry]:
    """Return the entries that remain.

    `has_garbage` means that a transfer has left unused data, and `lacks_room` that a base backup
    did not fit.
    """
    prunes = has_garbage or _needs_space(repository, remaining_s=math.inf)
    entries = _expire(repository, generation, grace_s, guard, prunes=prunes)
    while len(recoveries := list_recoveries(entries)) > 1 and (
        lacks_room or _needs_space(repository, remaining_s=clock.wall() - recoveries[1].base.at)
    ):
        previous, entries = (
            entries,
            _expire(repository, generation, grace_s, guard, prunes=True, is_early=True),
        )
        lacks_room = False
        if entries == previous:
            break
    return entries


def _expire(
    repository: LogRepository,
    generation: int,
    grace_s: float,
    guard: DiskGuard,
    *,
    prunes: bool,
    is_early: bool = False,
) -> list[LogEntry]:
    entries, data_generations = repository.list_contents()
    expired = set(choose_expired(entries, clock.wall(), generation, grace_s, needs_space=is_early))
    remaining = [entry for entry in entries if entry not in expired]
    unused = {data_id for data_id, found in data_generations.items() if found <= generation}
    unused -= {entry.data_id for entry in remaining}
    snapshot_ids = unused | {entry.id for entry in expired}
    repository.remove(snapshot_ids, guard, frees_space=prunes or bool(unused))
    return remaining


def _needs_space(repository: LogRepository, *, remaining_s: float) -> bool:
    for directory in repository.directories:
        usage = shutil.disk_usage(directory)
        size = sum(entry.stat().st_size for _, entry in walk(directory))
        return is_too_large(
            size, usage.total, usage.free - compute_reserve(usage.total), remaining_s
        )
    return False
