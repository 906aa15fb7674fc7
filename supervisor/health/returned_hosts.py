"""Report a project's lost host that runs again after its expulsion, with outdated data."""

from __future__ import annotations

from typing import Final

from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.fleet.core.owners import format_command
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom

TOPIC: Final = "returned host"
SILENCE_S: Final = 300.0  # Such a host asks some of the members for the key twice a minute.


def list_symptoms(view: FleetView) -> list[Symptom]:
    """Return a symptom while a host that no command has stopped keeps asking for the ring key."""
    entries, asked_at = view.declaration.unstopped_hosts, view.host.ring.refused_key_requests
    times = (asked_at.get(bytes.fromhex(key)) for key in view.declaration.former_hosts)
    if not entries or all(at is None or clock.now() - at > SILENCE_S for at in times):
        return []
    names = summarize_names(entries)
    subject = names if len(entries) == 1 else f"one of {names}"
    reason = f"{subject} was removed from the project, but is back online with outdated data"
    command = format_command(view.owner, "up")
    symptom = Symptom(
        kind=IncidentKind.DEGRADED,
        group=RING_GROUP,
        topic=f"{TOPIC} of {view.owner}",
        alert_topic=TOPIC,
        failure=ServiceFailure(reason=reason, since=round(clock.wall())),
        next_step=f"remove it from DNS, and stop it: {command}",
        command=command,
    )
    return [symptom]
