"""Channel history, and reverting a channel to an earlier state.

The history is a sequence of numbered steps, which the API and its messages call "changes". One step
can add or remove many releases, for example when a whole channel is promoted. The state after a
step is computed by undoing all later steps, starting from the channel's current contents.

A revert is recorded as a step, so it can be reverted too. It does not restore deleted packages.
`unstable` has no history, because it always contains every package.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate, groupby
from typing import Any, NamedTuple

from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict

from depot import channels, routes
from depot.messages import ChannelHistoryEntry, RevertResult
from depot.server.access import Scope, Verb
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle.approval import ApproveFunction, make_approver
from depot.server.request import RequestContext
from depot.server.responses import json_response
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import ConflictError, NotFoundError, UsageError


class ChannelChange(NamedTuple):
    """The addition of a release to a channel, or its removal, for one target."""

    step_number: int
    at_us: int
    account: str
    added: bool
    ident: str
    target: str


def compute_earlier_membership(
    later_changes: Iterable[ChannelChange],
) -> dict[tuple[str, str], bool]:
    """Compute the channel membership from before the given changes.

    `later_changes` must be ordered oldest first. The result maps each affected `(ident, target)` to
    whether it was in the channel.
    """
    membership = dict[tuple[str, str], bool]()
    for change in later_changes:
        # A release's first change reveals its earlier state: if it was added, it was absent before.
        membership.setdefault((change.ident, change.target), not change.added)
    return membership


_COLUMNS = "number, at_us, account, added, ident, target"


def _build_from_where(reader: SqliteReader, origin: str, channel: str) -> tuple[str, list[Any]]:
    """Build the FROM and WHERE clauses for the channel changes that the reader may see."""
    filter_sql, filter_params = reader.visibility_filter
    from_where = "FROM channel_changes c WHERE c.origin = ? AND c.channel = ?"
    if filter_sql:
        # Only constants are interpolated.
        from_where += (
            " AND EXISTS (SELECT 1 FROM packages p "  # noqa: S608
            f"WHERE p.ident = c.ident AND p.target = c.target{filter_sql})"
        )
    return from_where, [origin, channel, *filter_params]


def list_steps(
    reader: SqliteReader, origin: str, channel: str, *, start: int, count: int
) -> tuple[list[list[ChannelChange]], int]:
    """Return one page of steps, newest first, and the total number of steps.

    A page may have fewer than `count` steps if they contain many releases.
    """
    from_where, params = _build_from_where(reader, origin, channel)
    total = reader.fetch_one(f"SELECT count(DISTINCT c.number) AS total {from_where}", *params)
    total_count = total["total"] if total else 0
    steps_query = (
        f"SELECT c.number, count(*) AS changes {from_where} "
        "GROUP BY c.number ORDER BY c.number DESC LIMIT ? OFFSET ?"
    )
    rows = reader.fetch_all(steps_query, *params, count, start)
    if not rows:
        return [], total_count
    # Include as many steps as fit within the row limit, but at least one.
    running_totals = accumulate(row["changes"] for row in rows)
    fitting_count = sum(changes <= limits.UNPAGINATED_ROWS_MAX for changes in running_totals)
    rows = rows[: max(fitting_count, 1)]
    newest_number, oldest_number = rows[0]["number"], rows[-1]["number"]
    query = (
        f"SELECT {_COLUMNS} {from_where} AND c.number BETWEEN ? AND ? ORDER BY c.number DESC, c.id"
    )
    changes = [
        ChannelChange(*row)
        for row in reader.fetch_all(query, *params, oldest_number, newest_number)
    ]
    steps = [list(step) for _, step in groupby(changes, key=lambda change: change.step_number)]
    return steps, total_count


class LastStep(Struct, frozen=True):
    """The step that a revert would undo, with its first few changes and their total count."""

    first_changes: list[ChannelChange]
    count: int


def get_last_step(
    reader: SqliteReader, origin: str, channel: str, *, limit: int = 10
) -> LastStep | None:
    from_where, params = _build_from_where(reader, origin, channel)
    newest = reader.fetch_one(
        f"SELECT c.number, count(*) AS changes {from_where} "
        "GROUP BY c.number ORDER BY c.number DESC LIMIT 1",
        *params,
    )
    if newest is None:
        return None
    query = f"SELECT {_COLUMNS} {from_where} AND c.number = ? ORDER BY c.id LIMIT ?"
    return LastStep(
        [ChannelChange(*row) for row in reader.fetch_all(query, *params, newest["number"], limit)],
        newest["changes"],
    )


def revert(
    writer: SqliteWriter,
    origin: str,
    channel_name: str,
    to: int | None,
    approve: ApproveFunction = lambda *_: {},
) -> RevertResult:
    """Revert a channel to its state after step `to`, or by default undo the last step.

    The result lists the releases that were added, removed or found to be deleted, and those that
    need more approvals before they can reenter a channel with rules. `approve` records an approval
    and returns the unmet requirements. Its default ignores the channel's rules.
    """
    channel = writer.require_channel(origin, channel_name)
    after_number, later_changes = _find_changes_to_undo(writer.reader, origin, channel_name, to)
    result = RevertResult()
    for (ident, target), was_present in compute_earlier_membership(later_changes).items():
        package = writer.reader.get_package(Ident.parse(ident), target)
        if package is None:
            if was_present:
                result.deleted.append(ident)
        elif was_present and approve(writer, channel, [package]):  # Some requirements are unmet.
            result.waiting.append(ident)
        elif was_present and writer.promote(channel, package):
            result.added.append(ident)
        elif not was_present and writer.demote(channel, package):
            result.removed.append(ident)
    added, removed = set(result.added), set(result.removed)
    result.left_out = [
        f"{ident} for {sibling.artifact.target}"
        for ident in added ^ removed
        for sibling in writer.reader.list_release_packages(Ident.parse(ident))
        if (channel_name in sibling.channels) != (ident in added)
    ]
    writer.record_audit("channel.revert", f"{origin}/{channel_name}", to=after_number)
    # A release can appear once per target, so remove the duplicates.
    return RevertResult(**{field: sorted(set(idents)) for field, idents in asdict(result).items()})


def _find_changes_to_undo(
    reader: SqliteReader, origin: str, name: str, to_step: int | None
) -> tuple[int, list[ChannelChange]]:
    """Return the number of the step to revert to, and all later changes, oldest first."""
    last = reader.fetch_one(
        "SELECT max(number) AS number FROM channel_changes WHERE origin = ? AND channel = ?",
        origin,
        name,
    )
    if last is None or last["number"] is None:
        raise NotFoundError(f"channel {name} of {origin}", "has no changes to revert")
    after_number = last["number"] - 1 if to_step is None else to_step
    # Only constants are interpolated.
    query = (
        f"SELECT {_COLUMNS} FROM channel_changes "  # noqa: S608
        "WHERE origin = ? AND channel = ? AND number > ? ORDER BY id"
    )
    later_changes = [
        ChannelChange(*row) for row in reader.fetch_all(query, origin, name, after_number)
    ]
    if not later_changes:
        raise ConflictError(
            f"channel {name} of {origin}",
            f"has no changes after change {after_number}",
            next=f"stead channel history {origin} {name}",
        )
    return after_number, later_changes


# HTTP handlers.


def _describe_step(changes: list[ChannelChange]) -> ChannelHistoryEntry:
    first = changes[0]
    return ChannelHistoryEntry(
        number=first.step_number,
        created_at=routes.timestamp(first.at_us),
        account=first.account,
        added=sorted({change.ident for change in changes if change.added}),
        removed=sorted({change.ident for change in changes if not change.added}),
    )


async def show_history(context: RequestContext) -> web.Response:
    """List the changes to a channel, newest first."""
    origin, name = context.path_parameter("origin"), context.path_parameter("channel")
    start = max(context.range_offset(), 0)

    def read_page(reader: SqliteReader) -> web.Response:
        if reader.get_channel(origin, name) is None:
            raise NotFoundError(f"channel {name} of {origin}", "does not exist")
        rows, total = list_steps(reader, origin, name, start=start, count=routes.PAGE)
        body = routes.page([_describe_step(row) for row in rows], start=start, total=total)
        return json_response(
            body, status=routes.page_status(body), headers={"Cache-Control": routes.NO_CACHE}
        )

    return await context.read(read_page)


async def revert_channel(context: RequestContext) -> web.Response:
    """Revert a channel to its state after the change `to`, or undo its last change."""
    origin, name = context.path_parameter("origin"), context.path_parameter("channel")
    to = context.request.query.get("to")
    token = await context.authorize(Scope(Verb.PROMOTE, origin, name))
    channels.check_demote(name)
    if to is not None and not (to.isascii() and to.isdecimal() and len(to) < 16):
        raise UsageError(
            "query parameter `to`",
            "is not a valid change number",
            next=f"stead channel history {origin} {name}",
        )
    approve = make_approver(context)
    result = await context.write(
        lambda writer: revert(writer, origin, name, None if to is None else int(to), approve), token
    )
    return json_response(result)
