"""Track the copies that outlive a project's data host, and estimate what would be lost with it.

Times are Unix times, and 0 means never.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.project_record import Record, Restore
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.copy_state import RECORDING_DELAY_S, STREAM_LAG_S, CopyState
from supervisor.model.backups.data_loss import FILES, UPLOAD_LAG_S, DataLoss, choose_smallest
from supervisor.model.backups.log_state import LogState

__all__ = ["FILES", "DataLoss", "choose_smallest"]

# A working archiver touches this file in the project's directory every few seconds.
HEARTBEAT_FILE: Final = "archiver.alive"
PORT_TAKEN_FILE: Final = "archiver.port-taken"  # This exists while the copy server cannot listen.


class Copy(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the copy host or a remote location holds of one generation."""

    place: str
    generation: int = 0
    saved: float = 0.0
    dumped: float = 0.0
    log_until: float = 0.0
    log_lag_s: int = 0  # This is only set while the log is arriving.

    def without_progress(self) -> Copy:
        """Return a value that stays the same while the log is arriving, for gossip."""
        return replace(self, log_until=0.0) if self.log_lag_s else self


def build_copy(
    place: str, generation: int, backups: BackupState | CopyState, log: LogState, now_s: float
) -> Copy:
    """Combine a host's states, leaving out what belongs to another generation."""
    copy = Copy(place=place, generation=generation)
    is_damaged = isinstance(backups, CopyState) and backups.is_damaged
    if backups.generation == generation and not is_damaged:
        copy = replace(copy, saved=backups.saved, dumped=backups.dumped)
    if log.generation == generation and log.until:
        lag_s = STREAM_LAG_S if isinstance(backups, CopyState) else UPLOAD_LAG_S
        is_arriving = abs(now_s - log.until) <= lag_s + RECORDING_DELAY_S
        copy = replace(copy, log_until=log.until, log_lag_s=lag_s if is_arriving else 0)
    return copy


def count_restored_backup(copy: Copy, backups: CopyState, restore: Restore | None) -> Copy:
    """Count the backup with which a generation began, until the generation has one of its own."""
    if (
        copy.saved
        or backups.is_damaged
        or restore is None
        or restore.backup not in backups.backup_ids
    ):
        return copy
    # This host may lack the log that the restore has replayed.
    return replace(copy, saved=restore.at, dumped=0.0 if restore.moment else restore.at)


def estimate_losses(record: Record, copies: Iterable[Copy], now_s: float) -> list[DataLoss]:
    """Return the loss for each kind of data, or nothing if the hosts do not track their copies."""
    if not record.backup_host:
        return []
    current = [copy for copy in copies if copy.generation == record.generation]
    if not any(copy.saved for copy in current):
        current = []  # The log cannot be restored without the settings in a backup.
    return [
        choose_smallest([DataLoss(data=kind), *(_estimate(kind, copy, now_s) for copy in current)])
        for kind in (*sorted(record.servers), FILES)
        if kind != "memcached"  # No backup contains this cache.
    ]


def _estimate(kind: str, copy: Copy, now_s: float) -> DataLoss:
    saved_until = copy.saved
    if kind == "postgresql":
        if copy.log_lag_s:
            return DataLoss(data=kind, copy=copy.place, loss_s=copy.log_lag_s)
        saved_until = max(copy.dumped, copy.log_until)
    if not saved_until:
        return DataLoss(data=kind)
    loss_s = max(0, round(now_s - saved_until))
    return DataLoss(data=kind, copy=copy.place, saved_until=saved_until, loss_s=loss_s)


def has_copy(losses: Sequence[DataLoss]) -> bool:
    return any(loss.copy for loss in losses)
