"""Combine the backups of a project's services into the backups of the project.

Each service has its own repository. A backup of the project is a regular one of its application,
together with each server's *companion*: the backup that was made with it, or else the last before.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from supervisor.model.backups.tasks import BackupRow, Catalog

# One command or schedule begins the services' backups within this time, unless a dump takes long.
TOGETHER_S: Final = 600.0


def list_regular(catalog: Catalog) -> list[BackupRow]:
    return [row for row in catalog.backups if not row.is_interim]


def find_companion(row: BackupRow, catalog: Catalog) -> BackupRow | None:
    """Return the backup of another service that belongs to `row`, or None if it had none yet."""
    candidates = [other for other in catalog.backups if other.at <= row.at]
    if row.is_scheduled:  # A command saves the servers first, but the hosts begin all at once.
        later = (other for other in catalog.backups if 0 < other.at - row.at <= TOGETHER_S)
        candidates += [other for other in later if other.is_scheduled]
    else:
        candidates = [other for other in candidates if _is_same_run(row, other)] or candidates
    return min(candidates, key=lambda other: abs(other.at - row.at), default=None)


def _is_same_run(row: BackupRow, other: BackupRow) -> bool:
    is_manual = not (row.is_scheduled or other.is_scheduled or other.is_interim)
    return is_manual and row.at - other.at <= TOGETHER_S


def choose_companion_id(row: BackupRow, catalog: Catalog) -> str:
    """Return the backup with which a service returns to `row`, or "" to go by its moment."""
    companion = find_companion(row, catalog)
    if companion is None:
        return ""
    if companion.id == row.id:  # Stead 0.5.0 has made it of all services.
        return row.id
    is_in_log = any(since <= row.at <= until for since, until in catalog.log_ranges)
    # The log is more exact, but only a dump has the unlogged tables.
    return "" if is_in_log and not _is_same_run(row, companion) else companion.id


def list_sets(application: str, catalogs: Mapping[str, Catalog]) -> list[BackupRow]:
    """Return a row for each backup of the project, from oldest to newest."""
    servers = [catalog for name, catalog in catalogs.items() if name != application]
    rows = [
        _combine(row, list(filter(None, (find_companion(row, catalog) for catalog in servers))))
        for row in list_regular(catalogs.get(application, Catalog()))
    ]
    of_servers = (row for catalog in servers for row in list_regular(catalog))
    return rows or sorted(of_servers, key=lambda row: row.at)


def _combine(row: BackupRow, companions: Sequence[BackupRow]) -> BackupRow:
    parts = [row, *companions]
    results = {part.test_passed for part in parts}
    return replace(
        row,
        generation=max(part.generation for part in parts),
        complete=all(part.complete for part in parts),
        test_passed=False if False in results else None if None in results else True,
        needs_log=any(part.needs_log for part in parts),
    )
