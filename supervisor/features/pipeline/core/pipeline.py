"""Combine a package's releases in the depot with the hosts that run them.

Releases are listed newest first. A running release is always shown, even if it is old or unknown to
the depot. If either the depot or the ring is unavailable, the rows contain only the other's data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from msgspec import convert
from msgspec.structs import asdict

from depot.messages import PipelineChannel, PipelineRelease
from hart.ident import Ident
from hart.version import ident_key
from steadlib.listing import summarize_names
from supervisor.features.pipeline.messages import Placement, RunningRelease
from supervisor.health.summaries.hosts_overview import ServiceLine, get_status_level
from supervisor.model.groups.census import Census


class ReleaseHost(Placement, kw_only=True):
    instance: str | None = None  # The name of the service, if it differs from that of its package.


class ReleaseRow(PipelineRelease, kw_only=True):
    built_at: str
    hosts: list[ReleaseHost]


def list_running_releases(
    census: Census, package: Ident, format_time: Callable[[float], str]
) -> list[RunningRelease]:
    """Return the services that run a package on any host.

    Each row's `since` is the time of the last state change, or None if the host does not publish
    it.
    """
    rows = [
        RunningRelease(
            release=str(member.pkg),
            host=member.sys.hostname,
            member=member.sys.member_id,
            group=str(member.group),
            state=ServiceLine(member=member, level=get_status_level(member)).state,
            since=format_time(member.state_changed_at) if member.state_changed_at else None,
            reachable=member.is_reachable,
        )
        for group in census.groups.values()
        for member in group
        if member.pkg.family == package.family
    ]
    return sorted(rows, key=lambda row: (row.host, row.member, row.group))


def get_build_time(release: Ident) -> str:
    """Return the UTC build time in a release's ident, formatted as ISO 8601."""
    text = str(release.release)
    return f"{text[:4]}-{text[4:6]}-{text[6:8]}T{text[8:10]}:{text[10:12]}:{text[12:]}Z"


def merge_releases(
    published: Iterable[PipelineRelease], services: Iterable[RunningRelease]
) -> list[ReleaseRow]:
    """Return a row for each release that is published or running, newest first."""
    published_by_ident = {row.package: row for row in published}
    hosts: dict[str, list[ReleaseHost]] = {}
    for service in services:
        name = service.group.partition(".")[0]
        package = service.release.split("/")[1]  # The ident is origin/name/version/release.
        row = convert(service, ReleaseHost, from_attributes=True)
        row.instance = name if name != package else None
        hosts.setdefault(service.release, []).append(row)
    idents = sorted(
        map(Ident.parse_full, {*published_by_ident, *hosts}), key=ident_key, reverse=True
    )
    return [
        ReleaseRow(
            **asdict(published_by_ident.get(str(ident)) or PipelineRelease(package=str(ident))),
            built_at=get_build_time(ident),
            hosts=hosts.get(str(ident), []),
        )
        for ident in idents
    ]


# Formatting for display

MAX_HOSTS_SHOWN: Final = 3  # The maximum number of host names shown for each state.


def format_release_row(row: ReleaseRow) -> dict[str, str | None]:
    """Format a row from `merge_releases()` as table cells."""
    _origin, _, without_origin = row.package.partition("/")
    _name, _, version = without_origin.partition("/")
    return {
        "release": f"{version} (yanked)" if row.yanked else version,
        "built": format_day_and_time(row.built_at),
        "by": row.account,
        "tests": row.tests,
        "channels": "; ".join(map(format_channel, row.channels)),
        "runs on": format_hosts(row.hosts),
    }


def format_day_and_time(stamp: str | None) -> str:
    """Shorten an ISO 8601 timestamp to the form `2026-01-31 12:00`."""
    return stamp[:16].replace("T", " ") if stamp else ""


def format_channel(channel: PipelineChannel) -> str:
    """Format a channel, such as `stable since 2026-01-31 12:00 by ann, approved by bob`."""
    when = f" since {format_day_and_time(channel.at)}" if channel.at else ""
    approvers = [approver for approver in channel.approved_by or () if approver != channel.account]
    if not channel.promoted:
        return f"not yet in {channel.channel}: approved by {', '.join(channel.approved_by or ())}"
    by = f" by {channel.account}" if channel.account else ""
    approval = f", approved by {', '.join(approvers)}" if approvers else ""
    return f"{channel.channel}{when}{by}{approval}"


def format_hosts(hosts: Sequence[ReleaseHost]) -> str:
    """List the hosts by state, each state with the time at which its last host entered it."""
    by_state: dict[str, list[ReleaseHost]] = {}
    for service in hosts:
        state = service.state if service.reachable else "unreachable"
        by_state.setdefault(state, []).append(service)
    parts = []
    for state, services in by_state.items():
        names = [
            f"{service.host} ({service.instance})" if service.instance else service.host
            for service in services
        ]
        listing = summarize_names(names, limit=MAX_HOSTS_SHOWN)
        times = [service.since or "" for service in services]
        since = (
            f" since {format_day_and_time(max(times))}"
            if state != "unreachable" and all(times)
            else ""
        )
        parts.append(f"{listing}: {state}{since}")
    return "; ".join(parts)
