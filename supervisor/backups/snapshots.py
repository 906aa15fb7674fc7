"""Identify and order the backups in a repository, which restic calls snapshots.

Each new backup gets a sequence number one greater than the highest in its repository. The order
therefore does not depend on the host's clock, which may have been wrong when the backup was made.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from msgspec import UNSET, Struct, UnsetType

from supervisor.model.backups.backup_state import is_in_future

# The number of recent backups that are checked for competing writers.
WRITER_CHECK_WINDOW: Final = 10


class Snapshot(Struct, frozen=True, kw_only=True):
    """A single backup, which the repository calls a snapshot.

    `sequence` is 0 for backups that predate sequence numbers. `writer` has the form HOST@TIME,
    which gives the host that made the backup and the time since which it has held the data.
    `generation` rises with each restore or move of that data.

    `id` is the same in every repository. restic names a snapshot anew when it copies or tags it,
    and `stored_id` is then its name in this repository. A backup that `needs_log` has no dump of
    PostgreSQL, which must be restored from the log archive.

    In a fleet, `owner` names one host's copy of the data, and `checkpoint` dates that copy.

    An *interim* backup of a project is made between its regular ones, after a change of its
    settings or before a restore. It limits a loss, but may already have what the user wants undone.
    """

    id: str
    at: float  # The Unix time of the backup.
    started_at: float = 0.0  # When the dumps began, unless an older version made them.
    sequence: int = 0
    writer: str = ""
    generation: int = 0
    is_complete: bool = True
    needs_log: bool = False
    is_scheduled: bool = False
    is_interim: bool = False
    stored_id: str = ""
    owner: str = ""
    checkpoint: int = 0

    @property
    def restic_id(self) -> str:
        return self.stored_id or self.id

    @property
    def dumped_at(self) -> float:
        """The time before which the dumps have every commit."""
        return self.started_at or self.at

    @property
    def host(self) -> str:
        return self.writer.partition("@")[0]


class LaterBackup(Struct, frozen=True):
    """The first backup after a restored moment, which has the files that were written until then.

    Unless it `is_complete`, it may lack some of them.
    """

    id: str
    moment: float
    is_complete: bool = True


class ListedBackup(Struct, kw_only=True):
    """A backup in a listing. `at` is its Unix time, and `host` is the host that made it."""

    complete: bool | None = None
    id: str
    at: float
    host: str | UnsetType | None = UNSET
    generation: int = 0
    test_passed: bool | None = None  # None if the backup has had no restore test on this host.
    needs_log: bool = False
    stored_id: str | UnsetType = UNSET
    is_scheduled: bool | UnsetType = UNSET
    is_interim: bool | UnsetType = UNSET


def sort_snapshots(snapshots: Iterable[Snapshot], now_s: float) -> list[Snapshot]:
    """Sort backups from oldest to newest.

    Backups without a sequence number come first. Among those, a date in the future is known to be
    wrong, so such a backup never counts as newer than one with a plausible date.
    """
    return sorted(
        snapshots,
        key=lambda snapshot: (snapshot.sequence, not is_in_future(snapshot.at, now_s), snapshot.at),
    )


def omit_interim(snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Leave out the interim backups of each generation that has a regular one."""
    generations = {snapshot.generation for snapshot in snapshots if not snapshot.is_interim}
    return [item for item in snapshots if not item.is_interim or item.generation not in generations]


def has_competing_writers(snapshots: Sequence[Snapshot]) -> bool:
    """Return whether the newest backup came from a host that had already been replaced.

    This happens when an older version of Stead abandoned a host in a restore, without starting a
    generation, and that host is switched on again. `snapshots` must be sorted.
    """
    # Collapse consecutive backups by the same writer, so that A, A, B, A becomes A, B, A.
    writer_sequence = [
        writer
        for writer, _ in groupby(snapshot.writer for snapshot in snapshots if snapshot.writer)
    ]
    has_several_recent_writers = (
        len({snapshot.writer for snapshot in snapshots[-WRITER_CHECK_WINDOW:]}) > 1
    )
    return (
        has_several_recent_writers
        and len(writer_sequence) > 1
        and writer_sequence[-1] in writer_sequence[:-1]
    )
