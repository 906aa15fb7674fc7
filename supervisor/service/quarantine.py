"""Find the quarantined releases of a service, whether a rollout or its own host rejected them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from hart.ident import Ident
from hart.version import ident_key
from supervisor.model.lifecycle.release_choice import find_available_update

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class Quarantine(Struct, frozen=True):
    release: Ident
    description: str
    has_failed: bool = True  # False if an operator has chosen to leave the release.


def list_quarantines(service: Service) -> list[Quarantine]:
    """Return the releases that the service must not update to, starting with the latest failure."""
    group_entries = service.host.rollout_driver.list_quarantined(service.spec.service_group)
    quarantines = {
        release: Quarantine(release, f"{release} is quarantined: {reason}", has_failed)
        for release, reason, has_failed in reversed(group_entries)
    }
    choice = service.records.current.choice
    if choice is not None and (failed := choice.quarantined) is not None:
        description = service.records.update_message or f"{failed} failed on this host"
        quarantines = {failed: Quarantine(failed, description), **quarantines}
    return list(quarantines.values())


def find_current_quarantine(service: Service) -> Quarantine | None:
    """Return the quarantine that needs attention, because no newer release has succeeded."""
    choice, head = service.records.current.choice, service.records.channel_head
    if choice is None:
        return None
    for quarantine in list_quarantines(service):
        release = quarantine.release
        is_offered = release == find_available_update(service.spec, choice, head)
        if quarantine.has_failed and (
            is_offered
            or release == choice.quarantined
            or ident_key(release) > ident_key(choice.release)
        ):
            return quarantine
    return None
