"""Decide which backups to keep, and which to copy to another repository.

Each restore or move begins a new *generation* of the data. A backup that `needs_log` has no dump of
PostgreSQL, so it can only be restored while the write-ahead log of its time is archived.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from operator import attrgetter
from typing import Final

from supervisor.backups.snapshots import Snapshot, sort_snapshots
from supervisor.model.backups.backup_state import DAY_S, BackupState, is_in_future

KEEP_LAST: Final = 5
# The number of daily, weekly and monthly backups to keep, by the strftime format that identifies a
# period. Periods are in UTC.
KEEP_PERIODS: Final = {"%Y-%m-%d": 7, "%G-%V": 4, "%Y-%m": 6}
# Pairs of an interval and an age. Up to that age, each generation keeps one backup per interval.
KEEP_INTERVALS_S: Final = ((600, 7200), (3600, DAY_S + 3600))
# How long the last manual backups, and the last backup of each generation, are kept.
KEEP_RECENT_S: Final = 7 * DAY_S
# The last dump of a generation is the way back from a restore or a database upgrade.
KEEP_REPLACED_S: Final = 30 * DAY_S
# Checking and pruning read the whole index, so frequent backups do both in batches.
MAINTENANCE_BATCH: Final = 15
MAINTENANCE_EVERY_S: Final = DAY_S / 2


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

    The newest complete backup and the last one that passed a restore test never expire. Daily,
    weekly and monthly backups outlive the log archive, so they are chosen among those with a dump.

    Backups dated in the future are kept and occupy no daily, weekly or monthly slot. This preserves
    the history if the current time is what is wrong. Backups of an older generation never displace
    those of a newer one, even if they were made later. Nor do interim backups displace the others.
    """
    regular = [snapshot for snapshot in snapshots if not snapshot.is_interim]
    kept = set(regular).difference(_choose_displaced(regular, now_s, last_passed_id))
    displaced = _choose_displaced(snapshots, now_s, last_passed_id)
    return [snapshot for snapshot in displaced if snapshot not in kept]


def _choose_displaced(
    snapshots: Sequence[Snapshot], now_s: float, last_passed_id: str
) -> list[Snapshot]:
    newest_first = sorted(sort_snapshots(snapshots, now_s), key=attrgetter("generation"))[::-1]
    plausible = [snapshot for snapshot in newest_first if not is_in_future(snapshot.at, now_s)]
    complete = [snapshot for snapshot in newest_first if snapshot.is_complete]
    self_contained = [snapshot for snapshot in complete if not snapshot.needs_log]
    retained = {*newest_first[:KEEP_LAST], *complete[:1], *self_contained[:1]}
    retained.update(_choose_recent(plausible, now_s))
    retained.update(snapshot for snapshot in snapshots if snapshot.id == last_passed_id)
    for period_format, count in KEEP_PERIODS.items():
        newest_by_period: dict[str, Snapshot] = {}
        for snapshot in (snapshot for snapshot in plausible if not snapshot.needs_log):
            newest_by_period.setdefault(
                datetime.fromtimestamp(snapshot.at, UTC).strftime(period_format), snapshot
            )
        retained.update(list(newest_by_period.values())[:count])
    return [snapshot for snapshot in plausible if snapshot not in retained]


def _choose_recent(newest_first: Sequence[Snapshot], now_s: float) -> list[Snapshot]:
    """Return the backups that keep the last hours and days within reach of a restore."""
    recent = [snapshot for snapshot in newest_first if now_s - snapshot.at < KEEP_RECENT_S]
    # Each slot keeps its newest backup. A slot is a generation, one of its intervals, or its last
    # dump.
    slots: dict[tuple[float, ...], Snapshot] = {}
    for snapshot in recent:
        slots.setdefault((snapshot.generation,), snapshot)
        for interval_s, age_max_s in KEEP_INTERVALS_S:
            if snapshot.is_scheduled and now_s - snapshot.at < age_max_s:
                slot = (snapshot.generation, interval_s, snapshot.at // interval_s)
                slots.setdefault(slot, snapshot)
    for snapshot in newest_first:
        if not snapshot.needs_log and now_s - snapshot.at < KEEP_REPLACED_S:
            slots.setdefault((snapshot.generation, KEEP_REPLACED_S), snapshot)
    manual = [snapshot for snapshot in recent if not snapshot.is_scheduled]
    return [*slots.values(), *manual[:KEEP_LAST]]


def is_maintenance_due(expired: Sequence[Snapshot], checked_at: float, now_s: float) -> bool:
    """Return whether to check a repository and remove its expired backups."""
    return len(expired) >= MAINTENANCE_BATCH or abs(now_s - checked_at) >= MAINTENANCE_EVERY_S


def choose_missing(
    source: Sequence[Snapshot], copies: Sequence[Snapshot], now_s: float, last_passed_id: str = ""
) -> list[Snapshot]:
    """Return the backups to copy, newest first, without those that would expire on arrival."""
    copied_ids = {snapshot.id for snapshot in copies}
    missing = [snapshot for snapshot in source if snapshot.id not in copied_ids]
    expired = choose_expired([*copies, *missing], now_s, last_passed_id)
    return [item for item in reversed(sort_snapshots(missing, now_s)) if item not in expired]
