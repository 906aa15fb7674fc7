"""Continue the backups of a project that has passed to the fleet file. This is pure.

A fleet has another directory and another key than the project, even at the same `backup-to`.

1. The fleet's first revision still makes the project's backups (see owner_change.py).
2. The hosts save each service at the fleet's own place, and test that backup.
3. Only then does the next revision switch to that place.

The project's backups are then *former* ones. Nothing writes to them, so they no longer expire.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from stead.files.backup_and_data_settings import format_location, name_backups
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.missing_lines import MissingLine
from stead.plan.lines import PlanLine
from stead.plan.plan_steps import TryBackupLocation
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.backups.source_paths import is_on_hosts


class FormerBackups(Struct, frozen=True, kw_only=True):
    """A project's backups. `key_name` is the fingerprint of their key."""

    backup_name: str
    place: str
    key_name: str
    services: tuple[str, ...]


def _makes_project_backups(declaration: Declaration) -> bool:
    place = declaration.project_backups.place
    return bool(place) and place == declaration.backups.place


def find_former_backups(declaration: Declaration) -> FormerBackups | None:
    """Return the former backups, unless the hosts have lost their access to that location."""
    former, place = declaration.project_backups, declaration.backups.place
    if not former.place or _makes_project_backups(declaration):
        return None
    if not is_on_hosts(former.place) and format_location(former.place) != format_location(place):
        return None
    return FormerBackups(
        backup_name=name_backups("", declaration.former_projects[0]),
        place=former.place,
        key_name=former.key_name,
        services=former.services,
    )


def find_missing_lines(fleet: FleetFile, state: RingState) -> Iterator[MissingLine]:
    """Yield the line without which the project's data would have no location for its backups."""
    declaration, has_data = state.fleet.declaration, any(item.has_data for item in state.fleet.data)
    has_decided = bool(fleet.backups.place) or fleet.backups.is_declined
    if _makes_project_backups(declaration) and has_data and not has_decided:
        location = format_location(declaration.backups.place)
        yield MissingLine(
            table=fleet.name_table("fleet"),
            line=f'backup-to = "{location}"',
            reason=f"the project's backups would no longer reach {location}",
            alternative='backup-at = "never" to end them',
        )


def plan_trial(fleet: FleetWithBackups, state: RingState) -> Iterator[TryBackupLocation]:
    """Yield the step that must succeed before a revision ends the project's backups."""
    declaration = state.fleet.declaration
    if not _makes_project_backups(declaration):
        return
    names = sorted(fleet.locations.keys() & set(declaration.backups.services))
    if not names:
        return
    line = PlanLine(
        "test",
        f"backups at {fleet.backups.place}",
        "the project's backups continue until these have passed a restore test",
    )
    yield TryBackupLocation(
        lines=(line,),
        locations={name: fleet.locations[name] for name in names},
        services_with_files=tuple(
            item.service for item in state.fleet.data if item.has_data and item.service in names
        ),
    )
