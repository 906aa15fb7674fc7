"""Async depot requests that manage published releases and channels.

As in api.py, responses are untrusted, and `subject` names the subject of a request in error
messages. If a depot lacks a request, as Habitat's Builder does, the error says so.

To yank a release is to withdraw it without deleting it. The depot stores each yank and each
deprecation of a package as a notice.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from depot import routes
from depot.channels import UNSTABLE, check_delete
from depot.client import responses
from depot.client.advice import suggest_approval_steps, suggest_on_error
from depot.client.api import Depot
from depot.client.bodies import read_body, read_value
from depot.client.requests import DepotRequest, DepotResponse
from depot.client.responses import OriginNotices
from depot.messages import (
    ChannelHistoryEntry,
    Inventory,
    PendingApproval,
    Pipeline,
    PipelineChannel,
    PipelineRelease,
    PruneResult,
    RevertResult,
    UsageList,
    UsageReceipt,
)
from depot.routes import Route
from hart.ident import Ident
from steadlib.errors import ConflictError, ErrorCode, FormatError, InputError, NotFoundError
from steadlib.limits import DEPOT_PAGES_MAX, MIB


class ListedRelease(Struct):
    package: str
    channels: list[str] | None = None
    platforms: list[str] | None = None
    yanked: bool = False


class FoundPackage(Struct):
    package: str
    newest: str | None


def suggest_channel_list(origin: str) -> str:
    """Return the command that lists an origin's channels."""
    return f"stead channel list {origin}"


async def releases(depot: Depot, ident: Ident, *, limit: int) -> tuple[list[ListedRelease], int]:
    """Return up to `limit` matching releases, newest first, and the total number of matches."""
    route = routes.LIST_NAME if ident.version is None else routes.LIST_VERSION
    rows, total = await _fetch_rows(
        depot, route, _build_path_parts(ident), f"releases of {ident}", limit=limit
    )
    return _parse_releases(rows, f"releases of {ident}"), total


async def search(depot: Depot, text: str, *, limit: int) -> list[ListedRelease]:
    """Return the releases of packages whose origin or name contains the words in `text`."""
    return _parse_releases(
        await depot.search_rows(text, limit=limit, distinct=False), f"search for {text[:80]!r}"
    )


async def find(depot: Depot, text: str, *, limit: int) -> list[FoundPackage]:
    """Return the packages whose origin or name contains the words in `text`.

    Each result includes the newest release as `version/release`, if the depot reports it.
    """
    rows = await depot.search_rows(text, limit=limit, distinct=True)
    packages = []
    for row in rows:
        newest = row.get("newest") if isinstance(row, dict) else None
        packages.append(
            FoundPackage(
                package=str(responses.ident(row, "search").family),
                newest=newest if isinstance(newest, str) else None,
            )
        )
    return packages


def _parse_releases(rows: Sequence[Any], subject: str) -> list[ListedRelease]:
    return read_value(
        [{**row, "package": str(responses.ident(row, subject, full=True))} for row in rows],
        list[ListedRelease],
        subject,
    )


async def _fetch_rows(
    depot: Depot,
    route: Route,
    parts: dict[str, str],
    subject: str,
    *,
    limit: int,
    query: Mapping[str, str] | None = None,
) -> tuple[list[Any], int]:
    """Fetch up to `limit` rows of a paginated listing. Return them and the total row count."""
    rows: list[Any] = []
    total = start = 0
    while len(rows) < limit:
        response = await depot.ask(
            DepotRequest(
                route,
                parts,
                subject,
                query={"range": str(start), **(query or {})},
                accepted_statuses=(200, 206),
            )
        )
        page = responses.page(response.body, subject)
        total = responses.decode(response.body, subject)["total_count"]
        rows += page.rows
        if page.next_start is None or page.next_start <= start:
            break
        start = page.next_start
    return rows[:limit], total


async def fetch_pipeline(depot: Depot, package: Ident, *, limit: int) -> list[PipelineRelease]:
    """Return the newest releases with their publisher, tests, channels and approvals.

    Only the channels are available from a depot other than Stead's.
    """
    subject = f"releases of {package}"
    parts = _build_path_parts(package.family)
    request = DepotRequest(
        routes.PIPELINE,
        parts,
        subject,
        query={"count": str(limit)},
        accepted_statuses=(200, 404, 405),
    )
    response = await depot.ask(request)
    if response.status == 200:
        published = read_body(response.body, Pipeline, subject).releases
        # The depot sends these timestamps without a time zone, so mark them as UTC like all others.
        for release in published:
            release.package = str(Ident.parse_full(release.package))
            if release.published_at:
                release.published_at = _mark_as_utc(release.published_at)
            for channel in release.channels:
                if channel.at:
                    channel.at = _mark_as_utc(channel.at)
        return published
    rows, _ = await releases(depot, package.family, limit=limit)
    return [
        PipelineRelease(
            package=row.package,
            channels=[
                PipelineChannel(channel=str(name), promoted=True)
                for name in row.channels or ()
                if name != UNSTABLE
            ],
        )
        for row in rows
    ]


def _mark_as_utc(timestamp: str) -> str:
    """Cut an ISO 8601 timestamp off after the seconds, and append "Z"."""
    return timestamp[: len("YYYY-MM-DDTHH:MM:SS")] + "Z"


async def fetch_inventory(depot: Depot, component: str) -> Inventory:
    """Return the reported services, with the selected components or else all of them."""
    subject, query = "the components of running releases", {"component": component}
    response = await depot.ask(
        DepotRequest(
            routes.INVENTORY,
            {},
            subject,
            max_response_bytes=128 * MIB,
            query=query,
            accepted_statuses=(200, 404, 405),
        )
    )
    if response.status != 200:
        raise FormatError(subject, f"{depot.url} does not list them", next="use a Stead depot")
    return read_body(response.body, Inventory, subject)


async def find_running(depot: Depot, ident: Ident) -> UsageList:
    """Return the running releases that match an ident or depend on it.

    Only releases from the account's own origins are included.
    """
    subject = f"hosts that run {ident}"
    response = await depot.ask(
        DepotRequest(
            routes.RUNNING,
            {},
            subject,
            query={"ident": str(ident)},
            accepted_statuses=(200, 404, 405),
        )
    )
    if response.status != 200:
        raise FormatError(
            subject,
            f"{depot.url} does not track running releases",
            next="use a Stead depot",
        )
    return read_body(response.body, UsageList, subject)


async def report_running(depot: Depot, member: str, report: Mapping[str, object]) -> list[str]:
    """Report to the depot which releases are running in a ring of supervisors.

    `member` is the ID of the ring member that sends the report. Return the origins whose releases
    the depot does not record for this account.
    """
    subject = "report of running releases"
    body = json.dumps(report, separators=(",", ":")).encode()
    response = await depot.ask(
        DepotRequest(
            routes.RUNNING_REPORT,
            {"member": member},
            subject,
            accepted_statuses=(200, 404, 405),
            body=body,
        )
    )
    if response.status != 200:
        raise FormatError(
            subject,
            f"{depot.url} does not accept these reports",
            next="use a Stead depot",
        )
    return read_body(response.body, UsageReceipt, subject).ignored


async def delete(depot: Depot, release: Ident, target: str, *, running: bool = False) -> None:
    """Delete a release from the depot.

    Raise NotFoundError if it does not exist. Raise FormatError if it is in `stable`, if other
    packages depend on it, or if a host is running it and `running` is false.
    """
    query = {"target": target, "exact": "true"}
    if running:
        query["running"] = "true"
    channel_advice = (
        f"list the release's channels: stead pkg channels {release}; remove it from a channel: "
        f"stead pkg demote {release} CHANNEL"
    )
    running_advice = (
        f"stead pkg where {release}; to delete it anyway: stead pkg delete {release} --running"
    )
    try:
        with suggest_on_error(NotFoundError, f"stead pkg releases {release.family}"):
            await _send_change(
                depot,
                routes.PACKAGE_DELETE,
                _build_path_parts(release),
                f"deletion of {release}",
                query=query,
            )
    except InputError as error:
        error.next = (
            running_advice if error.error_code == ErrorCode.RELEASE_RUNNING else channel_advice
        )
        raise


async def notices(depot: Depot, origin: str) -> OriginNotices | None:
    """Return an origin's notices about yanked releases and deprecated packages.

    Return None if the depot is not a Stead depot.
    """
    subject = f"notices of {origin}"
    response = await depot.ask(
        DepotRequest(routes.NOTICES, {"origin": origin}, subject, accepted_statuses=(200, 404, 405))
    )
    return responses.notices(response.body, subject) if response.status == 200 else None


async def add_notice(
    depot: Depot, ident: Ident, reason: str, successor: Ident | None = None
) -> None:
    """Yank a release, or deprecate a package."""
    route = routes.RELEASE_NOTICE if ident.is_full else routes.PACKAGE_NOTICE
    body = {"reason": reason}
    if successor:
        body["successor"] = str(successor)
    await _send_change(depot, route, _build_path_parts(ident), str(ident), body=body)


async def remove_notice(depot: Depot, ident: Ident) -> None:
    route = routes.RELEASE_NOTICE_REMOVE if ident.is_full else routes.PACKAGE_NOTICE_REMOVE
    await _send_change(depot, route, _build_path_parts(ident), str(ident))


async def set_visibility(depot: Depot, ident: Ident, visibility: str) -> None:
    """Set the visibility of one release, or of all current and future ones of a package."""
    if ident.is_full:
        await _send_change(
            depot,
            routes.VISIBILITY,
            _build_path_parts(ident) | {"visibility": visibility},
            str(ident),
        )
        return
    with suggest_on_error(NotFoundError, f"stead pkg search {ident.name}"):
        await _send_change(
            depot,
            routes.SETTINGS_UPDATE,
            _build_path_parts(ident),
            f"settings of {ident}",
            body={"visibility": visibility},
        )
    # The setting covers future releases, so change each existing release as well.
    rows, _ = await releases(depot, ident, limit=routes.PAGE * DEPOT_PAGES_MAX)
    for row in rows:
        await set_visibility(depot, Ident.parse_full(row.package), visibility)


async def create_as_private(depot: Depot, package: Ident) -> None:
    """Make a package private before its first release is published.

    If the depot already has the package, its existing settings are kept.
    """
    subject = f"settings of {package}"
    parts = _build_path_parts(package)
    response = await depot.ask(
        DepotRequest(routes.SETTINGS_SHOW, parts, subject, accepted_statuses=(200, 404))
    )
    if response.status == 404:
        await _send_change(depot, routes.SETTINGS_CREATE, parts, subject)
        await _send_change(
            depot, routes.SETTINGS_UPDATE, parts, subject, body={"visibility": "private"}
        )


async def set_default_visibility(depot: Depot, origin: str, visibility: str) -> None:
    """Set the default visibility of an origin's new packages."""
    body = {"default_package_visibility": visibility}
    await _send_change(
        depot, routes.ORIGIN_CHANGE, {"origin": origin}, f"origin {origin}", body=body
    )


async def channel_names(depot: Depot, origin: str) -> list[str]:
    """Return the names of an origin's channels.

    Every origin has channels, so raise NotFoundError for the origin if the list is empty.
    """
    if names := await depot.channel_names(origin):
        return names
    raise NotFoundError(
        f"origin {origin}",
        f"does not exist in {depot.url}",
        next=f"stead pkg search {origin}; to create it: stead origin create {origin}",
    )


async def delete_channel(depot: Depot, origin: str, channel: str) -> None:
    """Delete a channel, leaving its releases in the depot.

    Raise NotFoundError if the channel does not exist, and DeniedError if it is `stable` or
    `unstable`.
    """
    check_delete(channel)
    parts = {"origin": origin, "channel": channel}
    with suggest_on_error(NotFoundError, suggest_channel_list(origin)):
        await _send_change(depot, routes.CHANNEL_DELETE, parts, f"channel {channel} of {origin}")


async def history(
    depot: Depot, origin: str, channel: str, *, limit: int
) -> list[ChannelHistoryEntry]:
    """Return the changes made to a channel, newest first."""
    subject = f"history of channel {channel} of {origin}"
    parts = {"origin": origin, "channel": channel}
    with suggest_on_error(NotFoundError, suggest_channel_list(origin)):
        rows, _ = await _fetch_rows(depot, routes.CHANNEL_HISTORY, parts, subject, limit=limit)
    return read_value(rows, list[ChannelHistoryEntry], subject)


async def revert(depot: Depot, origin: str, channel: str, to: int | None) -> RevertResult:
    """Undo the last change to a channel, or every change after the history entry numbered `to`.

    The result lists the releases that were added and removed, as well as those that were not
    restored because they have been deleted or need another approval.
    """
    parts = {"origin": origin, "channel": channel}
    subject = f"channel {channel} of {origin}"
    with (
        suggest_on_error(NotFoundError, suggest_channel_list(origin)),
        suggest_on_error(ConflictError, f"stead channel history {origin} {channel}"),
    ):
        response = await _send_change(
            depot,
            routes.CHANNEL_REVERT,
            parts,
            subject,
            query={} if to is None else {"to": str(to)},
        )
    return read_body(response.body, RevertResult, subject)


async def prune(depot: Depot, origin: str, *, keep: int, age_s: int, dry_run: bool) -> PruneResult:
    """Delete old releases that nothing uses."""
    subject = f"old releases of {origin}"
    query = {"keep": str(keep), "age": str(age_s), "dry_run": str(dry_run).lower()}
    response = await _send_change(depot, routes.PRUNE, {"origin": origin}, subject, query=query)
    return read_body(response.body, PruneResult, subject)


async def protect(depot: Depot, origin: str, channel: str, *, approvals: int, tested: bool) -> None:
    """Set the requirements that a release must meet to enter a channel."""
    body = {"approvals": approvals, "tested": tested}
    subject = f"rules of channel {channel} of {origin}"
    await _send_change(
        depot,
        routes.CHANNEL_RULES_CHANGE,
        {"origin": origin, "channel": channel},
        subject,
        body=body,
    )


async def approvals(
    depot: Depot, origin: str, channel: str | None, *, limit: int
) -> list[PendingApproval]:
    """Return the pending promotions to `channel`, or to any of the origin's channels.

    Each entry says who has approved the release and what is still missing.
    """
    subject = f"approvals of {origin}"
    query = {"channel": channel} if channel else {}
    rows, _ = await _fetch_rows(
        depot, routes.APPROVALS, {"origin": origin}, subject, limit=limit, query=query
    )
    return read_value(rows, list[PendingApproval], subject)


async def promote_all(depot: Depot, origin: str, source: str, target: str) -> None:
    """Add all packages of one channel to another, in one step."""
    parts = {"origin": origin, "channel": source}
    subject = f"promotion of channel {source} to {target}"
    with (
        suggest_on_error(NotFoundError, suggest_channel_list(origin)),
        suggest_approval_steps(f"stead channel promote {origin} {source} {target}"),
    ):
        await _send_change(depot, routes.PROMOTE_ALL, parts, subject, query={"channel": target})


async def _send_change(
    depot: Depot,
    route: Route,
    parts: dict[str, str],
    subject: str,
    *,
    query: dict[str, str] | None = None,
    body: Mapping[str, object] | None = None,
) -> DepotResponse:
    """Send a modifying request, which is never repeated after a lost response."""
    data = None if body is None else json.dumps(body).encode()
    request = DepotRequest(
        route,
        parts,
        subject,
        query=query or {},
        accepted_statuses=(200, 201, 204, 405),
        body=data,
        repeatable=False,
    )
    response = await depot.ask(request)
    if response.status == 405:
        raise FormatError(
            subject,
            f"{depot.url} does not support this operation",
            next="use a Stead depot",
        )
    return response


def _build_path_parts(ident: Ident) -> dict[str, str]:
    parts = {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
    }
    return {name: value for name, value in parts.items() if value is not None}
