"""Queries and template data for the package pages, whose handlers are in pages.py."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from msgspec import Struct

from depot.channels import STABLE, UNSTABLE
from depot.server.database.catalog import Package, PackageQuery
from depot.server.database.sqlite_reader import SqliteReader
from hart.ident import Ident
from hart.keys.cache import parse_key
from hart.version import ident_key
from steadlib.errors import FormatError

PAGE_SIZE: Final = 25  # The number of rows per page.
# The number of releases scanned for each package in the list of recent packages.
RELEASES_SCANNED: Final = 8
# A field of the manifest, such as `* __License__: MIT`.
_MANIFEST_FIELD = re.compile(r"^\* __(?P<name>[\w ]+)__: (?P<value>.*)$", re.MULTILINE)
# An empty field, such as `No license provided`. This is part of the MANIFEST format, so do not
# reword it.
_PLACEHOLDER = re.compile(r"No .* provided")


class ManifestDetails(NamedTuple):
    """The descriptive fields of a package's manifest. Missing fields are empty strings."""

    description: str
    license: str
    maintainer: str
    upstream_url: str


def parse_manifest(manifest: str) -> ManifestDetails:
    """Extract the descriptive fields from a package manifest.

    Every builder writes a heading, then the description, and then one line per field.
    """
    _, _, rest = manifest.partition("\n")
    description = rest.partition("\n* __")[0].strip()
    fields = {match["name"]: match["value"].strip() for match in _MANIFEST_FIELD.finditer(manifest)}
    upstream_url = _drop_placeholder(fields.get("Upstream URL", ""))
    return ManifestDetails(
        description=_drop_placeholder(description),
        license=_drop_placeholder(fields.get("License", "")),
        maintainer=_drop_placeholder(fields.get("Maintainer", "")),
        upstream_url=upstream_url if upstream_url.startswith(("https://", "http://")) else "",
    )


def _drop_placeholder(text: str) -> str:
    return "" if _PLACEHOLDER.fullmatch(text) else text


class PackageSummary(Struct, frozen=True):
    """A package with its newest release in `stable` or, failing that, in any channel."""

    origin: str
    name: str
    newest: Package | None
    details: ManifestDetails
    deprecated: bool = False


class ListedRelease(Struct, frozen=True):
    """A release in a listing, combined across all its targets."""

    ident: Ident
    created_us: int
    size: int
    targets: tuple[str, ...]
    channels: tuple[str, ...]
    visibility: str
    yanked: bool


def find_newest(reader: SqliteReader, ident: Ident, target: str | None = None) -> Package | None:
    """Return the release that represents a package on its page.

    Prefer the newest release in `stable`, then the newest in any channel, and finally a yanked one.
    If `target` is None, consider all targets.
    """
    visibility_sql, visibility_params = reader.visibility_filter
    # Only constants are interpolated, here and in the second query.
    targets_query = f"""
        SELECT DISTINCT p.target FROM packages p
        WHERE p.origin = ? AND p.name = ?{visibility_sql}
        ORDER BY p.target DESC
    """  # noqa: S608
    rows = reader.fetch_all(targets_query, ident.origin, ident.name, *visibility_params)
    targets = [target] if target else [row["target"] for row in rows]
    for channel in (STABLE, None):
        for candidate_target in targets:
            if package := reader.get_latest_release(ident, candidate_target, channel=channel):
                return package
    # `get_latest_release` skips yanked releases, but this query includes them.
    fallback_query = f"""
        SELECT p.ident, p.target FROM packages p
        WHERE p.origin = ? AND p.name = ? AND substr(p.ident || '/', 1, ?) = ?{visibility_sql}
        ORDER BY p.sort_key DESC LIMIT 1
    """  # noqa: S608
    prefix = f"{ident}/"  # This selects the version and the release, if the ident has them.
    row = reader.fetch_one(
        fallback_query, ident.origin, ident.name, len(prefix), prefix, *visibility_params
    )
    return reader.get_package(Ident.parse(row["ident"]), row["target"]) if row else None


def list_names(
    reader: SqliteReader, query: PackageQuery, start: int
) -> tuple[list[PackageSummary], int]:
    """Return one page of matching package names and the total number of matches."""
    page = reader.list_packages(query, start=start, count=PAGE_SIZE)
    return [_summarize(reader, Ident(row.origin, row.name)) for row in page.rows], page.total


def find_by_version(reader: SqliteReader, text: str) -> PackageSummary | None:
    """Return the match for a search text of the form `ORIGIN/NAME/VERSION[/RELEASE]`, if any."""
    try:
        ident = Ident.parse(text)
    except FormatError:
        return None
    if ident.version is None:
        return None
    summary = _summarize(reader, ident)
    return summary if summary.newest is not None else None


def _summarize(reader: SqliteReader, ident: Ident) -> PackageSummary:
    package = find_newest(reader, ident)
    # A notice about a whole package is a deprecation. A notice about one release is a yank.
    notice = reader.fetch_one("SELECT 1 FROM package_notices WHERE ident = ?", str(ident.family))
    return PackageSummary(
        ident.origin,
        ident.name,
        package,
        parse_manifest(package.artifact.manifest if package else ""),
        deprecated=notice is not None,
    )


def list_recent(reader: SqliteReader, count: int) -> list[Package]:
    """Return the most recently published packages, with one release per package."""
    filter_sql, filter_params = reader.visibility_filter
    # Only constants are interpolated.
    query = f"""
        SELECT p.ident, p.target FROM packages p
        WHERE p.id > 0{filter_sql}
        ORDER BY p.id DESC LIMIT ?
    """  # noqa: S608
    rows = reader.fetch_all(query, *filter_params, count * RELEASES_SCANNED)
    latest_by_name = dict[str, tuple[Ident, str]]()
    for row in rows:
        ident = Ident.parse(row["ident"])
        latest_by_name.setdefault(str(ident.family), (ident, row["target"]))
    packages = [
        reader.get_package(ident, target) for ident, target in list(latest_by_name.values())[:count]
    ]
    return [package for package in packages if package is not None]


def list_key_fingerprints(reader: SqliteReader, origin: str, count: int) -> dict[str, str]:
    """Return the fingerprints of an origin's newest signing keys, keyed by revision."""
    texts = {
        revision: reader.get_public_key(origin, revision)
        for revision in reader.list_key_revisions(origin)[:count]
    }
    return {revision: parse_key(text).fingerprint for revision, text in texts.items() if text}


def list_releases(
    reader: SqliteReader, ident: Ident, start: int
) -> tuple[list[ListedRelease], int]:
    """Return one page of a package's releases, newest first, and the total count."""
    filter_sql, filter_params = reader.visibility_filter
    source = f"FROM packages p WHERE p.origin = ? AND p.name = ?{filter_sql}"
    params = (ident.origin, ident.name, *filter_params)
    total = reader.fetch_one(f"SELECT count(*) AS total {source}", *params)
    query = f"""
        SELECT p.id, p.ident, p.target, p.size, p.created_us, p.visibility,
            EXISTS (SELECT 1 FROM package_notices n WHERE n.ident = p.ident) AS yanked
        {source} ORDER BY p.sort_key DESC, p.target LIMIT ? OFFSET ?
    """  # noqa: S608  constants
    rows = reader.fetch_all(query, *params, PAGE_SIZE, start)
    results = []
    for ident_text, release_rows in groupby(rows, key=lambda row: str(row["ident"])):
        target_rows = list(release_rows)  # A release has one row per target.
        channels = {
            membership.channel
            for row in target_rows
            for membership in reader.list_channel_memberships(row["id"])
        }
        results.append(
            ListedRelease(
                ident=Ident.parse(ident_text),
                created_us=max(row["created_us"] for row in target_rows),
                size=max(row["size"] for row in target_rows),
                targets=tuple(row["target"] for row in target_rows),
                channels=sort_channels(channels),
                visibility=target_rows[0]["visibility"],
                yanked=bool(target_rows[0]["yanked"]),
            )
        )
    return results, total["total"] if total else 0


def list_targets(reader: SqliteReader, ident: Ident) -> list[str]:
    """Return the targets for which a release is published."""
    filter_sql, filter_params = reader.visibility_filter
    # Only constants are interpolated.
    query = f"SELECT p.target FROM packages p WHERE p.ident = ?{filter_sql} ORDER BY p.target DESC"  # noqa: S608
    return [row["target"] for row in reader.fetch_all(query, str(ident), *filter_params)]


def sort_channels(channels: set[str] | Sequence[str]) -> tuple[str, ...]:
    """Sort channels in reverse promotion order, with `stable` first and `unstable` last."""
    return tuple(sorted(channels, key=lambda name: (name == UNSTABLE, name != STABLE, name)))


class Comparison(Struct, frozen=True):
    """The newest release of a package in each compared channel, or None where absent."""

    name: str
    releases: tuple[Ident | None, ...]

    @property
    def differs(self) -> bool:
        return len(set(self.releases)) > 1

    def get_newer_release(self, index: int) -> Ident | None:
        """Return the newest release of all compared channels.

        Return None if it is already the newest release of the channel at position `index`.
        """
        newest = max(filter(None, self.releases), key=ident_key)
        return None if newest == self.releases[index] else newest


def compare(newest_by_channel: Mapping[str, Sequence[Ident]]) -> list[Comparison]:
    """Build one comparison row per package from the newest releases of each channel."""
    by_channel = [{ident.name: ident for ident in idents} for idents in newest_by_channel.values()]
    package_names = sorted({name for idents in by_channel for name in idents})
    return [
        Comparison(name, tuple(idents.get(name) for idents in by_channel)) for name in package_names
    ]
