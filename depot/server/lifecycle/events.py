"""The feed of individual package promotions and demotions, read from the audit trail.

Events are listed newest first. An event is visible to anyone who can currently see its package.
Once a package is deleted, its events are visible only to the accounts that caused them.
"""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from aiohttp import web
from msgspec import Struct

from depot import routes
from depot.server import responses
from depot.server.access import Scope, Verb
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.lifecycle.dependants import build_substring_pattern
from depot.server.request import RequestContext
from depot.server.responses import json_response
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import UnavailableError, UsageError

OPERATIONS: Final = {"package.promote": "Promote", "package.demote": "Demote"}


class EventQuery(Struct, frozen=True, kw_only=True):
    """The filters for the event feed.

    Times are in microseconds since the Unix epoch, and `until_us` is exclusive. If `account` is
    set, that account's events for deleted packages are included.
    """

    from_us: int
    until_us: int
    channel: str = ""
    terms: tuple[str, ...] = ()
    account: str | None = None


def parse_day_us(text: str, name: str, *, offset_days: int = 0) -> int:
    """Return the start of a UTC date such as `2026-1-31`, in microseconds since the epoch.

    Raise UsageError (400) if the date is invalid.
    """
    match = re.fullmatch(r"([0-9]{4})-([0-9]{1,2})-([0-9]{1,2})", text, re.ASCII)
    try:
        if match is not None:
            year, month, day = map(int, match.groups())
            midnight = datetime(year, month, day, tzinfo=UTC) + timedelta(days=offset_days)
            return int(midnight.timestamp()) * 1_000_000
    except ValueError, OverflowError:
        pass
    raise UsageError(f"query parameter `{name}`", "is not a date such as 2026-01-31")


def list_events(
    reader: SqliteReader, filters: EventQuery, *, start: int, count: int
) -> tuple[list[dict[str, object]], int]:
    """Return one page of events and the total number of matching events."""
    from_where, params = _build_from_where(reader, filters)
    count_row = reader.fetch_one(f"SELECT count(DISTINCT a.seq) AS total {from_where}", *params)
    # The join yields one row per target of a release, so DISTINCT is needed.
    rows = reader.fetch_all(
        f"SELECT DISTINCT a.seq, a.at_us, a.action, a.subject, a.detail {from_where} "
        "ORDER BY a.seq DESC LIMIT ? OFFSET ?",
        *params,
        count,
        start,
    )
    total_count = count_row["total"] if count_row else 0
    return [_serialize_event(row) for row in rows], total_count


def _build_from_where(reader: SqliteReader, filters: EventQuery) -> tuple[str, list[Any]]:
    """Build the FROM and WHERE clauses for the matching audit entries, with their parameters.

    An entry's `subject` is the release's ident, and its `detail` is a JSON object.
    """
    conditions = [
        "a.action IN ('package.promote', 'package.demote')",
        "a.at_us >= ?",
        "a.at_us < ?",
    ]
    params: list[Any] = [filters.from_us, filters.until_us]

    filter_sql, filter_params = reader.visibility_filter
    access_conditions = ["p.id IS NOT NULL" + filter_sql]  # The package exists and is visible.
    params.extend(filter_params)
    if filters.account is not None:
        # Include this account's events for deleted packages.
        access_conditions.append("p.id IS NULL AND a.account = ?")
        params.append(filters.account)
    conditions.append(f"({' OR '.join(access_conditions)})")

    if filters.channel:
        conditions.append("a.detail LIKE ? ESCAPE '!'")
        params.append(build_substring_pattern(f'"channel": {json.dumps(filters.channel)}'))
    for term in filters.terms:
        conditions.append("a.subject LIKE ? ESCAPE '!'")
        params.append(build_substring_pattern(term))
    where = " AND ".join(conditions)
    return f"FROM audit a LEFT JOIN packages p ON p.ident = a.subject WHERE {where}", params


def _serialize_event(row: Any) -> dict[str, object]:
    ident = Ident.parse(row["subject"])
    return {
        "operation": OPERATIONS[row["action"]],
        "created_at": routes.timestamp(row["at_us"]),
        "origin": ident.origin,
        "channel": json.loads(row["detail"])["channel"],
        "package_ident": responses.serialize_ident(ident),
    }


async def show_events(context: RequestContext) -> web.Response:
    """List the promotions and demotions within a date range, newest first."""
    query = context.request.query
    token = context.token
    start = (
        max(context.range_offset(), 0) // routes.PAGE * routes.PAGE
    )  # Round down to a whole page.
    words = query.get("query", "").lower().replace("/", " ").split()
    filters = EventQuery(
        from_us=parse_day_us(query.get("from_date", ""), "from_date"),
        until_us=parse_day_us(query.get("to_date", ""), "to_date", offset_days=1),
        channel=query.get("channel", "").strip(),
        terms=tuple(words[: limits.SEARCH_TERMS_MAX]),
        account=token.account if token is not None and token.allows(Scope(Verb.READ)) else None,
    )
    rows, total = await context.read(
        lambda reader: list_events(reader, filters, start=start, count=routes.PAGE)
    )
    body = routes.page(rows, start=start, total=total)
    return json_response(
        body, status=routes.page_status(body), headers={"Cache-Control": routes.NO_CACHE}
    )


async def reject_public_builder_events(_context: RequestContext) -> web.Response:
    """Respond with 501, because this depot does not forward the public Builder's events."""
    cause = "are not forwarded by this depot"
    raise UnavailableError("events of Habitat's public Builder", cause, status=501)
