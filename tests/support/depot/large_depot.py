"""Bulk insertion of packages, for testing the cost of pages and lists in a large origin."""

from __future__ import annotations

from typing import Any, Final

from depot.server.database import version_sort_key
from depot.server.database.sqlite_writer import SqliteWriter, build_search_words

RELEASES: Final = ("20260101000000", "20260201000000")
MANIFEST: Final = "# acme / {0}\nThe component {0} of a large system\n\n* __License__: MIT\n"
TARGET: Final = "x86_64-linux"


def get_package_name(number: int) -> str:
    return f"{('web', 'db', 'queue', 'mail')[number % 4]}-{number:05}"


def insert_packages(writer: SqliteWriter, owner_id: int, count: int, *, first: int = 1) -> None:
    """Insert `count` packages into the origin acme, with row IDs starting at `first`.

    Each package has an old release in `stable` and `unstable`. Every second package also has a new
    release in `unstable`.
    """
    channels = {
        channel_name: writer.require_channel("acme", channel_name).id
        for channel_name in ("stable", "unstable")
    }
    packages, channel_rows, word_rows = (
        list[tuple[Any, ...]](),
        list[tuple[Any, ...]](),
        list[tuple[Any, ...]](),
    )
    for number in range(count):
        package = get_package_name(number)
        word_rows += [(word, "acme", package) for word in build_search_words("acme", package)]
        for index, release in enumerate(RELEASES[: 1 + number % 2]):
            version, row = f"{index + 1}.{number}", len(packages) + first
            key = version_sort_key.sort_key(version, release)
            release_ident = f"acme/{package}/{version}/{release}"
            packages.append(
                (
                    row,
                    release_ident,
                    TARGET,
                    "acme",
                    package,
                    version,
                    release,
                    key,
                    owner_id,
                    "public",
                    f"{row:064}",
                    1000,
                    "acme-20260101000000",
                    "Standard",
                    0,
                    "[]",
                    "[]",
                    "[]",
                    "[]",
                    "[]",
                    writer.at_us,
                    writer.at_us,
                    MANIFEST.format(package),
                    "",
                )
            )
            channel_ids = [channels["unstable"], *([channels["stable"]] if index == 0 else [])]
            channel_rows += [
                (channel, package, TARGET, key, row, writer.at_us) for channel in channel_ids
            ]
    for table, rows in (
        ("packages", packages),
        ("channel_packages", channel_rows),
        ("words", word_rows),
    ):
        writer._connection.executemany(
            f"INSERT INTO {table} VALUES ({', '.join('?' * len(rows[0]))})", rows
        )
    writer.record_audit("channel.promote", "acme/unstable", channel="stable", packages=count)
