"""The progress of a package's newest releases through testing, approval and promotion.

Removing a release from a channel invalidates its earlier approvals. Promotions made before the
depot recorded channel history have no time or account. See lifecycle/running.py for the hosts on
which releases run.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from aiohttp import web
from msgspec import Struct

from depot import routes
from depot.channels import UNSTABLE
from depot.messages import Pipeline, PipelineChannel, PipelineRelease
from depot.server import evidence
from depot.server.database.catalog import Package
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.trust_records import load_origin_keys
from depot.server.lifecycle.approval import get_approvers, read_signed_results
from depot.server.request import RequestContext
from depot.server.responses import json_response
from hart.evidence.envelope import Trust
from hart.ident import Ident
from hart.target import Target
from steadlib import limits
from steadlib.errors import NotFoundError, UsageError

APPROVED: Final = "approved"
ADDED: Final = "added"
REMOVED: Final = "removed"


class ChannelEvent(Struct, frozen=True, kw_only=True):
    """An approval, promotion or demotion of a release.

    `number` is its sequence number in the audit trail.
    """

    number: int
    at_us: int
    account: str
    channel: str
    kind: str  # APPROVED, ADDED or REMOVED.


class ChannelStatus(Struct, frozen=True, kw_only=True):
    """The status of a release in one channel.

    `promoted` is false while the release awaits approval. `at_us` is 0 if the time is unknown.
    """

    channel: str
    promoted: bool
    at_us: int = 0
    account: str = ""
    approved_by: tuple[str, ...] = ()


def compute_channel_statuses(
    events: Iterable[ChannelEvent], current_channels: Collection[str]
) -> list[ChannelStatus]:
    """Return a release's status in each channel that it is in or awaits approval for.

    `current_channels` names the channels that contain the release. `events` may be in any order.
    """
    promotions: dict[str, ChannelEvent] = {}
    approvals: dict[str, list[ChannelEvent]] = {}
    for event in sorted(events, key=lambda step: step.number):
        if event.kind == REMOVED:
            promotions.pop(event.channel, None)
            approvals.pop(event.channel, None)
        elif event.kind == ADDED:
            promotions[event.channel] = event
        else:
            approvals.setdefault(event.channel, []).append(event)
    return [
        _build_channel_status(
            channel,
            promotions.get(channel),
            approvals.get(channel, []),
            promoted=channel in current_channels,
        )
        for channel in sorted({*current_channels, *approvals})
    ]


def _build_channel_status(
    channel: str,
    promotion: ChannelEvent | None,
    approvals: Sequence[ChannelEvent],
    *,
    promoted: bool,
) -> ChannelStatus:
    last_event = promotion if promoted else approvals[-1]
    accounts = [event.account for event in approvals]
    if approvals and last_event is not None:
        accounts.append(last_event.account)  # The promotion itself was the final approval.
    approvers = dict.fromkeys(accounts)  # Remove duplicates but keep the order.
    return ChannelStatus(
        channel=channel,
        promoted=promoted,
        at_us=last_event.at_us if last_event is not None else 0,
        account=last_event.account if last_event is not None else "",
        approved_by=tuple(approvers),
    )


def summarize_results(results: Collection[str]) -> str:
    """Summarize test results as "none", "passed" or "failed"."""
    if not results:
        return "none"
    return "passed" if set(results) == {"PASSED"} else "failed"


# Catalog queries.


def find_newest_releases(
    reader: SqliteReader, package_ident: Ident, count: int
) -> dict[str, list[Package]]:
    """Map the idents of the newest releases to their packages, one per target."""
    filter_sql, filter_params = reader.visibility_filter
    query = (
        # Only constants are interpolated.
        "SELECT p.ident, p.target FROM packages p "  # noqa: S608
        f"WHERE p.origin = ? AND p.name = ?{filter_sql} "
        "ORDER BY p.sort_key DESC, p.target LIMIT ?"
    )
    releases: dict[str, list[Package]] = {}
    row_limit = count * len(Target)  # A release has at most one row per target.
    for row in reader.fetch_all(
        query, package_ident.origin, package_ident.name, *filter_params, row_limit
    ):
        if row["ident"] not in releases and len(releases) == count:
            break
        if (package := reader.get_package(Ident.parse(row["ident"]), row["target"])) is not None:
            releases.setdefault(row["ident"], []).append(package)
    return releases


def read_events(
    reader: SqliteReader, origin: str, idents: Collection[str]
) -> dict[str, list[ChannelEvent]]:
    """Return the approvals, promotions and demotions of each release, keyed by ident."""
    events_by_ident: dict[str, list[ChannelEvent]] = {ident: [] for ident in idents}
    placeholders = ", ".join("?" * len(idents))
    # Only placeholders are interpolated, here and in the second query.
    changes_query = f"SELECT * FROM channel_changes WHERE origin = ? AND ident IN ({placeholders})"  # noqa: S608
    for row in reader.fetch_all(changes_query, origin, *idents):
        kind = ADDED if row["added"] else REMOVED
        event = ChannelEvent(
            number=row["number"],
            at_us=row["at_us"],
            account=row["account"],
            channel=row["channel"],
            kind=kind,
        )
        events_by_ident[row["ident"]].append(event)
    approvals_query = (
        f"SELECT * FROM audit WHERE action = 'package.approve' AND subject IN ({placeholders})"  # noqa: S608
    )
    for row in reader.fetch_all(approvals_query, *idents):
        channel = str(json.loads(row["detail"])["channel"])
        event = ChannelEvent(
            number=row["seq"],
            at_us=row["at_us"],
            account=row["account"],
            channel=channel,
            kind=APPROVED,
        )
        events_by_ident[row["subject"]].append(event)
    return events_by_ident


def build_pipeline_releases(
    reader: SqliteReader, releases: Mapping[str, list[Package]], package_ident: Ident
) -> list[PipelineRelease]:
    """Build the pipeline rows from the catalog, leaving out the test results."""
    if not releases:
        return []
    events_by_ident = read_events(reader, package_ident.origin, list(releases))
    rows: list[PipelineRelease] = []
    valid_approvals = {
        (pending.ident, pending.channel, account)
        for pending, accounts in get_approvers(reader, package_ident.origin).items()
        for account in accounts
    }
    for ident, packages in releases.items():
        first_published = min(packages, key=lambda package: package.created_us)
        publisher = reader.get_account(first_published.owner_id)
        current_channels = {channel for package in packages for channel in package.channels}
        current_channels.discard(UNSTABLE)
        # While a promotion is pending, show only the approvals that still count, because an account
        # may have lost its permission to promote.
        valid_steps = [
            event
            for event in events_by_ident[ident]
            if event.kind != APPROVED
            or event.channel in current_channels
            or (ident, event.channel, event.account) in valid_approvals
        ]
        yank_notice = reader.fetch_one("SELECT 1 FROM package_notices WHERE ident = ?", ident)
        rows.append(
            PipelineRelease(
                package=ident,
                published_at=routes.timestamp(first_published.created_us),
                account=publisher.name if publisher is not None else "",
                targets=sorted(package.artifact.target for package in packages),
                yanked=yank_notice is not None,
                channels=[
                    _serialize_status(status)
                    for status in compute_channel_statuses(valid_steps, current_channels)
                ],
            )
        )
    return rows


def _serialize_status(status: ChannelStatus) -> PipelineChannel:
    return PipelineChannel(
        channel=status.channel,
        promoted=status.promoted,
        at=routes.timestamp(status.at_us) if status.at_us else None,
        account=status.account or None,
        approved_by=list(status.approved_by),
    )


async def show_pipeline(context: RequestContext) -> web.Response:
    """Show when and by whom recent releases were published, tested, approved and promoted."""
    ident = context.ident()
    count_text = context.request.query.get("count", str(limits.PIPELINE_RELEASES))
    is_number = count_text.isascii() and count_text.isdecimal() and len(count_text) < 10
    if not is_number or not 0 < int(count_text) <= limits.PIPELINE_RELEASES_MAX:
        raise UsageError(
            "query parameter `count`", f"is not a number from 1 to {limits.PIPELINE_RELEASES_MAX}"
        )
    files = context.request.app[evidence.ATTESTATION_FILES]

    def read_catalog(
        reader: SqliteReader,
    ) -> tuple[dict[str, list[Package]], list[PipelineRelease], Trust]:
        releases = find_newest_releases(reader, ident, int(count_text))
        return (
            releases,
            build_pipeline_releases(reader, releases, ident),
            load_origin_keys(reader, ident.origin),
        )

    releases, rows, keys = await context.read(read_catalog)
    if not rows:
        raise NotFoundError(str(ident), "is not published in this depot")

    def summarize_tests(packages: Iterable[Package]) -> str:
        return summarize_results(
            {result for package in packages for result in read_signed_results(files, keys, package)}
        )

    # Read the test results outside the transaction, because an object store may be slow.
    for row in rows:
        row.tests = await asyncio.to_thread(summarize_tests, releases[row.package])
    return json_response(Pipeline(releases=rows), headers={"Cache-Control": routes.NO_CACHE})
