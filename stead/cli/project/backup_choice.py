"""Translate the options of a project's restore into a backup or a moment for each service."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from stead.cli.project.backup_sets import choose_companion_id
from steadlib.errors import NotFoundError, SteadError, UsageError, joined
from supervisor.model.backups.tasks import BackupRow, Catalog


class Choice(Struct, frozen=True, kw_only=True):
    """A backup, or else a moment, which may be infinite. With neither, it is the newest backup."""

    backup_id: str = ""
    at: float | None = None


def find_backup(
    backup_id: str, catalogs: Mapping[str, Catalog], errors: Sequence[SteadError] = ()
) -> tuple[str, BackupRow]:
    """Return a backup and its service. `errors` say why the catalogs may be incomplete."""
    matches = [
        (name, row)
        for name, catalog in catalogs.items()
        for row in catalog.backups
        if row.id.startswith(backup_id) or backup_id.startswith(row.id)
    ]
    subject = f"backup {backup_id[:64]}"
    if len({row.id for _, row in matches}) > 1:  # All services have a backup of Stead 0.5.0.
        raise UsageError(subject, "matches several backups", next="pass the whole ID")
    if not matches:
        raise joined(
            [NotFoundError(subject, "does not exist", next="stead backup --list"), *errors]
        )
    return matches[0]


def choose_for_backup(
    service: str,
    named: tuple[str, BackupRow],
    catalogs: Mapping[str, Catalog],
    log_moment: float | None,
) -> Choice:
    """Return what a service gets with the named backup. Only PostgreSQL has a `log_moment`."""
    owner, row = named
    if log_moment is not None:
        return Choice(at=log_moment)
    if service == owner:
        return Choice(backup_id=row.id)
    backup_id = choose_companion_id(row, catalogs.get(service, Catalog()))
    return Choice(backup_id=backup_id) if backup_id else Choice(at=row.at)
