"""How far a host's archive of PostgreSQL's write-ahead log reaches."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from steadlib.messages import from_plain

LOG_STATE_FILE: Final = "log.json"
LAG_MAX_S: Final = 120.0
# A leader's supervisor touches this file, which lets its archiver clean up for LEASE_FILE_S.
LEASE_FILE: Final = "archiver.lease"
LEASE_FILE_S: Final = 10.0


class LogState(Struct, frozen=True, kw_only=True):
    """The state of one host's archive.

    Times are Unix times by this host's clock. `place` has every commit of `generation` before
    `until`, which also advances while the database is idle, and is 0 before the first base backup.
    `since` is when this host began to archive that generation, and `updated` is when the archiver
    last ran. `problem` is its current error.
    """

    place: str = ""
    generation: int = 0
    since: float = 0.0
    until: float = 0.0
    updated: float = 0.0
    is_saving_base: bool = False  # A large database's first base backup can take hours.
    problem: str = ""

    @classmethod
    def from_wire(cls, value: object) -> LogState:
        return from_plain(value, cls, thing="the state of the log archive")

    def is_current(self, now_s: float) -> bool:
        return abs(now_s - self.until) <= LAG_MAX_S
