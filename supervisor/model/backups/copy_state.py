"""The state of the backups that a *copy host* keeps for another host. Times are Unix times."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

COPY_STATE_FILE: Final = "copy.json"
COPY_PORTS: Final = range(9641, 9900)  # A host serves its backups on the first one that is free.
STREAM_LAG_S: Final = 2  # How far the log on a copy host lags behind while it is arriving.
RECORDING_DELAY_S: Final = 30  # An archiver records its progress within this time.


class CopyState(Struct, frozen=True, kw_only=True):
    """The state of the backups on the copy host.

    `saved` is the time of the newest complete backup of `generation`, and `dumped` that of the
    newest one that does not need the log. `checked` is when the repository last passed a check.
    """

    place: str = ""
    is_shared: bool = False  # Whether both hosts see the same directory, so nothing is copied.
    generation: int = 0
    saved: float = 0.0
    dumped: float = 0.0
    checked: float = 0.0
    sequence: int = 0  # The number of the newest backup.
    backup_ids: tuple[str, ...] = ()  # These include the earlier generations.
    is_damaged: bool = False
    problem: str = ""
    advice: str = ""
