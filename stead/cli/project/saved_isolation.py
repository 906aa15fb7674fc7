"""Restore a project on new hosts without isolation, if it had none and its file does not decide."""

from __future__ import annotations

from msgspec.structs import replace

from stead.cli.project.connecting import translate_for_ring
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.plan.ring_state import RingState


def keep_saved_isolation(
    checkout: ProjectDirectory, fleet: FleetWithBackups, state: RingState
) -> FleetFile | None:
    """Return the file to restore instead, or None if `fleet` agrees with the newest backup."""
    project = checkout.project
    if state.fleet.revision or project.isolate is not None or project.service not in fleet.saved:
        return None
    if fleet.read_saved_record(project.service).is_isolated:
        return None
    binds = tuple(bind.name for bind in fleet.services[project.service].spec.binds)
    unisolated = replace(checkout, project=replace(project, isolate=False))
    return translate_for_ring(unisolated, state, binds)
