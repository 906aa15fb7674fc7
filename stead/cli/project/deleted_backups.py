"""Let `stead up` start new repositories if those in the default location have been deleted.

A host never does that by itself, so that the user learns of the loss. Any other directory may only
be unmounted, and is left alone.
"""

from __future__ import annotations

from stead.apply.project_backup_key import keep_key
from stead.apply.ring import Ring
from stead.cli.fleet.backup_stores import read_source
from stead.files.backup_and_data_settings import format_location
from stead.files.fleet_file import FleetFile
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from supervisor.fleet.data.messages import BackUpService, InspectBackups
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.tasks import BackupSource, Location


def renew_deleted_repositories(ring: Ring, fleet: FleetFile, state: RingState) -> None:
    place = fleet.backups.place
    if format_location(place) != DEFAULT_LOCATION:
        return
    for status in state.fleet.data:
        if status.place != place or not (status.problem and status.saved and status.backup_host):
            continue
        name = status.service
        for host in status.separate_hosts or [status.backup_host]:
            if read_source(ring, host, BackupSource(service=name, place=place)).repository_id:
                continue
            say(f"the backups of {name} in {place} are gone, so a new repository begins")
            location = Location(place=place, key=keep_key(ring, state), access="{}")
            ring.send_to(host, InspectBackups(service=name, location=location, may_create=True))
            ring.send_to(host, BackUpService(service=name))
