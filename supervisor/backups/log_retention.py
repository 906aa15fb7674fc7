"""Decide which parts of the archive of PostgreSQL's write-ahead log have expired.

An entry is a base backup, which has a `data_id`, or a *piece*, which is a run of log segments. A
piece is saved repeatedly while it grows, and each version supersedes the one before. A *recovery*
is a base backup with the pieces that can be replayed onto it. Its *chain* is the unbroken stream of
the log that they come from. Each restore or move begins a later *generation* of the data.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from supervisor.backups.log_catalog import LogEntry, find_longest_pieces, list_recoveries
from supervisor.model.backups.backup_state import DAY_S

RETENTION_S: Final = 7 * DAY_S
KEEP_LAST_BASES: Final = 2  # These outlast the retention period, because the clock may be wrong.
SUPERSEDED_GRACE_S: Final = 3600.0  # A running restore may have chosen a piece that has grown.


def choose_expired(
    entries: Sequence[LogEntry],
    now_s: float,
    generation: int,
    grace_s: float = SUPERSEDED_GRACE_S,
    *,
    needs_space: bool = False,
) -> list[LogEntry]:
    """Return the entries that a host with `generation` may remove while it saves no base backup.

    With `needs_space`, the oldest base backup expires early, unless it is the only one.
    """
    entries = [entry for entry in entries if entry.generation <= generation]
    recoveries, start_s = list_recoveries(entries), now_s - RETENTION_S
    # In each chain, the last base backup before the retention period restores its beginning.
    last_before = {item.base.chain: item.base for item in recoveries if item.base.at <= start_s}
    retained = [
        item
        for item in recoveries
        if item.base.at > start_s
        or (item.until > start_s and item.base == last_before[item.base.chain])
        or item in recoveries[-KEEP_LAST_BASES:]
    ]
    if needs_space:
        retained = retained[1:] or retained
    needed = {entry for item in retained for entry in (item.base, *item.pieces)}
    if not needs_space:
        names = {(entry.chain, entry.first) for entry in needed}
        versions = [
            item for item in entries if not item.data_id and (item.chain, item.first) in names
        ]
        earlier = [item for item in versions if item.at < now_s - grace_s]
        needed.update(set(versions) - set(earlier), find_longest_pieces(earlier).values())
    return [entry for entry in entries if entry not in needed]
