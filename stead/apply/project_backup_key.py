"""Find a project's backup key, which its hosts and each machine that deploys it have."""

from __future__ import annotations

from contextlib import suppress

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.files.backup_and_data_settings import format_location
from stead.files.fleet_file import FleetFile
from stead.hosts import local_backup_keys
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from steadlib.errors import SteadError, UsageError
from supervisor.fleet.conversion_messages import GetRecordedLocation
from supervisor.fleet.core.owners import name_application
from supervisor.fleet.data.messages import GetProjectLocation
from supervisor.model.backups.keys import generate_key
from supervisor.model.backups.tasks import Location


def find_available_key(state: RingState) -> str:
    """Return the key that the ring uses if this machine has it, or else ""."""
    return backup_keys.find_key(state.backup_name, state.fleet.declaration.backups.key_name)


def keep_key(ring: Ring, state: RingState) -> str:
    """Save the key that the ring uses on this machine. Return it, or "" if nobody has it."""
    if key := find_available_key(state) or _fetch_key(ring, state):
        backup_keys.save_new_key(state.backup_name, key)
    return key


def _fetch_key(ring: Ring, state: RingState) -> str:
    location = fetch_location(ring, state)
    return "" if location is None else location.key


def fetch_location(ring: Ring, state: RingState) -> Location | None:
    """Return the key and the access of the declared backups, if a reachable host has them."""
    declaration = state.fleet.declaration
    hosts = place_services(declaration, state)
    for service in declaration.backups.services:
        for host in sorted(filter(state.is_reachable, hosts[service])):
            with suppress(SteadError):  # Another host may have it.
                return ring.send_to(host, GetProjectLocation(service=service))
    return None


def fetch_recorded_location(ring: Ring, state: RingState) -> Location | None:
    """Return how Stead 0.5.0 has backed a converted project up, if any host knows that."""
    hosts = filter(state.is_reachable, sorted(state.fleet.declaration.list_member_ids()))
    request = GetRecordedLocation(service=name_application(state.owner))
    locations = ring.send_to_each(filter(ring.has_socket_of, hosts), request)
    # Only the data host and the copy host know the place.
    return max(filter(None, locations), key=lambda location: bool(location.place), default=None)


def continue_recorded_key(fleet: FleetFile, recorded: Location) -> str:
    """Return a converted project's key, of which its users have already stored their copies."""
    is_moved = format_location(fleet.backups.place) != recorded.place.rstrip("/")
    is_available = recorded.key in backup_keys.list_available_keys(fleet.backup_name)
    if is_moved and not (backup_keys.can_keep_new_key(fleet) or is_available):
        raise _build_unkept_error(fleet)
    return recorded.key


def refuse_if_only_hosts_keep_key(fleet: FleetFile, state: RingState) -> None:
    """Refuse a new location whose backups could not be read after the loss of the hosts."""
    earlier = state.fleet.declaration.backups
    if not earlier.key_name or earlier.place == fleet.backups.place:
        return
    if not (backup_keys.can_keep_new_key(fleet) or find_available_key(state)):
        raise _build_unkept_error(fleet)


def _build_unkept_error(fleet: FleetFile) -> UsageError:
    return UsageError(
        f"the backup key of {fleet.owner}",
        "may exist only on the hosts, so the backups could not be read after their loss",
        next="run this command in a terminal on your own machine, which saves the key; or set "
        f"{local_backup_keys.KEY_VARIABLE} to that key",
    )


def list_first_keys(fleet: FleetFile) -> list[str]:
    """Return the keys to try for a project that has none, the preferred one first.

    A stored key may be that of another project with the same name, so a new key precedes it.
    """
    available = backup_keys.list_available_keys(fleet.backup_name)
    if local_backup_keys.read_supplied_keys() or not backup_keys.can_keep_new_key(fleet):
        return available
    return [generate_key(), *available]
