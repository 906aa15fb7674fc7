"""Remember a restore until its command has finished, so that repeating it restores nothing twice.

The hosts complete a restore by themselves. A second one would discard what has been written since.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from stead.files.project_directory import ProjectDirectory
from stead.files.project_translation import name_owner
from stead.hosts.local_state import get_last_hosts_path
from stead.plan.ring_state import RingState
from steadlib.errors import SteadError
from steadlib.files import make_dirs, write_atomic
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.model.backups.backup_state import DAY_S

RESUMABLE_S: Final = DAY_S
REVISIONS_MAX: Final = 2  # One restores the data, and another may move it.


class UnfinishedRestore(Struct, frozen=True, kw_only=True):
    """A restore that was about to begin. `revision` and `generations` are those before it."""

    wish: str
    at: float
    revision: int
    generations: dict[str, int]
    is_recovery: bool  # Whether new hosts restore the data as soon as they get its services.
    backup_id: str
    moments: dict[str, float]
    backup_ids: dict[str, str] = {}  # By service.

    def is_retried_by(self, wish: str, state: RingState) -> bool:
        """Return whether the hosts have put the data back, and a command tries this restore again.

        They have backed that data up since, so the newest backup is no longer the intended one.
        """
        is_recent = state.facts.now - self.at < RESUMABLE_S
        changed = self._list_changed(state)
        is_returned = bool(changed) and all(status.is_returned for status in changed)
        return wish == self.wish and is_recent and is_returned

    def is_continued_by(self, wish: str, state: RingState) -> bool:
        """Return whether this restore has taken effect, and a command only repeats it."""
        revisions = state.fleet.revision - self.revision
        is_recent = state.facts.now - self.at < RESUMABLE_S and 0 <= revisions <= REVISIONS_MAX
        if wish != self.wish or not is_recent:
            return False
        if self.is_recovery:
            return revisions > 0
        changed = self._list_changed(state)
        return bool(changed) and not any(status.is_returned for status in changed)

    def has_lost_variables(self, state: RingState) -> bool:
        """Return whether surviving hosts have rolled a recovery back, except for its data."""
        later = [item for item in state.fleet.history if item.revision > self.revision]
        return self.is_recovery and self.revision > 0 and all(item.has_failed for item in later)

    def _list_changed(self, state: RingState) -> list[DataStatus]:
        return [
            status
            for status in state.fleet.data
            if status.generation != self.generations.get(status.service, 0)
        ]


def _locate(checkout: ProjectDirectory) -> Path:
    return get_last_hosts_path(checkout.path.resolve(), f"restore.{name_owner(checkout.project)}")


def read(checkout: ProjectDirectory) -> UnfinishedRestore | None:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(_locate(checkout).read_bytes(), type=UnfinishedRestore)
    return None


def record(checkout: ProjectDirectory, restore: UnfinishedRestore) -> None:
    with suppress(OSError, SteadError):  # A read-only home must not prevent a restore.
        make_dirs(_locate(checkout).parent, mode=0o700)
        write_atomic(_locate(checkout), msgspec.json.encode(restore))


def forget(checkout: ProjectDirectory) -> None:
    with suppress(OSError):
        _locate(checkout).unlink()
