"""Catalog updates that make hosts select the same releases on a mirror as upstream.

Notices, which mark a release as yanked or a package as deprecated, are copied from the upstream.
Because `unstable` keeps every fetched release, a release that is hidden or deleted upstream is
yanked locally. Hosts can still fetch it by its full ident. The requests to the upstream are made in
upstream.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from depot.channels import UNSTABLE
from depot.client.responses import Notice
from depot.server.database import version_sort_key
from depot.server.database.sqlite_reader import AND_NOT_YANKED, SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import notices
from depot.server.request import UpstreamQuery
from hart.artifact import FORMAT
from hart.ident import Ident

# The catalog stores this reason, by which a mirror recognizes its own yanks. Never change it.
YANKED_BY_MIRROR: Final = "the depot that this one follows does not offer it any more"


def find_local(reader: SqliteReader, query: UpstreamQuery) -> Ident | None:
    """Return the release that the mirror can serve for a query without its upstream, if any."""
    if query.ident is None:
        return None
    if query.ident.is_full:
        package = reader.get_package(query.ident, query.target)
    else:
        package = reader.get_latest_release(query.ident, query.target, channel=query.channel)
    if package is None or not (query.accepts_stead_format or package.get_file(FORMAT)):
        return None
    return package.ident


def diff_notices(
    reader: SqliteReader, origin: str, upstream: Mapping[str, Notice]
) -> dict[str, Notice | None]:
    """Return the notices that must change locally to match the upstream, keyed by ident.

    An ident names either one release or a whole package.

    A value of None means that the local notice must be removed.
    """
    local = {notice.package: notice for notice in notices.list_notices(reader, origin)}
    removed = {
        ident: None
        for ident, local_notice in local.items()
        if ident not in upstream and local_notice.reason != YANKED_BY_MIRROR
    }
    return removed | {
        ident: upstream_notice
        for ident, upstream_notice in upstream.items()
        if local.get(ident) != upstream_notice and _exists_locally(reader, Ident.parse(ident))
    }


def _exists_locally(reader: SqliteReader, ident: Ident) -> bool:
    rows = reader.fetch_all(
        "SELECT DISTINCT ident FROM packages WHERE origin = ? AND name = ?",
        ident.origin,
        ident.name,
    )
    return any(Ident.parse(row["ident"]).satisfies(ident) for row in rows)


def apply_notices(writer: SqliteWriter, changed: Mapping[str, Notice | None]) -> None:
    for text, notice in changed.items():
        if notice is None:
            notices.delete_notice(writer, Ident.parse(text))
        else:
            notices.store_notice(
                writer, Ident.parse(text), notices.Notice(notice.reason, notice.successor)
            )


def find_newer(
    reader: SqliteReader, package_ident: Ident, target: str, newest: Ident | None, *, channel: str
) -> list[Ident]:
    """Return the releases in a local channel that are newer than the upstream's newest.

    For `unstable`, which keeps every release, yanked releases are left out.
    """
    lower_bound = b""  # This sorts before every release.
    if newest:
        lower_bound = version_sort_key.sort_key(str(newest.version), str(newest.release))
    yank_filter = AND_NOT_YANKED if channel == UNSTABLE else ""
    query = f"""
        SELECT p.ident FROM channels c
        JOIN channel_packages cp ON cp.channel_id = c.id
        JOIN packages p ON p.id = cp.package_id
        WHERE c.origin = ? AND c.name = ? AND cp.name = ? AND cp.target = ?
            AND cp.sort_key > ?{yank_filter}
    """  # noqa: S608
    rows = reader.fetch_all(
        query, package_ident.origin, channel, package_ident.name, target, lower_bound
    )
    idents = (Ident.parse(row["ident"]) for row in rows)
    return [ident for ident in idents if ident.satisfies(package_ident)]


def list_targets(reader: SqliteReader, ident: Ident) -> list[str]:
    return [
        row["target"]
        for row in reader.fetch_all("SELECT target FROM packages WHERE ident = ?", str(ident))
    ]


def build_withdrawal_notices(idents: Iterable[Ident]) -> dict[str, Notice | None]:
    """Build yank notices for releases that the upstream no longer offers."""
    return {str(ident): Notice(package=str(ident), reason=YANKED_BY_MIRROR) for ident in idents}


def is_withdrawn(reader: SqliteReader, ident: Ident, target: str) -> bool:
    package = reader.get_package(ident, target)
    return package is not None and package.yank_reason == YANKED_BY_MIRROR


def set_channel_head(
    writer: SqliteWriter, package_ident: Ident, channel: str, target: str, newest: Ident | None
) -> None:
    """Point a local channel at the upstream's newest release of a package or version.

    That release is promoted, and newer ones are demoted unless the channel is `unstable`.
    """
    local_channel = writer.reader.get_channel(package_ident.origin, channel)
    if local_channel is None:
        owner = writer.ensure_account(writer.account_name)
        local_channel = writer.add_channel(package_ident.origin, channel, owner.id)
    if newest is not None and (package := writer.reader.get_package(newest, target)):
        writer.promote(local_channel, package)
    if channel == UNSTABLE:
        return
    for ident in find_newer(writer.reader, package_ident, target, newest, channel=channel):
        if package := writer.reader.get_package(ident, target):
            writer.demote(local_channel, package)
