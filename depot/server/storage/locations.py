"""Selection of the storage locations for a depot's catalog (database) and blobs (package files).

Both are in the data directory unless a database or an object store is configured. The options of
`stead depot serve` take precedence, followed by STEAD_DEPOT_CATALOG and STEAD_DEPOT_BLOBS, and
finally the locations last used with the data directory. Other commands therefore need only the
directory.

A password is accepted only from the environment, because every local user can read a command line.
It is never written to the data directory, so without STEAD_DEPOT_CATALOG it must come from
PGPASSWORD or PGPASSFILE.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final

from steadlib.errors import ConflictError, NotFoundError, StorageError, UsageError
from steadlib.files import translate_os_errors, write_atomic

CATALOG_FILE: Final = "depot.sqlite"
LOCATIONS_FILE: Final = "storage.json"
CATALOG_VARIABLE: Final = "STEAD_DEPOT_CATALOG"
BLOBS_VARIABLE: Final = "STEAD_DEPOT_BLOBS"


@dataclass(frozen=True, slots=True)
class StorageLocations:
    """The URLs of the catalog and the blob store. An empty URL means the data directory."""

    catalog: str = ""
    blobs: str = ""


def choose_locations(
    directory: Path,
    environ: Mapping[str, str],
    catalog: str | None = None,
    blobs: str | None = None,
) -> StorageLocations:
    """Determine the storage locations. `catalog` and `blobs` are the command-line options."""
    if catalog and strip_passwords(catalog) != catalog:
        cause = "contains a password, which every user of this host can see in the process list"
        raise UsageError(
            "--catalog", cause, next=f"set {CATALOG_VARIABLE} to the URL instead, or use PGPASSFILE"
        )
    last_used = load_locations(directory)
    catalog_url = catalog or environ.get(CATALOG_VARIABLE) or last_used.catalog
    blobs_url = blobs or environ.get(BLOBS_VARIABLE) or last_used.blobs
    if catalog_url and not catalog_url.startswith(("postgresql://", "postgres://")):
        raise UsageError(
            "the catalog's URL", "is not a PostgreSQL URL", next="postgresql://USER@HOST/DATABASE"
        )
    if blobs_url and not blobs_url.startswith("s3://"):
        raise UsageError("the object store's URL", "is not valid", next="s3://BUCKET/PREFIX")
    return StorageLocations(catalog_url, blobs_url)


def strip_passwords(url: str) -> str:
    """Remove all passwords from a URL."""
    # `postgresql://user:secret@host` becomes `postgresql://user@host`.
    stripped = re.sub(r"^(\w+://[^:@/?]*):([^?]*|[^@/]*)@", r"\1@", url)
    # Remove the query parameters `password` and `sslpassword`.
    return re.sub(r"(?<=[?&])(ssl)?password=[^&]*&?", "", stripped).rstrip("?&")


def with_password(locations: StorageLocations, environ: Mapping[str, str]) -> StorageLocations:
    """Add the password from STEAD_DEPOT_CATALOG if that variable names the same database."""
    url = environ.get(CATALOG_VARIABLE, "")
    if url and strip_passwords(url) == locations.catalog:
        return replace(locations, catalog=url)
    return locations


def load_locations(directory: Path) -> StorageLocations:
    """Return the storage locations that were last used with the data directory."""
    path = directory / LOCATIONS_FILE
    try:
        with translate_os_errors(path):
            fields = json.loads(path.read_bytes())
        return StorageLocations(str(fields.get("catalog", "")), str(fields.get("blobs", "")))
    except NotFoundError:
        return StorageLocations()
    except (ValueError, AttributeError) as error:
        raise StorageError(
            str(path), "is not JSON", next=f"delete the file and set {CATALOG_VARIABLE}"
        ) from error


def save_locations(directory: Path, locations: StorageLocations) -> None:
    """Save the storage locations in the data directory for other commands to use."""
    safe_locations = replace(locations, catalog=strip_passwords(locations.catalog))
    if safe_locations != load_locations(directory):
        text = json.dumps(asdict(safe_locations), indent=2) + "\n"
        write_atomic(directory / LOCATIONS_FILE, text.encode(), mode=0o600, inherits_owner=True)


def check_no_hidden_data(directory: Path, locations: StorageLocations) -> None:
    """Raise ConflictError if external storage would hide data in the data directory."""
    if locations.catalog and (directory / CATALOG_FILE).exists():
        cause = "already has a local catalog, which would be ignored if PostgreSQL were used"
        raise ConflictError(
            f"depot in {directory}",
            cause,
            next=_suggest_migration(directory, "--catalog", CATALOG_VARIABLE),
            reason="local_catalog",
        )
    if locations.blobs and any(directory.glob("blobs/*/*")):
        cause = (
            "already has locally stored packages, which would be ignored if the object store were "
            "used"
        )
        raise ConflictError(
            f"depot in {directory}",
            cause,
            next=_suggest_migration(directory, "--blobs", BLOBS_VARIABLE),
        )


def _suggest_migration(directory: Path, option: str, variable: str) -> str:
    """Suggest how to resolve a location conflict, including one caused by a restore."""
    migrate_command = f"stead depot migrate {directory} NEW_DIR {option} URL"
    restore_command = f"stead depot restore BACKUP --data NEW_DIR {option} URL"
    return (
        f"to migrate the data: {migrate_command}; after a restore: {restore_command}; "
        f"to keep using the local data: unset {variable}"
    )
