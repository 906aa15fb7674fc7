"""Pruning of an origin's old, unused releases.

A release is kept if any of the following is true:

- It is in a channel other than `unstable`, or is awaiting approval for one.
- It is younger than the given age.
- It is running on a host.
- It is a runtime dependency of a kept package in any origin.
- It is among the newest installable releases of its package and target. These are counted twice:
  once among all releases, which members of the origin see, and once among the public releases. A
  series of new private releases therefore does not cause the last public one to be deleted.

`select_prunable` makes the decision. It runs again in each deletion's own transaction, so a release
that has come into use in the meantime is kept. The files are removed by collection.py.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from aiohttp import web
from msgspec import Struct

from depot.channels import UNSTABLE
from depot.messages import PrunedRelease, PruneResult
from depot.server.access import Scope, Verb
from depot.server.database.catalog import PUBLIC
from depot.server.database.sqlite_reader import AND_NOT_YANKED, SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.database.trust_records import get_revoked_keys
from depot.server.lifecycle import running
from depot.server.lifecycle.deletion import delete_package
from depot.server.lifecycle.dependants import find_dependents, get_newest_package_id
from depot.server.request import RequestContext
from depot.server.responses import json_response
from depot.server.store import now_us
from hart.ident import Ident
from steadlib.errors import UsageError


class Candidate(Struct, frozen=True, kw_only=True):
    """A release for one target that is being considered for pruning.

    `is_used` is true if the release is running, is in a channel other than `unstable`, or awaits
    approval for one. `tdeps` holds the idents of its transitive runtime dependencies.
    `is_installable` is false if the release is yanked or was signed with a revoked key.
    """

    ident: str
    target: str
    size: int
    created_us: int
    is_used: bool
    tdeps: tuple[str, ...] = ()
    is_installable: bool = True
    is_public: bool = True

    @property
    def series(self) -> tuple[str, str]:
        """The package name and the target, which together identify a series of releases."""
        return self.ident.split("/")[1], self.target


def select_prunable(
    releases: Sequence[Candidate],
    required_by_other_origins: Collection[str],
    *,
    keep: int,
    before_us: int,
) -> list[Candidate]:
    """Return the releases that can be deleted.

    `releases` must belong to one origin and be ordered newest first. `required_by_other_origins`
    holds the idents on which packages of other origins depend. The `keep` newest releases of each
    package are kept, and so are all releases published at or after `before_us`.
    """
    # The number of releases seen so far for each package and audience.
    counts = Counter[tuple[tuple[str, str], str]]()
    old_releases = list[Candidate]()
    required = set(required_by_other_origins)
    for candidate in releases:
        audience_keys: list[tuple[tuple[str, str], str]] = []
        if candidate.is_installable:
            audience_keys.append((candidate.series, "members"))
            if candidate.is_public:
                audience_keys.append((candidate.series, "everybody"))
        counts.update(audience_keys)
        if (
            candidate.is_used
            or candidate.created_us >= before_us
            or any(counts[key] <= keep for key in audience_keys)
        ):
            required.update(candidate.tdeps)  # `tdeps` already includes indirect dependencies.
        else:
            old_releases.append(candidate)
    return [release for release in old_releases if release.ident not in required]


# A release is awaiting promotion if it still needs an approval or a passing test and the channel
# has no newer release.
_AWAITS_PROMOTION: Final = """
EXISTS (
    SELECT 1 FROM channel_approvals a
    JOIN channel_rules r ON r.origin = a.origin AND r.channel = a.channel
    JOIN channels c ON c.origin = a.origin AND c.name = a.channel
    WHERE a.ident = p.ident AND a.target = p.target AND a.origin = p.origin AND NOT EXISTS (
        SELECT 1 FROM channel_packages cp
        WHERE cp.channel_id = c.id AND cp.name = p.name AND cp.target = p.target
            AND cp.sort_key > p.sort_key
    )
)
"""


def list_candidates(
    reader: SqliteReader,
    origin: str,
    at_us: int,
    name: str | None = None,
    *,
    revoked_keys: Collection[str] = (),
) -> list[Candidate]:
    """Return the releases of an origin, or of one of its packages, newest first.

    `revoked_keys` holds the names of revoked keys. Hosts reject releases signed with them.
    """
    running_idents = running.find_recently_running(reader, origin, at_us)
    params = [UNSTABLE, origin]
    name_filter = ""
    if name:
        name_filter = " AND p.name = ?"
        params.append(name)
    query = f"""
        SELECT p.ident, p.target, p.size, p.created_us, p.tdeps, p.visibility,
            coalesce(s.key_name, p.key_name) AS key_name,
            EXISTS (
                SELECT 1 FROM channel_packages cp JOIN channels c ON c.id = cp.channel_id
                WHERE cp.package_id = p.id AND c.name <> ?
            ) OR {_AWAITS_PROMOTION} AS used,
            (1 = 1{AND_NOT_YANKED}) AS available
        FROM packages p
        LEFT JOIN stead_files s ON s.package_id = p.id
        WHERE p.origin = ?{name_filter}
        ORDER BY p.name, p.sort_key DESC
    """  # noqa: S608
    return [
        Candidate(
            ident=row["ident"],
            target=row["target"],
            size=row["size"],
            created_us=row["created_us"],
            is_used=bool(row["used"]) or row["ident"] in running_idents,
            tdeps=tuple(json.loads(row["tdeps"])),
            is_installable=bool(row["available"]) and row["key_name"] not in revoked_keys,
            is_public=row["visibility"] == PUBLIC,
        )
        for row in reader.fetch_all(query, *params)
    ]


def find_required_by_other_origins(reader: SqliteReader, origin: str) -> set[str]:
    """Return the origin's releases on which packages of other origins depend."""
    rows = reader.fetch_all("SELECT DISTINCT tdeps FROM packages WHERE origin <> ?", origin)
    return {dep for row in rows for dep in json.loads(row["tdeps"]) if dep.startswith(f"{origin}/")}


def delete_if_unused(
    writer: SqliteWriter,
    candidate: Candidate,
    newest_package_id: int,
    *,
    keep: int = 1,
    before_us: int | None = None,
    revoked_keys: Collection[str] = (),
) -> bool:
    """Delete a release if it is still prunable, and return whether it was deleted.

    The release is kept if its status has changed, or if it is a dependency of a package published
    after the one with the ID `newest_package_id`.
    """
    ident = Ident.parse(candidate.ident)
    current = list_candidates(
        writer.reader, ident.origin, writer.at_us, ident.name, revoked_keys=revoked_keys
    )
    prunable = select_prunable(
        current,
        required_by_other_origins=(),
        keep=keep,
        before_us=writer.at_us if before_us is None else before_us,
    )
    package = writer.reader.get_package(ident, candidate.target)
    if (
        package is None
        or candidate not in prunable
        or find_dependents(writer.reader, ident, candidate.target, after_id=newest_package_id)
    ):
        return False
    delete_package(writer, package)
    return True


def _parse_query_number(context: RequestContext, name: str) -> int:
    text = context.request.query.get(name, "")
    if not (text.isascii() and text.isdecimal() and len(text) < 10):
        raise UsageError(f"query parameter `{name}`", "is missing, or not a number")
    return int(text)


async def prune(context: RequestContext) -> web.Response:
    """Delete an origin's old, unused releases.

    The query parameters are `keep`, the number of releases to keep per package, and `age`, the
    minimum age in seconds. With `dry_run`, nothing is deleted.
    """
    origin = context.path_parameter("origin")
    keep_count = max(_parse_query_number(context, "keep"), 1)
    age_s = _parse_query_number(context, "age")
    dry_run = context.query_flag("dry_run")
    token = await context.authorize(Scope(Verb.ADMIN, origin))
    at_us = now_us()
    before_us = at_us - age_s * 1_000_000

    def read_prunable(reader: SqliteReader) -> tuple[list[Candidate], int, set[str]]:
        revoked = set(map(str, get_revoked_keys(reader, origin)))
        releases = list_candidates(reader, origin, at_us, revoked_keys=revoked)
        required_by_other_origins = find_required_by_other_origins(reader, origin)
        selected = select_prunable(
            releases, required_by_other_origins, keep=keep_count, before_us=before_us
        )
        return selected, get_newest_package_id(reader), revoked

    # This read is unfiltered, so it includes private releases.
    prunable, newest_package_id, revoked_keys = await context.depot.store.read(read_prunable)
    deleted: list[Candidate] = []
    still_needed: set[str] = set()
    # Visit each release before its dependencies. If a release turns out to be in use after all, its
    # dependencies can then still be kept. Sorting by the number of transitive dependencies gives
    # this order, because a release always has more of them than any of its dependencies has.
    for release_to_prune in sorted(
        prunable, key=lambda candidate: len(candidate.tdeps), reverse=True
    ):
        delete_release = partial(
            delete_if_unused,
            candidate=release_to_prune,
            newest_package_id=newest_package_id,
            keep=keep_count,
            before_us=before_us,
            revoked_keys=revoked_keys,
        )
        if dry_run:
            is_deleted = True
        elif release_to_prune.ident in still_needed:
            is_deleted = False
        else:
            is_deleted = await context.write(delete_release, token)
        if is_deleted:
            deleted.append(release_to_prune)
        else:
            still_needed.update(release_to_prune.tdeps)
    return json_response(
        PruneResult(
            deleted=not dry_run,
            releases=[
                PrunedRelease(package=release.ident, target=release.target, size=release.size)
                for release in deleted
            ],
            size=sum(release.size for release in deleted),
        )
    )
