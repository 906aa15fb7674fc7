"""The page that compares an origin's channels side by side.

Pagination happens in the database, so the cost of a page does not grow with the packages that are
not on it. The rows are built in catalog_pages.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlencode

from aiohttp import web
from msgspec import Struct

from depot import routes
from depot.server.access import Role
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.trust_records import get_stored_state
from depot.server.lifecycle.approval import get_rules
from depot.server.lifecycle.history import get_last_step
from depot.server.request import RequestContext
from depot.server.web import catalog_pages, release_status
from depot.server.web.account_pages import has_role
from depot.server.web.catalog_pages import PAGE_SIZE, Comparison
from depot.server.web.pages import PageHandler, get_offset, get_user_role, render_page
from steadlib.errors import NotFoundError

MAX_COMPARED_CHANNELS: Final = 6  # The maximum number of channels compared at once.
MAX_OFFERED_CHANNELS: Final = 100  # The maximum number of channels offered for selection.
# The number of those channels that are visible without expanding the list.
VISIBLE_CHANNELS: Final = 12


class ComparisonQuery(Struct, frozen=True, kw_only=True):
    """The parameters of a channel comparison.

    `name_filter` filters package names by substring. If `only_differing` is true, only packages
    whose newest release differs between the channels are included.
    """

    origin: str
    channels: Sequence[str]
    target: str
    name_filter: str = ""
    only_differing: bool = False


def compare_page(
    reader: SqliteReader, selection: ComparisonQuery, start: int
) -> tuple[list[Comparison], int]:
    """Return one page of comparison rows and the total number of rows."""
    latest_keys, params = reader.build_latest_keys_query(
        selection.origin, selection.channels, selection.target
    )
    if selection.name_filter:
        latest_keys += " AND instr(lower(cp.name), ?) > 0"
        params.append(selection.name_filter.lower())
    # Only constants are interpolated into these queries. The subquery `t` has one row per channel
    # and package, in which `top` is the sort key of the newest release.
    names_query = f"""
        SELECT t.name
        FROM ({latest_keys} GROUP BY cp.channel_id, cp.name, cp.target) t
        GROUP BY t.name
    """  # noqa: S608
    if selection.only_differing:
        # Keep the packages that are missing from a channel or whose newest sort keys differ.
        names_query += " HAVING count(*) < ? OR count(DISTINCT t.top) > 1"
        params.append(len(selection.channels))
    total = reader.fetch_one(f"SELECT count(*) AS total FROM ({names_query}) n", *params)  # noqa: S608
    total_count = total["total"] if total else 0
    rows = reader.fetch_all(
        f"{names_query} ORDER BY t.name LIMIT ? OFFSET ?", *params, PAGE_SIZE, start
    )
    page_names = [row["name"] for row in rows]
    if not page_names:
        return [], total_count
    newest_by_channel = {
        channel: reader.list_latest_idents(selection.origin, channel, selection.target, page_names)
        for channel in selection.channels
    }
    return catalog_pages.compare(newest_by_channel), total_count


def choose_default_channels(all_channels: Sequence[str]) -> Sequence[str]:
    """Choose the first few channels and the last, to show both ends of the promotion path."""
    if len(all_channels) <= MAX_COMPARED_CHANNELS:
        return all_channels
    return [*all_channels[: MAX_COMPARED_CHANNELS - 1], all_channels[-1]]


async def show_channels(context: RequestContext) -> web.Response:
    """Show an origin's channels side by side."""
    query = context.request.query
    start = get_offset(context)
    origin_name = context.path_parameter("origin")
    all_channels = catalog_pages.sort_channels(
        await context.read(lambda reader: reader.list_channel_names(origin_name))
    )
    if not all_channels:
        raise NotFoundError(f"origin {origin_name}", "does not exist")
    requested = query.getall("channel", ())
    selected = [channel_name for channel_name in all_channels if channel_name in requested]
    selection = ComparisonQuery(
        origin=origin_name,
        channels=selected[:MAX_COMPARED_CHANNELS] or choose_default_channels(all_channels),
        target=str(context.explicit_target() or routes.DEFAULT_TARGET),
        name_filter=query.get("q", "").strip(),
        only_differing=context.query_flag("differing"),
    )
    role = await get_user_role(context, origin_name)
    visible_channels, collapsed_channels = _split_channel_choices(all_channels, selection)
    comparison_values = await context.read(
        lambda reader: _read_comparison_values(reader, selection, start, role)
    )
    return render_page(
        context,
        "channels.html",
        origin=origin_name,
        at_once=visible_channels,
        others=collapsed_channels,
        wanted=selection,
        **comparison_values,
        start=start,
        count=PAGE_SIZE,
        more=_build_pagination_url(selection),
        is_member=role is not None,
        may_promote=has_role(role, Role.MAINTAINER),
    )


def _read_comparison_values(
    reader: SqliteReader, selection: ComparisonQuery, start: int, role: Role | None
) -> dict[str, Any]:
    """Return the template values that come from the catalog.

    Keys:
        rows, total: One page of comparison rows, and the number of rows on all pages.
        pending: The releases that await approvals, which only members of the origin may see.
        last: The most recent change to each channel.
        rules: The promotion rules of each channel.
        signed: The channels that the origin signs.
    """
    origin, channels = selection.origin, selection.channels
    rows, total = compare_page(reader, selection, start)
    current_releases = {
        channel: [release for row in rows if (release := row.releases[index])]
        for index, channel in enumerate(channels)
    }
    page_names = {row.name for row in rows}
    all_approvers = release_status.get_approvers_by_release(reader, origin, selection.target)
    page_approvers = {
        (channel, ident): approvers
        for (channel, ident), approvers in all_approvers.items()
        if ident.split("/")[1] in page_names  # The second part of an ident is the package name.
    }
    return {
        "rows": rows,
        "total": total,
        "pending": release_status.select_pending(page_approvers, current_releases) if role else {},
        "last": {
            channel: last_change
            for channel in channels
            if (last_change := get_last_step(reader, origin, channel))
        },
        "rules": {channel: get_rules(reader, origin, channel) for channel in channels},
        "signed": {channel for channel in channels if get_stored_state(reader, origin, channel)},
    }


def _split_channel_choices(
    all_channels: Sequence[str], selection: ComparisonQuery
) -> tuple[list[str], list[str]]:
    """Return the channels whose checkboxes are visible, and those in the collapsed list."""
    offered = [
        channel
        for index, channel in enumerate(all_channels)
        if index < MAX_OFFERED_CHANNELS or channel in selection.channels
    ]
    visible = [
        channel
        for index, channel in enumerate(offered)
        if index < VISIBLE_CHANNELS or channel in selection.channels
    ]
    return visible, [channel for channel in offered if channel not in visible]


def _build_pagination_url(selection: ComparisonQuery) -> str:
    """Return the URL of another page of the comparison. The template appends the offset."""
    params = [("channel", channel) for channel in selection.channels]
    params += [("target", selection.target), ("q", selection.name_filter)]
    if selection.only_differing:
        params.append(("differing", "true"))
    return f"?{urlencode(params)}&range="


PAGES: Final[dict[str, PageHandler]] = {"/origins/{origin}/channels": show_channels}
