"""Give a generated plan the volumes that its image turns out to need."""

from __future__ import annotations

from contextlib import suppress

from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile
from stead.hosts.generated_volumes import add_volumes
from stead.hosts.plan_files import read_plan_outline
from steadlib.errors import SteadError
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import FindUnsavedData


def add_missing_volumes(ring: Ring, fleet: FleetFile) -> bool:
    """Edit the plans of images that have data outside their volumes, and return whether any has."""
    has_changed = False
    with suppress(SteadError):  # The caller reports the failure that has led here.
        for name in (name for name in fleet.plans if _is_image(fleet, name)):
            group = fleet.services[name].spec.service_group
            state = ring.fetch_state()
            members = state.get_group(group).members
            if fleet.owner != FLEET_FILE and state.get_group(group).standing is Standing.UNDONE:
                continue  # The update was refused, and the user decides about the earlier data.
            if len(members) != 1:  # Several hosts cannot share a volume.
                continue
            if unsaved := ring.send_to(members[0], FindUnsavedData(service=name)):
                has_changed |= add_volumes(fleet.plans[name].directory, name, unsaved)
    return has_changed


def _is_image(fleet: FleetFile, name: str) -> bool:
    image = read_plan_outline(fleet.plans[name].directory).image
    return bool(image.dockerfile or image.reference or image.archive)
