"""Run pg_receivewal and pg_basebackup in threads, which stop them before they fill a disk.

pg_receivewal streams PostgreSQL's write-ahead *log* into the *spool*, a local directory with a size
limit, its `allowance`. A *chain* is one unbroken stream, and a *mark* is a position with its time.
"""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, StorageError, UnavailableError
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive import server_access
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_archive.spool import Spool, build_entry
from supervisor.backups.log_rules import SEGMENT_SIZE, Chain, Mark
from supervisor.backups.programs import ProgramRunner
from supervisor.base import clock

POLL_S: Final = 0.5
ROOM_CHECK_S: Final = 5.0  # The interval between checks of the disk while the spool does not grow.
BASE_TIMEOUT_S: Final = 12 * 3600.0
# A server that shuts down waits this long for a receiver whose host has vanished.
SENDER_OPTIONS: Final = "-c wal_sender_timeout=15s"
# The base backup needs no log of its own, because the receiver is already running.
BASE_BACKUP: Final = (
    *(
        "pg_basebackup",
        server_access.STREAM_CONNECTION,
        "--no-password",
        "--pgdata=-",
        "--format=tar",
    ),
    *("--wal-method=none", "--checkpoint=fast", "--no-estimate-size"),
)


class TransferGuard(DiskGuard):
    """A guard that keeps the whole reserve free, and with which a transfer can be cancelled."""

    def __init__(self, cancelled: threading.Event, *directories: Path) -> None:
        super().__init__(*directories, is_strict=True)
        self._cancelled, self._deadline = cancelled, clock.now() + BASE_TIMEOUT_S

    def check(self) -> None:
        if self._cancelled.is_set():
            raise InterruptedError
        if clock.now() > self._deadline:
            raise UnavailableError(
                "the base backup",
                "has timed out",
                next="if PostgreSQL has an archive_command, check it",
            )
        super().check()


class Transfer[T]:
    """A function that runs in a thread until it ends or its event is set."""

    def __init__(self, function: Callable[[threading.Event], T]) -> None:
        self._cancelled, self.started_at = threading.Event(), clock.now()
        executor = ThreadPoolExecutor(1)
        self.future = executor.submit(function, self._cancelled)
        executor.shutdown(wait=False)

    def cancel(self) -> None:
        self._cancelled.set()
        self.future.exception()


def check_room(spool: Spool) -> None:
    """Raise StorageError if the spool must not grow."""
    DiskGuard(spool.directory, is_strict=True).check()
    if len(spool.list_segments()) * SEGMENT_SIZE > spool.allowance:
        raise StorageError("PostgreSQL's log", "arrives faster than it can be saved")


def receive_log(
    client: ProgramRunner, spool: Spool, chain: Chain, cancelled: threading.Event
) -> None:
    """Stream the log into the spool. Each commit is written there as soon as it arrives."""
    for path in spool.segments_dir.glob("*.partial"):
        if path.stat().st_size != SEGMENT_SIZE:  # A receiver was killed while it allocated this.
            path.write_bytes(b"")
    options = ("--no-password", "--no-loop", "--status-interval=1", "--directory=.")
    receiver = client.with_directory(
        spool.segments_dir,
        PGAPPNAME=server_access.name_receiver(chain.id),
        PGOPTIONS=SENDER_OPTIONS,
    )
    with receiver.start("pg_receivewal", server_access.STREAM_CONNECTION, *options) as process:
        last_inputs = None
        while process.poll() is None:
            if cancelled.wait(POLL_S):
                raise InterruptedError
            # Segments are allocated whole, so the spool grows only when its directory changes.
            inputs = (spool.segments_dir.stat().st_mtime_ns, clock.now() // ROOM_CHECK_S)
            if inputs != last_inputs:
                check_room(spool)
            last_inputs = inputs


def save_base(
    client: ProgramRunner, repository: LogRepository, chain: Chain, cancelled: threading.Event
) -> tuple[Mark, int]:
    """Stream a base backup into the repository, and return its end and its size."""
    guard = TransferGuard(cancelled, *repository.directories)
    guard.check()
    repository.restic.unlock()
    with client.start(*BASE_BACKUP, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        data_id, size = repository.save_base_data(process.stdout, chain.generation, guard)
    end = server_access.read_position(client, chain.id)
    if not chain.is_continued_by(end):
        raise ConflictError("PostgreSQL", "was replaced during its base backup")
    entry = build_entry(replace(chain, mark=end.mark), chain.mark.lsn // SEGMENT_SIZE)
    repository.save_base_entry(replace(entry, data_id=data_id))
    return end.mark, size
