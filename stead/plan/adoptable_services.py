"""Find the services that already run without a fleet file. See apply/service_adoption.py.

A first apply would replace them with new builds, so it *takes them over* as they are beforehand. A
service's *members* are the hosts that run it, and its *plan* is its build recipe.
"""

from __future__ import annotations

from stead.files.fleet_file import FleetFile
from stead.plan.ring_state import RingState


def list_running(fleet: FleetFile, state: RingState) -> dict[str, list[str]]:
    """Return the members of the file's services that must be taken over, by service.

    There are none if a file was applied before, or if no running service is built from a plan.
    """
    members = {
        name: state.get_group(service.spec.service_group).members
        for name, service in fleet.services.items()
    }
    running = {name: member_ids for name, member_ids in members.items() if member_ids}
    return {} if state.fleet.revision or running.keys().isdisjoint(fleet.plans) else running
