"""Decide whether the backups under a name have a service's data, without asking the fleet's hosts.

Backups are stored under the service's name, which may since have passed to other data. The last
backup records the names that its data has had, and the services of the fleet. That record is proof
only if neither the fleet file nor its committed versions since the backup contradict it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hart.toml import loads
from stead import clones
from stead.cli.fleet.backup_stores import Store
from stead.files.environment_tables import select_environment
from stead.files.fleet_file import FleetFile
from steadlib.errors import SteadError
from steadlib.fields import Fields
from steadlib.limits import HOST_FILE_MAX


def is_record_current(fleet: FleetFile, store: Store) -> bool:
    """Return whether the last backup in a store describes the file's service of that name.

    If a service has come or gone since, it may have been renamed. The file no longer shows that
    once its `data-from` is deleted.
    """
    service = store.source.service
    if not store.names or fleet.services.keys() != set(store.fleet_services or [service]):
        return False
    # No backup records an empty start, so `data-from = ""` is never among these.
    known_sources = {None, *(name.name for name in store.names[1:])}
    data = fleet.services[service].data
    if data.is_separate or data.source not in known_sources:
        return False
    versions = clones.read_versions(fleet.directory, fleet.path.name, _find_last_time(store))
    if len(versions) >= clones.VERSIONS_MAX:
        return False
    return all(_has_service(fleet, text, service, known_sources) for text in versions)


def has_later_backup(stores: Sequence[Store], proof: Store) -> bool:
    """Return whether a former name has been used again since the last backup in `proof`."""
    others = (store for store in stores if store.source.service != proof.source.service)
    return any(_find_last_time(store) > _find_last_time(proof) for store in others)


def _find_last_time(store: Store) -> float:
    return max((row.at for row in store.catalog.backups), default=0.0)


def _has_service(
    fleet: FleetFile, text: str, service: str, known_sources: Collection[str | None]
) -> bool:
    """Return whether a version of the file has a service, with one of these `data-from` values."""
    try:
        top = Fields(loads(text, thing=fleet.source, limit=HOST_FILE_MAX), fleet.source)
        document = Fields(select_environment(top, fleet.environment), fleet.source)
        services = document.subtable("service")
        source = services.subtable(service).text("data-from", None)
    except SteadError:  # That version is invalid, or lacks the environment.
        return False
    return service in services.table and source in known_sources
