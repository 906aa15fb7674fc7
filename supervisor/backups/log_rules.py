"""Decide when an archiver saves PostgreSQL's log, takes a base backup or begins a new chain.

The *log* is the write-ahead log, and an LSN is a position in it, in bytes. A *receiver* streams it
into a local *spool*, which is saved as a *piece* to a repository at a *place*. A *chain* is one
unbroken stream. The *allowance* limits the size of the log that is not saved yet.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.limits import GIB, MIB
from supervisor.model.backups.backup_state import DAY_S

SEGMENT_SIZE: Final = 16 * MIB
DISK_SHARE: Final = 0.2
PIECE_MAX: Final = 256 * MIB
# The receiver fails at once if the server no longer has the log that it asks for.
RECEIVER_FAILURES_MAX: Final = 3
# A fleet's backups must have a commit within seconds, because all hosts may be lost at once.
FLEET_SAVE_S: Final = 2.0
# What restic asks of a bucket for each save: PUT and LIST requests, and the cheaper GET and HEAD.
SAVE_WRITES_AND_LISTS: Final = 9
SAVE_READS: Final = 4


class ServerAddress(Struct, frozen=True):
    """A PostgreSQL server and its package. `host` is "" if it runs on this host."""

    host: str
    port: int
    release: str


class Mark(Struct, frozen=True):
    """A time by the server's clock, and the position that its log had reached by then."""

    at: float = 0.0
    lsn: int = 0


class Reading(Struct, frozen=True, kw_only=True):
    """What a server reports. `received` is the LSN that the chain's receiver has written, or 0."""

    identity: str  # The system identifier and the timeline, which each restore changes.
    mark: Mark
    received: int = 0


class Chain(Struct, frozen=True, kw_only=True):
    """The stored progress of a chain.

    The receiver has written the log up to `mark`, and has yet to confirm `pending`. The repository
    has it up to `saved`. `base` is the end of the newest base backup, and `base_size` its size.
    """

    id: str
    place: str
    generation: int
    identity: str
    server: ServerAddress
    follows: str = ""  # The former leader's chain, with whose last segment this one begins.
    mark: Mark = Mark()
    pending: Mark | None = None
    saved: Mark = Mark()
    saved_version: str = ""  # This identifies the spool's contents at that time.
    saved_id: str = ""  # The snapshot that has them.
    base: Mark | None = None
    base_size: int = 0

    @property
    def is_restorable(self) -> bool:
        """Whether a base backup of this chain or of the former one can use its log."""
        return self.base_size > 0 or bool(self.follows and self.mark.lsn)

    def is_continued_by(self, reading: Reading) -> bool:
        """Return whether a server has this log. One from a disk snapshot is behind it."""
        seen = self.pending or self.mark
        return reading.identity == self.identity and reading.mark.lsn >= seen.lsn

    def with_reading(self, reading: Reading) -> Chain:
        """Advance `mark` to the latest position that the receiver is known to have reached.

        On a busy server, the receiver always lags a little. The server's position is therefore kept
        as `pending`, until a later reading shows that the receiver has passed it.
        """
        if reading.received >= reading.mark.lsn:
            return replace(self, mark=reading.mark, pending=None)
        if self.pending is not None and reading.received >= self.pending.lsn:
            return replace(self, mark=self.pending, pending=reading.mark)
        return replace(self, pending=self.pending or reading.mark)

    def needs_base(self, allowance: int) -> bool:
        """Return whether a base backup is due. They limit the log that a restore must replay."""
        if self.base is None:
            return True
        written = self.mark.lsn - self.base.lsn
        is_old = abs(self.mark.at - self.base.at) >= DAY_S
        return is_old or written > max(2 * self.base_size, 2 * allowance)

    def find_protected_time(self, *, counts_spool: bool) -> float:
        """Return the time before which all commits can be restored, or 0 if none can."""
        is_saved = self.saved.lsn == self.mark.lsn
        mark = self.mark if counts_spool or is_saved else self.saved
        return mark.at if self.base is not None and mark.lsn >= self.base.lsn else 0.0


def compute_allowance(disk_size: int) -> int:
    """Return how much unarchived log a server retains, and how much a spool may hold."""
    return max(4 * SEGMENT_SIZE, min(disk_size // 20, GIB))


def is_too_large(size: int, disk_size: int, usable: int, remaining_s: float) -> bool:
    """Return whether an archive must give up its oldest base backup, and keep `remaining_s`.

    The last day may take more space, because a large migration must not expire its own way back.
    """
    share = DISK_SHARE if remaining_s >= DAY_S else 2 * DISK_SHARE
    return size > share * disk_size or usable < 2 * compute_allowance(disk_size)


def is_piece_full(segment_count: int, allowance: int) -> bool:
    return segment_count * SEGMENT_SIZE > min(allowance // 2, PIECE_MAX)


def parse_segment_number(name: str) -> int:
    """Return the number of a segment, whose name is its timeline and the halves of that number."""
    return int(name[8:16], 16) * (2**32 // SEGMENT_SIZE) + int(name[16:24], 16)
