"""The events page, and the recent events on group and host pages."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from steadlib.errors import SteadError
from steadlib.limits import EVENTS_SHOWN
from supervisor.base import clock
from supervisor.base.duration import parse_period
from supervisor.features.events.messages import EventRow, ListEvents
from supervisor.features.web_base.context import PAGE_SIZE, PageContext
from supervisor.model.timeline.core.entry import EntryKind

RECENT_EVENTS: Final = 8  # The number of events shown on a group or host page.
# The number of ring events searched for those pages, which reload every second while the ring is
# changing.
EVENTS_SEARCHED: Final = 1500


async def show(context: PageContext) -> tuple[str, dict[str, object]]:
    filters = {name: context.query(name) for name in ("group", "host", "kind", "until")}
    _, until = parse_period(
        None, filters["until"] or None, datetime.fromtimestamp(clock.wall(), UTC)
    )
    groups = [filters["group"]] if filters["group"] else []
    hosts = [filters["host"]] if filters["host"] else []
    kinds = [filters["kind"]] if filters["kind"] else []
    # Add a second, so that the events within the named second are included.
    end = until.timestamp() + 1 if until is not None else None
    rows = await context.send(
        ListEvents(
            groups=groups, hosts=hosts, kinds=kinds, until=end, limit=min(PAGE_SIZE, EVENTS_SHOWN)
        )
    )
    return "events.html", {
        "events": rows[::-1],
        "chosen": filters,
        "kinds": [*map(str, EntryKind)],
        "has_more": len(rows) == PAGE_SIZE,
    }


async def fetch_recent_events(
    context: PageContext, *, groups: Sequence[str] = (), hosts: Sequence[str] = ()
) -> list[EventRow]:
    """Return recent events, newest first, or an empty list if they cannot be fetched."""
    with suppress(SteadError):
        request = ListEvents(
            groups=list(groups),
            hosts=list(hosts),
            limit=RECENT_EVENTS,
            search_limit=EVENTS_SEARCHED,
        )
        rows = await context.send(request)
        return rows[::-1]
    return []
