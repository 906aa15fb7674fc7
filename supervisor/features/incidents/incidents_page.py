"""The page with the current incidents and silences."""

from __future__ import annotations

from typing import Final

from supervisor.features.incidents.messages import ListIncidents
from supervisor.features.web_base.context import PAGE_SIZE, PageContext
from supervisor.model.symptom import IncidentKind

SILENCE_DURATIONS: Final = {
    "1 hour": 3600,
    "8 hours": 8 * 3600,
    "1 day": 86_400,
    "1 week": 7 * 86_400,
}


async def show_incidents(context: PageContext) -> tuple[str, dict[str, object]]:
    """List incidents, with groups that are down first and silenced incidents last."""
    reply = await context.send(ListIncidents())
    rows = sorted(
        reply.incidents, key=lambda row: (bool(row.silence), row.event != IncidentKind.GROUP_DOWN)
    )
    return "incidents.html", {
        "incidents": rows[:PAGE_SIZE],
        "silences": reply.silences,
        "lengths": SILENCE_DURATIONS,
    }
