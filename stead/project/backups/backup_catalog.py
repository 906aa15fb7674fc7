"""Order a project's backups and apply the retention policy.

Each new backup gets a sequence number one greater than the highest in its repository. The order
therefore does not depend on the host's clock, which may have been wrong when the backup was made.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby
from operator import attrgetter
from typing import Final

from msgspec import UNSET, Struct, UnsetType

from supervisor.model.projects.backup_state import BackupState, is_in_future

KEEP_LAST: Final = 5
# The number of recent backups that are checked for competing writers.
WRITER_CHECK_WINDOW: Final = 10
# The number of daily, weekly and monthly backups to keep, by the strftime format that identifies a
# period. Periods are in UTC.
KEEP_PERIODS: Final = {"%Y-%m-%d": 7, "%G-%V": 4, "%Y-%m": 6}


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """A single backup, which the repository calls a snapshot.

    `sequence` is 0 for backups that predate sequence numbers. `writer` has the form HOST@TIME,
    which gives the host that made the backup and the time since which it has held the data.
    `generation` is the generation of that data (see lineage.py).
    """

    id: str
    at: float  # The Unix time of the backup.
    sequence: int = 0
    writer: str = ""
    generation: int = 0
    is_complete: bool = True

    @property
    def host(self) -> str:
        return self.writer.partition("@")[0]


class ListedBackup(Struct, kw_only=True):
    """A backup in a listing. `at` is its Unix time, and `host` is the host that made it."""

    complete: bool | None = None
    id: str
    at: float
    host: str | UnsetType | None = UNSET
    generation: int = 0
    test_passed: bool | None = None  # None if the backup has had no restore test on this host.


def sort_snapshots(snapshots: Iterable[Snapshot], now_s: float) -> list[Snapshot]:
    """Sort backups from oldest to newest.

    Backups without a sequence number come first. Among those, a date in the future is known to be
    wrong, so such a backup never counts as newer than one with a plausible date.
    """
    return sorted(
        snapshots,
        key=lambda snapshot: (snapshot.sequence, not is_in_future(snapshot.at, now_s), snapshot.at),
    )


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


def find_last_passed(snapshots: Sequence[Snapshot], state: BackupState) -> str:
    """Return the ID of the last backup that passed a restore test, or the best estimate of it.

    Older versions of Stead recorded only the time of the test, and a new host has no results.
    """
    earlier = [snapshot for snapshot in snapshots if snapshot.at <= (state.tested or state.since)]
    return state.last_passed_id or (earlier[-1].id if earlier else "")


def choose_expired(
    snapshots: Sequence[Snapshot], now_s: float, last_passed_id: str = ""
) -> list[Snapshot]:
    """Return the backups that have expired under the retention policy.

    The newest complete backup and the last one that passed a restore test never expire.

    Backups dated in the future are kept and occupy no daily, weekly or monthly slot. This preserves
    the history if the current time is what is wrong. Backups of an older generation never displace
    those of a newer one, even if they were made later.
    """
    newest_first = sorted(sort_snapshots(snapshots, now_s), key=attrgetter("generation"))[::-1]
    plausible = [snapshot for snapshot in newest_first if not is_in_future(snapshot.at, now_s)]
    complete = [snapshot for snapshot in newest_first if snapshot.is_complete]
    retained = {*newest_first[:KEEP_LAST], *complete[:1]}
    retained.update(snapshot for snapshot in snapshots if snapshot.id == last_passed_id)
    for period_format, count in KEEP_PERIODS.items():
        newest_by_period: dict[str, Snapshot] = {}
        for snapshot in plausible:
            newest_by_period.setdefault(
                datetime.fromtimestamp(snapshot.at, UTC).strftime(period_format), snapshot
            )
        retained.update(list(newest_by_period.values())[:count])
    return [snapshot for snapshot in plausible if snapshot not in retained]
