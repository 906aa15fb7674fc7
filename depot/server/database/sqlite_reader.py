"""Read queries for the catalog (the depot's database).

The SQL is written for SQLite, and storage/dialect.py translates it if the catalog is in PostgreSQL.
It is assembled only from constants, and all values are passed as parameters. The alias `p` always
stands for the `packages` table, so that shared conditions can be appended to any query.

Each reader belongs to one open transaction. Use `restrict_to_account` to get a reader that hides
the private packages an account may not see.

A release can have two archives: one in Habitat's `.hart` format, and one in Stead's own block
format, which the `stead_files` table describes.

See sqlite_writer.py for writes and sqlite.py for threading.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from msgspec.structs import replace

from depot.server.access import Role, Scope, StoredToken
from depot.server.database import version_sort_key
from depot.server.database.audit import AuditEntry
from depot.server.database.catalog import (
    PUBLIC,
    ArtifactMetadata,
    CatalogPage,
    Channel,
    ChannelMembership,
    DepotAccount,
    ListingEntry,
    OriginRecord,
    Package,
    PackageFile,
    PackageQuery,
    PackageVersion,
    StoredFile,
)
from depot.server.database.schema import ROLES_SUBQUERY, VALID_INVITATIONS_SUBQUERY
from hart.ident import Ident

# Appended to a prefix, this sorts after every string that starts with the prefix.
_MAX_CHARACTER: Final = "\U0010ffff"

# An SQL condition that starts with ` AND` and hides packages, and the condition's parameters.
type VisibilityFilter = tuple[str, tuple[int | str, ...]]
_NO_FILTER: Final[VisibilityFilter] = ("", ())
_AND_PUBLIC: Final = " AND p.visibility = 'public'"
# Public packages, and all packages of the origins that the account belongs to. The caller uses
# `str.format` to replace `{origin_filter}` with a further condition on `m.origin`, or with nothing.
_AND_PUBLIC_OR_MEMBER: Final = (
    " AND (p.visibility = 'public' OR p.origin IN "  # noqa: S608
    f"(SELECT m.origin FROM {ROLES_SUBQUERY} m "
    "WHERE m.account_id = ?{origin_filter}))"
)

# True if the package with the alias `p` has been yanked.
IS_YANKED: Final = "EXISTS (SELECT 1 FROM package_notices n WHERE n.ident = p.ident)"
# Excludes yanked releases, which are visible in a channel but are not offered to hosts. Every query
# for the newest release uses this condition.
AND_NOT_YANKED: Final = f" AND NOT {IS_YANKED}"

# All tokens of a disabled account count as revoked, including any that an older Stead release
# issued after the account was disabled.
_TOKEN_QUERY: Final = """
SELECT t.public_id, t.account_id, a.name AS account, t.digest, t.scopes,
    t.created_us, t.expires_us, t.last_used_us,
    coalesce(t.revoked_us, d.disabled_us) AS revoked_us
FROM tokens t
JOIN accounts a ON a.id = t.account_id
LEFT JOIN disabled_accounts d ON d.account_id = t.account_id
"""  # noqa: S105
# `secret_key` is the revision of the origin's newest secret signing key. The `sealed_keys` table
# holds the secret keys in encrypted form.
_ORIGIN_QUERY: Final = """
SELECT o.*, a.name AS owner,
    (SELECT count(DISTINCT p.name) FROM packages p WHERE p.origin = o.name) AS package_count,
    (SELECT max(k.revision) FROM sealed_keys k
        WHERE k.origin = o.name AND k.kind = 'signing') AS secret_key
FROM origins o
JOIN accounts a ON a.id = o.owner_id
"""
NAME_CONTAINS: Final = "instr(lower(p.name), ?) > 0"

# Selects a package together with its related rows, to save database round trips:
#
# - `channel_names`: its channels, separated by commas.
# - `stead_file`: "CHECKSUM SIZE KEY_NAME" of its archive in Stead's format.
# - `yanked`: the reason why the release was withdrawn.
# - `deprecated`, `successor`: the reason why the package is deprecated, and its replacement.
# - `revoked_in`: a channel that revokes its signing key. `min` picks one if there are several.
_PACKAGE_COLUMNS: Final = """
p.*,
(SELECT group_concat(c2.name) FROM channel_packages cp2 JOIN channels c2 ON c2.id = cp2.channel_id
    WHERE cp2.package_id = p.id) AS channel_names,
(SELECT s.checksum || ' ' || s.size || ' ' || s.key_name FROM stead_files s
    WHERE s.package_id = p.id) AS stead_file,
(SELECT n.reason FROM package_notices n WHERE n.ident = p.ident) AS yanked,
(SELECT n.reason FROM package_notices n WHERE n.ident = p.origin || '/' || p.name) AS deprecated,
(SELECT n.successor FROM package_notices n WHERE n.ident = p.origin || '/' || p.name) AS successor,
(SELECT min(r.channel) FROM revoked_keys r
    WHERE r.origin = p.origin AND r.key_name = p.key_name) AS revoked_in
"""
# Comparing with a single channel ID instead of joining `channels` makes PostgreSQL read the
# packages in index order, as SQLite does.
_FROM_CHANNEL_PACKAGES: Final = """
FROM channel_packages cp JOIN packages p ON p.id = cp.package_id
WHERE cp.channel_id = (SELECT c.id FROM channels c WHERE c.origin = ? AND c.name = ?)
"""


class SqliteReader:
    """Read access to the catalog within one transaction."""

    def __init__(
        self, connection: sqlite3.Connection, visibility_filter: VisibilityFilter = _NO_FILTER
    ) -> None:
        self._connection = connection
        # The visibility filter, which queries in other modules also apply.
        self.visibility_filter = visibility_filter

    def restrict_to_account(
        self, account_id: int | None, private_origins: Sequence[str] | None = None
    ) -> SqliteReader:
        """Return a reader that finds only the packages that an account may see.

        `account_id` is None for an anonymous request. If `private_origins` is given, private
        packages are further restricted to those origins.
        """
        if account_id is None or (private_origins is not None and not private_origins):
            return SqliteReader(self._connection, (_AND_PUBLIC, ()))
        origin_filter = ""
        params: tuple[int | str, ...] = (account_id,)
        if private_origins is not None:
            origin_filter = f" AND m.origin IN ({_build_placeholders(private_origins)})"
            params = (account_id, *private_origins)
        condition = _AND_PUBLIC_OR_MEMBER.format(origin_filter=origin_filter)
        return SqliteReader(self._connection, (condition, params))

    def include_hidden(self) -> SqliteReader:
        """Return a reader that also finds packages with the visibility `hidden`.

        These are omitted from listings, but anyone who knows the full ident may download them.
        """
        filter_sql, filter_params = self.visibility_filter
        return SqliteReader(
            self._connection, (filter_sql.replace("= 'public'", "<> 'private'"), filter_params)
        )

    def can_see_private(self, origin: str) -> bool:
        """Return whether this reader may see the origin's private packages."""
        filter_sql, filter_params = self.visibility_filter
        # Apply the filter to an imaginary private package of the origin.
        query = (
            "SELECT 1 "  # noqa: S608
            "FROM (SELECT name AS origin, 'private' AS visibility FROM origins WHERE name = ?) p "
            f"WHERE 1 = 1{filter_sql}"
        )
        return self.fetch_one(query, origin, *filter_params) is not None

    # Accounts and tokens.

    def get_account(self, account_id: int) -> DepotAccount | None:
        row = self.fetch_one("SELECT * FROM accounts WHERE id = ?", account_id)
        return DepotAccount(**row) if row else None

    def get_token(self, public_id: str) -> StoredToken | None:
        row = self.fetch_one(f"{_TOKEN_QUERY} WHERE t.public_id = ?", public_id)
        return _build_token(row) if row else None

    def list_tokens(self) -> list[StoredToken]:
        return [
            _build_token(row)
            for row in self.fetch_all(f"{_TOKEN_QUERY} ORDER BY a.name, t.created_us, t.public_id")
        ]

    def list_account_tokens(self, account_id: int) -> list[StoredToken]:
        return [
            _build_token(row)
            for row in self.fetch_all(
                f"{_TOKEN_QUERY} WHERE t.account_id = ? ORDER BY t.created_us, t.public_id",
                account_id,
            )
        ]

    def get_role(self, account_id: int, origin: str) -> Role | None:
        """Return the account's highest role in the origin, including roles from groups."""
        # Only constants are interpolated.
        rows = self.fetch_all(
            f"SELECT m.role FROM {ROLES_SUBQUERY} m WHERE m.account_id = ? AND m.origin = ?",  # noqa: S608
            account_id,
            origin,
        )
        # Role lists its members from lowest to highest.
        return max((Role(row["role"]) for row in rows), key=list(Role).index, default=None)

    def get_invited_role(self, account_id: int, origin: str) -> Role | None:
        """Return the role offered by the account's pending invitation, or None."""
        # Only constants are interpolated.
        query = (
            f"SELECT i.role FROM {VALID_INVITATIONS_SUBQUERY} i "  # noqa: S608
            "WHERE i.account_id = ? AND i.origin = ? AND i.ignored = 0"
        )
        row = self.fetch_one(query, account_id, origin)
        return Role(row["role"]) if row else None

    # Origins and keys.

    def get_origin(self, name: str) -> OriginRecord | None:
        row = self.fetch_one(f"{_ORIGIN_QUERY} WHERE o.name = ?", name)
        return OriginRecord(**row) if row else None

    def list_account_origins(self, account_id: int) -> list[OriginRecord]:
        # Only constants are interpolated.
        query = (
            f"{_ORIGIN_QUERY} "  # noqa: S608
            f"WHERE o.name IN (SELECT m.origin FROM {ROLES_SUBQUERY} m WHERE m.account_id = ?) "
            "ORDER BY o.name"
        )
        return [OriginRecord(**row) for row in self.fetch_all(query, account_id)]

    def list_key_revisions(self, origin: str) -> list[str]:
        """Return the revisions of the origin's public keys, newest first."""
        return [
            row["revision"]
            for row in self.fetch_all(
                "SELECT revision FROM keys WHERE origin = ? ORDER BY revision DESC", origin
            )
        ]

    def get_public_key(self, origin: str, revision: str) -> str | None:
        """Return the text of a public signing key, or None if it does not exist."""
        row = self.fetch_one(
            "SELECT body FROM keys WHERE origin = ? AND revision = ?", origin, revision
        )
        return str(row["body"]) if row else None

    # Single packages.

    def get_package(
        self, ident: Ident, target: str | None, *, channel: str | None = None
    ) -> Package | None:
        """Look up a package by its fully qualified ident.

        If `target` is None, return the package whose target sorts first in byte order.
        """
        from_where, params = _build_from_where(ident.origin, channel)
        query = f"SELECT {_PACKAGE_COLUMNS} {from_where} AND p.ident = ?"
        params.append(str(ident))
        if target is not None:
            query += " AND p.target = ?"
            params.append(target)
        filter_sql, filter_params = self.visibility_filter
        row = self.fetch_one(
            f"{query}{filter_sql} ORDER BY p.target LIMIT 1", *params, *filter_params
        )
        return None if row is None else self._row_to_visible_package(row)

    def get_latest_release(
        self, ident: Ident, target: str, *, channel: str | None = None
    ) -> Package | None:
        """Return the newest release of a package or version that has not been yanked."""
        releases = self.list_available_releases(ident, target, channel=channel, count=1)
        return releases[0] if releases else None

    def list_available_releases(
        self, ident: Ident, target: str, *, channel: str | None = None, count: int
    ) -> list[Package]:
        """Return up to `count` non-yanked releases of a package or version, newest first."""
        from_where, params = _build_from_where(ident.origin, channel)
        # Filter and sort on `channel_packages` (alias `cp`) if a channel is given, and otherwise on
        # `packages`, so that an index already has the rows in `sort_key` (version) order.
        table = "cp" if channel is not None else "p"
        query = (
            f"SELECT {_PACKAGE_COLUMNS} {from_where} AND {table}.name = ? AND {table}.target = ?"
        )
        params += [ident.name, target]
        # Equivalent versions such as 1 and 1.0 fall into the same range of sort keys. Compare the
        # version's text as well, so that a request for 1.0 does not return a release of 1.
        if ident.version is not None:
            query += f" AND {table}.sort_key > ? AND {table}.sort_key < ? AND p.version = ?"
            params += [
                version_sort_key.encode_version(ident.version),
                version_sort_key.encode_version_upper_bound(ident.version),
                ident.version,
            ]
        filter_sql, filter_params = self.visibility_filter
        rows = self.fetch_all(
            f"{query}{filter_sql}{AND_NOT_YANKED} ORDER BY {table}.sort_key DESC LIMIT {count:d}",
            *params,
            *filter_params,
        )
        return [self._row_to_visible_package(row) for row in rows]

    def package_type(self, origin: str, name: str) -> str | None:
        """Return the type of the package's existing releases, or None if there are none."""
        row = self.fetch_one(
            "SELECT package_type FROM packages WHERE origin = ? AND name = ? LIMIT 1", origin, name
        )
        return str(row["package_type"]) if row else None

    def list_channel_memberships(self, package_id: int) -> list[ChannelMembership]:
        query = """
            SELECT c.name, c.created_us, cp.promoted_us
            FROM channel_packages cp
            JOIN channels c ON c.id = cp.channel_id
            WHERE cp.package_id = ?
            ORDER BY c.name DESC
        """
        return [ChannelMembership(*row) for row in self.fetch_all(query, package_id)]

    def _row_to_visible_package(self, row: sqlite3.Row) -> Package:
        """Convert a row of `_PACKAGE_COLUMNS`, omitting a successor that the reader may not see."""
        stead_file = None
        if file_fields := row["stead_file"]:
            checksum, size, key_name = file_fields.split(" ")
            stead_file = PackageFile(checksum, int(size), key_name)
        package = _build_package(row, _split_names(row["channel_names"]), stead_file)
        if package.successor is None or self.may_reveal_name(package.successor):
            return package
        return replace(package, successor=None)

    def list_release_packages(self, ident: Ident, target: str | None = None) -> list[Package]:
        """Return a release's package for one target, or by default those for all targets."""
        rows = self.fetch_all(
            "SELECT target FROM packages WHERE ident = ? ORDER BY target", str(ident)
        )
        targets = [row["target"] for row in rows if target in (None, row["target"])]
        return [package for name in targets if (package := self.get_package(ident, name))]

    def may_reveal_name(self, package: str) -> bool:
        """Return whether the package name `origin/name` may be revealed to this reader.

        This is true if the reader can see a release of the package, or if the depot has none.
        """
        filter_sql, filter_params = self.visibility_filter
        origin_and_name = package.split("/")[:2]
        query = "SELECT 1 FROM packages p WHERE p.origin = ? AND p.name = ?"
        if (
            self.fetch_one(f"{query}{filter_sql} LIMIT 1", *origin_and_name, *filter_params)
            is not None
        ):
            return True
        return self.fetch_one(f"{query} LIMIT 1", *origin_and_name) is None

    # Listings.

    def list_packages(self, package_query: PackageQuery, *, start: int, count: int) -> CatalogPage:
        """Return up to `count` rows of a package listing, beginning at offset `start`."""
        from_where, params = _build_listing_from_where(package_query)
        filter_sql, filter_params = self._get_listing_filter()
        from_where += filter_sql
        params.extend(filter_params)
        if package_query.distinct:
            return self._list_package_names(
                from_where, params, start, count, by_name=bool(package_query.search_terms)
            )
        return self._list_releases(
            from_where, params, start, count, newest_first=package_query.newest_first
        )

    def _list_releases(
        self, from_where: str, params: list[Any], start: int, count: int, *, newest_first: bool
    ) -> CatalogPage:
        """Return a page with one row per release that the given FROM and WHERE clauses match."""
        # Only constants are interpolated.
        count_row = self.fetch_one(
            "SELECT count(*) AS total "  # noqa: S608
            f"FROM (SELECT DISTINCT p.origin, p.name, p.sort_key {from_where}) found",
            *params,
        )
        direction = " DESC" if newest_first else ""
        # The subquery selects the page first, so that targets and channels are collected only for
        # the releases on that page.
        query = f"""
            SELECT p.ident,
                group_concat(DISTINCT p.target) AS targets,
                group_concat(DISTINCT c.name) AS channels,
                EXISTS (SELECT 1 FROM package_notices n WHERE n.ident = p.ident) AS yanked,
                min(p.visibility) AS visibility
            FROM (
                SELECT DISTINCT p.ident, p.origin, p.name, p.sort_key {from_where}
                ORDER BY p.origin{direction}, p.name{direction}, p.sort_key{direction}
                LIMIT ? OFFSET ?
            ) shown
            JOIN packages p ON p.ident = shown.ident
            LEFT JOIN channel_packages cp ON cp.package_id = p.id
            LEFT JOIN channels c ON c.id = cp.channel_id
            GROUP BY p.ident, shown.origin, shown.name, shown.sort_key
            ORDER BY shown.origin{direction}, shown.name{direction}, shown.sort_key{direction}
        """  # noqa: S608
        rows = self.fetch_all(query, *params, count, start)
        return CatalogPage(
            rows=[_build_listing_entry(row) for row in rows],
            total=count_row["total"] if count_row else 0,
            yanked=frozenset(row["ident"] for row in rows if row["yanked"]),
            private=frozenset(row["ident"] for row in rows if row["visibility"] != PUBLIC),
        )

    def _list_package_names(
        self, from_where: str, params: list[Any], start: int, count: int, *, by_name: bool
    ) -> CatalogPage:
        """Return a page with one row per package name, along with each package's newest release.

        The rows are sorted by origin first, or by name first if `by_name` is true.
        """
        names_query = f"SELECT DISTINCT p.origin, p.name {from_where}"
        # Only constants are interpolated.
        count_row = self.fetch_one(f"SELECT count(*) AS total FROM ({names_query}) found", *params)  # noqa: S608
        first_key, second_key = ("name", "origin") if by_name else ("origin", "name")
        filter_sql, filter_params = self.visibility_filter
        query = f"""
            SELECT f.origin, f.name, (
                SELECT p.version || '/' || p.release FROM packages p
                WHERE p.origin = f.origin AND p.name = f.name{filter_sql}{AND_NOT_YANKED}
                ORDER BY p.sort_key DESC LIMIT 1
            ) AS newest
            FROM ({names_query} ORDER BY p.{first_key}, p.{second_key} LIMIT ? OFFSET ?) f
            ORDER BY f.{first_key}, f.{second_key}
        """  # noqa: S608
        # The parameters follow the text: the `newest` subquery, `names_query`, LIMIT and OFFSET.
        rows = self.fetch_all(query, *filter_params, *params, count, start)
        newest = {(row["origin"], row["name"]): row["newest"] for row in rows if row["newest"]}
        entries = [
            ListingEntry(
                row["origin"], row["name"], version=None, release=None, channels=(), platforms=()
            )
            for row in rows
        ]
        return CatalogPage(entries, total=count_row["total"] if count_row else 0, newest=newest)

    def list_versions(self, origin: str, name: str) -> list[PackageVersion]:
        filter_sql, filter_params = self.visibility_filter
        # `latest` is the newest release that is not yanked or, if all are yanked, the newest one.
        # `min(p.visibility)` is `public` only if all releases are public, as that word sorts last.
        query = f"""
            SELECT p.version,
                count(DISTINCT p.release) AS releases,
                group_concat(DISTINCT p.target) AS targets,
                min(p.visibility) AS visibility,
                coalesce(max(CASE WHEN 1 = 1{AND_NOT_YANKED} THEN p.release END), max(p.release))
                    AS latest
            FROM packages p
            WHERE p.origin = ? AND p.name = ?{filter_sql}
            GROUP BY p.version
            ORDER BY max(p.sort_key) DESC
        """  # noqa: S608
        return [
            PackageVersion(
                version=row["version"],
                release_count=row["releases"],
                latest=row["latest"],
                platforms=tuple(sorted(row["targets"].split(","))),
                visibility=row["visibility"],
            )
            for row in self.fetch_all(query, origin, name, *filter_params)
        ]

    # Channels.

    def list_channel_names(self, origin: str) -> list[str]:
        return [
            row["name"]
            for row in self.fetch_all(
                "SELECT name FROM channels WHERE origin = ? ORDER BY name", origin
            )
        ]

    def get_channel(self, origin: str, name: str) -> Channel | None:
        row = self.fetch_one("SELECT * FROM channels WHERE origin = ? AND name = ?", origin, name)
        return Channel(**row) if row else None

    def list_channel_packages(self, channel: Channel) -> list[Package]:
        """Return all packages in a channel."""
        # Only constants are interpolated.
        query = (
            f"SELECT {_PACKAGE_COLUMNS} "  # noqa: S608
            "FROM channel_packages cp JOIN packages p ON p.id = cp.package_id "
            "WHERE cp.channel_id = ?"
        )
        return [self._row_to_visible_package(row) for row in self.fetch_all(query, channel.id)]

    def list_latest_idents(
        self, origin: str, channel: str, target: str, names: Sequence[str] | None = None
    ) -> list[Ident]:
        """Return the newest release of each package in a channel, sorted by name.

        If `names` is given, include only those packages.
        """
        latest_keys, params = self.build_latest_keys_query(origin, [channel], target)
        if names is not None:
            latest_keys += f" AND cp.name IN ({_build_placeholders(names)})"
            params.extend(names)
        query = f"""
            SELECT p.ident
            FROM ({latest_keys} GROUP BY cp.channel_id, cp.name, cp.target) h
            JOIN channel_packages cp
                ON (cp.channel_id, cp.name, cp.target, cp.sort_key)
                = (h.channel_id, h.name, h.target, h.top)
            JOIN packages p ON p.id = cp.package_id
            ORDER BY h.name
        """  # noqa: S608
        return [Ident.parse(row["ident"]) for row in self.fetch_all(query, *params)]

    def build_latest_keys_query(
        self, origin: str, channels: Sequence[str], target: str
    ) -> tuple[str, list[Any]]:
        """Build a partial query for each package's newest available sort key per channel.

        Return the SQL and its parameters. The caller may add conditions, and must then append
        `GROUP BY cp.channel_id, cp.name, cp.target`.
        """
        filter_sql, filter_params = self._get_listing_filter()
        # Joining `packages` is slow, so do it only if something may have to be filtered out.
        if self.fetch_one("SELECT 1 FROM package_notices LIMIT 1"):
            filter_sql += AND_NOT_YANKED
        packages_join = "JOIN packages p ON p.id = cp.package_id" if filter_sql else ""
        query = f"""
            SELECT cp.channel_id, cp.name, cp.target, max(cp.sort_key) AS top
            FROM channels c
            JOIN channel_packages cp ON cp.channel_id = c.id {packages_join}
            WHERE c.origin = ? AND c.name IN ({_build_placeholders(channels)})
                AND cp.target = ?{filter_sql}
        """  # noqa: S608
        return query, [origin, *channels, target, *filter_params]

    def _get_listing_filter(self) -> VisibilityFilter:
        """Return the visibility filter for a listing.

        The filter is empty if the depot has no private packages, so that the listing can be served
        from an index alone.
        """
        filter_sql, _ = self.visibility_filter
        if filter_sql and self.fetch_one(
            "SELECT 1 FROM packages WHERE visibility <> 'public' LIMIT 1"
        ):
            return self.visibility_filter
        return _NO_FILTER

    # Integrity checks.

    def list_stored_files(self, *, after: int, count: int) -> list[StoredFile]:
        """Return the files of up to `count` packages with an ID greater than `after`.

        For a package stored in both formats, this returns only the file in Habitat's format. See
        `list_second_format_files` for the other one.
        """
        query = (
            "SELECT id, ident, target, checksum, size, key_name FROM packages "
            "WHERE id > ? ORDER BY id LIMIT ?"
        )
        return [StoredFile(*row) for row in self.fetch_all(query, after, count)]

    def list_second_format_files(self, *, after: int, count: int) -> list[StoredFile]:
        """Return the Stead-format files of the packages that are stored in both formats."""
        query = """
            SELECT p.id, p.ident, p.target, s.checksum, s.size, s.key_name
            FROM stead_files s
            JOIN packages p ON p.id = s.package_id
            WHERE s.package_id > ? AND s.checksum <> p.checksum
            ORDER BY s.package_id LIMIT ?
        """
        return [StoredFile(*row) for row in self.fetch_all(query, after, count)]

    def is_blob_referenced(self, checksum: str) -> bool:
        query = (
            "SELECT 1 FROM packages WHERE checksum = ? "
            "UNION ALL SELECT 1 FROM stead_files WHERE checksum = ? LIMIT 1"
        )
        return self.fetch_one(query, checksum, checksum) is not None

    def list_audit_entries(self, *, after: int, count: int) -> list[tuple[AuditEntry, bytes]]:
        """Return up to `count` audit entries after number `after`, each with its chained hash."""
        rows = self.fetch_all(
            "SELECT * FROM audit WHERE seq > ? ORDER BY seq LIMIT ?", after, count
        )
        return [
            (_build_record(AuditEntry, {**row, "detail": json.loads(row["detail"])}), row["hash"])
            for row in rows
        ]

    def get_audit_head(self) -> tuple[int, bytes]:
        """Return the sequence number and hash of the newest audit entry."""
        row = self.fetch_one("SELECT seq, hash FROM audit_head")
        assert row is not None, "the schema writes the first head"
        return row["seq"], row["hash"]

    # Query helpers, also used by other modules.

    def fetch_one(self, query: str, *params: Any) -> sqlite3.Row | None:
        row: sqlite3.Row | None = self._connection.execute(query, params).fetchone()
        return row

    def stream(self, query: str, *params: Any) -> Iterator[sqlite3.Row]:
        """Iterate over the rows of a large result without loading them all."""
        # Only the PostgreSQL connection has `stream`. SQLite's cursors are lazy already.
        execute = getattr(self._connection, "stream", self._connection.execute)
        return iter(execute(query, params))

    def fetch_all(self, query: str, *params: Any) -> list[sqlite3.Row]:
        return self._connection.execute(query, params).fetchall()


def _build_placeholders(values: Sequence[str]) -> str:
    """Return one SQL placeholder per value, such as `?, ?, ?`."""
    return ", ".join("?" * len(values))


def _split_names(text: str | None) -> tuple[str, ...]:
    """Split the result of `group_concat` into sorted names.

    Splitting on commas is safe because channel and target names cannot contain them.
    """
    return tuple(sorted(text.split(","))) if text else ()


def _build_from_where(origin: str, channel: str | None) -> tuple[str, list[Any]]:
    """Build the FROM and WHERE clauses for the packages of an origin or a channel."""
    if channel is not None:
        return _FROM_CHANNEL_PACKAGES, [origin, channel]
    return "FROM packages p WHERE p.origin = ?", [origin]


def _build_listing_from_where(package_query: PackageQuery) -> tuple[str, list[Any]]:
    """Build the FROM and WHERE clauses for a package listing."""
    if package_query.search_terms:
        return _build_search_from(package_query.search_terms)
    assert package_query.origin is not None, package_query
    from_where, params = _build_from_where(package_query.origin, package_query.channel)
    for column, value in (("name", package_query.name), ("version", package_query.version)):
        if value is not None:
            from_where += f" AND p.{column} = ?"
            params.append(value)
    if package_query.name_substring:
        from_where += f" AND {NAME_CONTAINS}"
        params.append(package_query.name_substring.lower())
    return from_where, params


def _build_search_from(terms: tuple[str, ...]) -> tuple[str, list[Any]]:
    """Build the FROM clause for packages that match all search terms.

    The last term matches as a prefix, and the others must match whole words.
    """
    *whole_words, prefix = terms
    word_queries = ["SELECT origin, name FROM words WHERE word >= ? AND word <= ?"]
    word_queries.extend("SELECT origin, name FROM words WHERE word = ?" for _ in whole_words)
    from_where = (
        f"FROM ({' INTERSECT '.join(word_queries)}) f "
        "JOIN packages p ON p.origin = f.origin AND p.name = f.name"
    )
    return from_where, [prefix, prefix + _MAX_CHARACTER, *whole_words]


def _build_listing_entry(row: sqlite3.Row) -> ListingEntry:
    origin, name, version, release = row["ident"].split("/")
    channels = _split_names(row["channels"])
    targets = _split_names(row["targets"])
    return ListingEntry(origin, name, version, release, channels, targets)


def _build_token(row: sqlite3.Row) -> StoredToken:
    values = dict(row)
    values["scopes"] = tuple(map(Scope.parse, json.loads(row["scopes"])))
    return StoredToken(**values)


def _build_package(
    row: sqlite3.Row, channels: tuple[str, ...], stead_file: PackageFile | None
) -> Package:
    # This avoids `dict(row)`, which looks up each column by name.
    values = dict(zip(row.keys(), row, strict=True))
    for name in ("deps", "tdeps", "build_deps", "build_tdeps", "exposes"):
        values[name] = _parse_list(values[name])
    values["ident"] = Ident.parse(values["ident"])
    values["is_a_service"] = bool(values["is_a_service"])
    return Package(
        id=values["id"],
        artifact=_build_record(ArtifactMetadata, values),
        owner_id=values["owner_id"],
        visibility=values["visibility"],
        created_us=values["created_us"],
        updated_us=values["updated_us"],
        channels=channels,
        stead_file=stead_file,
        yank_reason=values["yanked"],
        deprecation_reason=values["deprecated"],
        successor=values["successor"],
        revoked_in=values["revoked_in"],
    )


@lru_cache(maxsize=256)
def _parse_list(text: str) -> tuple[Any, ...]:
    """Parse a JSON list column. This is cached because many packages have equal lists."""
    return tuple(json.loads(text))


def _build_record[T](record_type: type[T], values: Mapping[str, object]) -> T:
    """Build a dataclass instance from the columns named after its fields."""
    # Reading `__dataclass_fields__` is faster than calling `dataclasses.fields`.
    return record_type(**{name: values[name] for name in record_type.__dataclass_fields__})  # type: ignore[attr-defined]
