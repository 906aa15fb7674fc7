"""Decide whether a command repeats the restore that the ring has recorded as unfinished.

A restore that has taken effect is only *continued*, because a second one would discard the writes
since. One that the hosts have rolled back is *retried* with the same backups.
"""

from __future__ import annotations

from typing import Final

from stead.apply.outdated_checkout import Clone
from stead.cli.project.restore_wish import RestoreWish
from stead.plan.ring_state import RingState
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.unfinished_restore import UnfinishedRestore
from supervisor.model.backups.backup_state import DAY_S

RECENT_S: Final = DAY_S  # After this time, the same command may well mean a new restore.


def is_recent(earlier: UnfinishedRestore, state: RingState) -> bool:
    return state.facts.now - earlier.at < RECENT_S


def is_retried(earlier: UnfinishedRestore, wish: RestoreWish, state: RingState) -> bool:
    """Return whether the hosts have put the data back, and a command tries the restore again.

    They have backed that data up since, so the newest backup is no longer the intended one.
    """
    changed = _list_changed(earlier, state)
    is_returned = bool(changed) and all(status.is_returned for status in changed)
    return wish.text == earlier.wish and is_recent(earlier, state) and is_returned


def is_continued(
    earlier: UnfinishedRestore, wish: RestoreWish, clone: Clone | None, state: RingState
) -> bool:
    """Return whether the restore has taken effect, and a command asks for no other result."""
    if not _asks_for_same_data(earlier, wish) or _has_older_commit(earlier, clone, state):
        return False
    if earlier.is_recovery:
        return state.fleet.revision > earlier.revision
    changed = _list_changed(earlier, state)
    return bool(changed) and not any(status.is_returned for status in changed)


def has_lost_variables(earlier: UnfinishedRestore, state: RingState) -> bool:
    """Return whether surviving hosts have rolled a recovery back, except for its data."""
    later = [item for item in state.fleet.history if item.revision > earlier.revision]
    return earlier.is_recovery and earlier.revision > 0 and all(item.has_failed for item in later)


def _asks_for_same_data(earlier: UnfinishedRestore, wish: RestoreWish) -> bool:
    if wish.text == earlier.wish or not (wish.is_specific or wish.directory):
        return True
    has_only_id = bool(wish.backup_id) and wish.at is None and not wish.before_release
    return has_only_id and earlier.backup_id.startswith(wish.backup_id)


def _has_older_commit(earlier: UnfinishedRestore, clone: Clone | None, state: RingState) -> bool:
    """Return whether the clone needs the data as it was before the deployed code migrated it."""
    if clone is None or clone.checkout.commit == earlier.commit:
        return False
    return clone.find_missing_revision(state.fleet.history) is not None


def _list_changed(earlier: UnfinishedRestore, state: RingState) -> list[DataStatus]:
    return [
        status
        for status in state.fleet.data
        if status.generation != earlier.generations.get(status.service, 0)
    ]
