"""End the restic lock of a former leader's cleanup, which would block the archive for 30 minutes.

A cleanup locks the repository exclusively. Two rules make it safe to remove such a lock:

- An archiver cleans up only while its supervisor renews the *lease file*, and otherwise kills
  restic. The next leader waits for TAKEOVER_S, by which time that has happened.
- An archiver saves the log just before it cleans up, so its lock is from the host of the newest
  snapshot. Any other lock is an operator's, and stays.

restic can only remove all locks at once. That affects no other program while one of them is
exclusive, because no program can acquire a further one. Shared locks are therefore left to expire.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, override

import msgspec
from msgspec import Struct

from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import QUERY_TIMEOUT_S, Repository
from supervisor.base import clock
from supervisor.model.backups.log_state import LEASE_FILE_S

# This also leaves time for the requests that a killed restic has already sent.
TAKEOVER_S: Final = 2 * LEASE_FILE_S


class Lock(Struct, frozen=True):
    """The fields of restic's lock file that identify its owner."""

    exclusive: bool
    hostname: str = ""
    pid: int = 0


class CleanupGuard(DiskGuard):
    """A guard that stops restic as soon as `may_continue` returns False."""

    def __init__(self, may_continue: Callable[[], bool]) -> None:
        super().__init__()
        self._may_continue = may_continue

    @override
    def check(self) -> None:
        if not self._may_continue():
            raise ConflictError("the log archive's cleanup", "was stopped for another archiver")


def is_renewed(lease_file: Path) -> bool:
    with suppress(OSError):
        return abs(clock.wall() - lease_file.stat().st_mtime) < LEASE_FILE_S
    return False


def list_lock_ids(restic: Repository) -> list[str]:
    if restic.is_local and not any(Path(restic.address, "locks").glob("*")):
        return []
    with suppress(NotFoundError):
        return restic.run("list", "locks", "--no-lock", deadline_s=QUERY_TIMEOUT_S).text.split()
    return []


def read_locks(restic: Repository) -> list[Lock]:
    """Return the repository's locks. Raise UnavailableError if one is released meanwhile."""
    results = (
        restic.run("cat", "lock", lock_id, "--no-lock", deadline_s=QUERY_TIMEOUT_S)
        for lock_id in list_lock_ids(restic)
    )
    return [msgspec.json.decode(result.output, type=Lock) for result in results]


def are_left_by(locks: Sequence[Lock], last_writer: str) -> bool:
    """Return whether all locks are from an interrupted cleanup on the host `last_writer`."""
    return any(lock.exclusive for lock in locks) and all(
        lock.hostname == last_writer and not _is_running_here(lock) for lock in locks
    )


def _is_running_here(lock: Lock) -> bool:
    """Return whether the owner runs on this host. After a boot, another program has its PID."""
    if lock.hostname != socket.gethostname():
        return False
    try:
        return Path(f"/proc/{lock.pid}/comm").read_text().startswith("restic")
    except FileNotFoundError, ProcessLookupError:
        return False
