"""The rules with which the recovery model tracks the lineage of a project's data.

Each restore, and each move of the data to another host, starts a new generation, much as a recovery
starts a new timeline in PostgreSQL. The project record names the current generation, and each
backup names the generation of the data that it contains. Data that has never been restored or
moved, and everything that older versions of Stead wrote, is generation 0.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto

from msgspec import Struct

from supervisor.backups.newest_backup import SHORT_ID_LENGTH, Lineage
from supervisor.fleet.core.project_record import Record
from supervisor.model.backups.backup_state import BackupState


class LastDeployment(Struct, frozen=True):
    """The hosts and the generation that the user's machine saw last, and its first backup."""

    logins: Sequence[str] = ()
    generation: int = 0
    base_backup: str = ""

    @classmethod
    def from_record(cls, record: Record) -> LastDeployment:
        logins = [member.login for member in record.hosts.values()]
        return cls(logins, record.generation, record.restore.backup if record.restore else "")


class RestoreAction(Enum):
    START = auto()
    RESUME = auto()  # Complete the unfinished restore, without restoring any data.
    REFUSE = auto()  # The command could mean either, and each choice could lose data.


def list_hosts_to_consult(
    record: Record,
    *,
    connected_ids: Collection[str],
    previous_logins: Sequence[str],
    last: LastDeployment,
    is_restore: bool,
) -> list[str]:
    """Return the logins of the hosts outside stead.toml that may have the current data.

    `record` is the newest record so far. It may be outdated, because a host does not learn of a
    restore that happens while it is offline. `previous_logins` are the hosts that the command
    replaces in stead.toml.
    """
    logins = [
        *(member.login for host_id, member in record.hosts.items() if host_id not in connected_ids),
        *record.abandoned,
        *previous_logins,
    ]
    if not record.deployments or (is_restore and has_missed_restore(record, last)):
        logins += last.logins
    return list(dict.fromkeys(logins))


def has_missed_restore(record: Record, last: LastDeployment) -> bool:
    """Return whether the user's machine has seen newer data than the hosts have."""
    return bool(record.deployments) and last.generation > record.generation


def find_newer_data(record: Record, last: LastDeployment, state: BackupState) -> tuple[int, str]:
    """Return a generation that the hosts have missed and the hosts that have it, or (0, "").

    `state` is the backup state of the data host, whose backups may have met that generation.
    """
    newer = max(
        (last.generation, ", ".join(last.logins)), (state.newer_generation, state.newer_host)
    )
    return newer if record.deployments and newer[0] > record.generation else (0, "")


def has_own_backup(record: Record, state: BackupState) -> bool:
    """Return whether the data host, whose state is given, has backed up the current generation."""
    return bool(state.saved) and state.generation == record.generation


def describe_lineage(
    record: Record,
    state: BackupState | None,
    last: LastDeployment,
    unreachable_logins: Iterable[str],
    *,
    is_from_copy: bool,
) -> Lineage:
    """Summarize the record for `choose_backup`.

    `state` is the backup state of the host that has the data, or None if that host is unreachable.
    `is_from_copy` means that a local copy or the copy host is at hand, as the best source left.
    """
    if last.generation > record.generation:
        return Lineage(
            generation=last.generation, base_backup=last.base_backup if is_from_copy else ""
        )
    is_base_newest = is_from_copy if state is None else not has_own_backup(record, state)
    base_backup = record.restore.backup if record.restore and is_base_newest else ""
    known_logins = {*record.abandoned, *(member.login for member in record.hosts.values())}
    # Hosts that have never had the project claim no generation that could be outdated.
    strangers = sorted(set(unreachable_logins) - known_logins) if record.deployments else []
    return Lineage(
        generation=record.generation,
        base_backup=base_backup,
        unreachable_hosts=strangers,
        is_in_use=state is not None and has_own_backup(record, state),
    )


def choose_restore_action(
    record: Record,
    last: LastDeployment,
    backup_id: str,
    *,
    target_id: str,
    has_backup: bool,
    is_older_checkout: bool,
    at: str = "",
    from_environment: str = "",
) -> RestoreAction:
    """Decide whether a restore command continues the unfinished restore or starts a new one.

    `backup_id` is empty if the user named no backup. `target_id` is the host that is to store the
    data, and `has_backup` is the result of `has_own_backup`. A checkout that is older than the
    deployed commit may not work with the current data, so it always starts a new restore. So does
    another moment (`at`) or another source environment.
    """
    begun = (record.restore.target, record.restore.from_environment) if record.restore else ("", "")
    is_unspecific = not (backup_id or at or from_environment)
    could_be_repetition = (
        record.unfinished_restore
        and (is_unspecific or (at, from_environment) == begun)
        and record.generation >= last.generation
        and record.data_host == target_id
        and record.restored_backup.startswith(backup_id[:SHORT_ID_LENGTH])
        and not is_older_checkout
    )
    if not could_be_repetition:
        return RestoreAction.START
    return RestoreAction.REFUSE if has_backup else RestoreAction.RESUME
