"""Decide how a running PostgreSQL server gets the version and the extensions in stead.toml."""

from __future__ import annotations

from typing import Final

from hart.runtime.postgresql_variant import Variant
from stead.files.project_file import Project
from stead.project.agent_protocol.database_operations import PostgresqlRelease
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError

# The pg_restore of older versions cannot load the dumps of their successors.
OLDEST_DOWNGRADE_TARGET: Final = 17


def choose_target(project: Project, current: Variant) -> Variant:
    """Return the variant to move to. Extensions stay, because the data may use them."""
    target = project.postgresql.complete(current)
    if target.version < min(current.version, OLDEST_DOWNGRADE_TARGET):
        raise ConflictError(
            PROJECT_FILE,
            f"asks for PostgreSQL {target.version}, which cannot load the data of version "
            f"{current.version}",
            next=(
                f"set postgresql-version = {current.version}; or return to a backup of version "
                f"{target.version}: {project.format_command('restore ID')}"
            ),
        )
    return target


def keeps_data_files(current: PostgresqlRelease, new: PostgresqlRelease) -> bool:
    return (current.version, current.collation) == (new.version, new.collation)
