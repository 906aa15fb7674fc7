"""Find the moments to which an archive of PostgreSQL's write-ahead log can restore.

A *chain* is an unbroken stream of the log from one server to one host. Its entries are base backups
and *pieces*, which are runs of log segments. A piece is saved repeatedly while it grows. Its last
segment may be incomplete, so the next piece begins with that segment again.

A new leader's chain *follows* that of the former leader: it begins with that chain's last segment.
Until it has a base backup of its own, its moments are restored from those of the former chain.

Each restore or move begins a new *generation* of the data, and a later one has a higher number.
Times are Unix times by the database server's clock.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Final

from msgspec import Struct

LOG_SUFFIX: Final = ".log"  # The archive's repository is next to that of the backups.


class LogEntry(Struct, frozen=True, kw_only=True):
    """A base backup or a piece.

    A base backup has a `data_id`, needs the log from the segment `first`, and was complete `at`.
    A piece has the segments `first` to `last`. It reaches at least the log position `lsn`, and so
    contains the commits until `at`. `release` is the server's package, and `host` saved the entry.
    `identity` is the server's system identifier and timeline, and `follows` the former chain.
    """

    id: str = ""
    chain: str
    generation: int = 0
    at: float
    first: int
    last: int = 0
    lsn: int = 0
    data_id: str = ""
    release: str = ""
    host: str = ""
    identity: str = ""
    follows: str = ""

    @property
    def extent(self) -> tuple[int, int, float]:
        return self.last, self.lsn, self.at


class Recovery(Struct, frozen=True, kw_only=True):
    """A base backup and the pieces to replay, up to the moment `at` or else to their end."""

    base: LogEntry
    pieces: Sequence[LogEntry]
    at: float | None = None

    @property
    def generation(self) -> int:
        return self.base.generation

    @property
    def release(self) -> str:
        return self.pieces[-1].release

    @property
    def until(self) -> float:
        """The moment that is restored. The end of the log may have some later commits too."""
        return self.pieces[-1].at if self.at is None else self.at


class LogRange(Struct, frozen=True, order=True):
    """A period in which every moment can be restored."""

    generation: int
    since: float
    until: float


def list_recoveries(entries: Sequence[LogEntry]) -> list[Recovery]:
    """Return the longest recovery from each usable base backup, from oldest to newest.

    `entries` are those of one or more repositories, each in the order in which they were saved.
    """
    pieces = sorted(find_longest_pieces(entries).values(), key=lambda piece: piece.first)
    recoveries = []
    for base in (entry for entry in entries if entry.data_id):
        needed: list[LogEntry] = []
        for piece in (piece for piece in pieces if piece.chain == base.chain):
            if piece.first <= base.first <= piece.last:
                needed = [piece]
            elif needed and piece.first <= needed[-1].last <= piece.last:
                needed.append(piece)
        if needed and needed[-1].lsn >= base.lsn:
            needed += _list_following(needed[-1], pieces, entries)
            recoveries.append(Recovery(base=base, pieces=needed))
    return sorted(recoveries, key=lambda item: (item.generation, item.until, item.base.first))


def _list_following(
    end: LogEntry, pieces: Sequence[LogEntry], entries: Sequence[LogEntry]
) -> list[LogEntry]:
    """Return the pieces that continue a chain's `end` up to the next base backup."""
    later = (piece for piece in pieces if piece.follows == end.chain and piece.at > end.at)
    if (newest := max(later, key=lambda piece: piece.at, default=None)) is None:
        return []
    bases = (entry.at for entry in entries if entry.data_id and entry.chain == newest.chain)
    next_base_at = min(bases, default=inf)
    following: list[LogEntry] = []
    for piece in (piece for piece in pieces if piece.chain == newest.chain):
        if piece.first > (following[-1] if following else end).last:
            break
        following.append(piece)
        if piece.at >= next_base_at and piece.at > end.at:
            return following
    if not following or following[-1].at <= end.at:
        return []
    return following + _list_following(following[-1], pieces, entries)


def find_former_piece(
    entries: Sequence[LogEntry], generation: int, identity: str
) -> LogEntry | None:
    """Return the archive's last piece, if it is from an earlier timeline of the same database."""
    recovery = choose_recovery(entries, None, generation)
    if recovery is None or not (piece := recovery.pieces[-1]).identity:
        return None
    (system, timeline), (own_system, own_timeline) = map(parse_identity, (piece.identity, identity))
    return piece if system == own_system and timeline < own_timeline else None


def parse_identity(identity: str) -> tuple[str, int]:
    system, _, timeline = identity.partition("/")
    return system, int(timeline, 16)


def find_longest_pieces(entries: Sequence[LogEntry]) -> dict[tuple[str, int], LogEntry]:
    pieces = sorted((entry for entry in entries if not entry.data_id), key=lambda item: item.extent)
    return {(piece.chain, piece.first): piece for piece in pieces}


def list_pieces_from(entries: Sequence[LogEntry], generation: int, segment: int) -> list[LogEntry]:
    """Return the pieces that have this segment or later ones, and in any case the newest, last."""
    own = [entry for entry in entries if entry.generation == generation]
    pieces = sorted(find_longest_pieces(own).values(), key=lambda item: (item.at, item.extent))
    return [piece for piece in pieces if piece.last >= segment or piece is pieces[-1]]


def _find_range(recovery: Recovery, entries: Sequence[LogEntry]) -> LogRange:
    """Return a recovery's period. A replaced host's later writes were never the project's data."""
    newer = (entry.at for entry in entries if entry.generation > recovery.generation and entry.at)
    return LogRange(recovery.generation, recovery.base.at, min([recovery.until, *newer]))


def list_ranges(entries: Sequence[LogEntry]) -> list[LogRange]:
    """Return the restorable periods, from oldest to newest."""
    ranges: list[LogRange] = []
    for found in sorted(_find_range(recovery, entries) for recovery in list_recoveries(entries)):
        last = ranges[-1] if ranges else None
        if last and last.generation == found.generation and found.since <= last.until:
            ranges[-1] = LogRange(last.generation, last.since, max(last.until, found.until))
        elif found.since <= found.until:
            ranges.append(found)
    return ranges


def choose_recovery(
    entries: Sequence[LogEntry], at: float | None, generation: int | None = None
) -> Recovery | None:
    """Return the shortest way to a moment, or to the end of the log if `at` is None.

    Without `generation`, use the one that was current at that moment.
    """
    recoveries = [
        item for item in list_recoveries(entries) if generation in (None, item.generation)
    ]
    if at is None:
        return recoveries[-1] if recoveries else None
    covering = [
        item for item in recoveries if item.base.at <= at <= _find_range(item, entries).until
    ]
    if not covering:
        return None
    chosen = max(covering, key=lambda item: (item.generation, item.base.at))
    count = next(
        number
        for number, piece in enumerate(chosen.pieces, start=1)
        if piece.at >= at and piece.lsn >= chosen.base.lsn
    )
    return Recovery(base=chosen.base, pieces=chosen.pieces[:count], at=at)
