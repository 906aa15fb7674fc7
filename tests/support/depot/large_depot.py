"""A catalog with many packages, written in one change: what pages and lists of a large origin
cost.
"""

from __future__ import annotations

from typing import Any, Final

from depot.server.database import version_sort_key
from depot.server.database.sqlite_writer import SqliteWriter, build_search_words

RELEASES: Final = ("20260101000000", "20260201000000")
MANIFEST: Final = "# acme / {0}\nThe component {0} of a large system\n\n* __License__: MIT\n"
TARGET: Final = "x86_64-linux"


def name(number: int) -> str:
    return f"{('web', 'db', 'queue', 'mail')[number % 4]}-{number:05}"


def fill(writer: SqliteWriter, owner_id: int, count: int, *, first: int = 1) -> None:
    """`count` packages of acme, each with an old release in `stable` and `unstable`, and for every
    second one a new one in `unstable`. `first`: the id of the first row.
    """
    channels = {each: writer.require_channel("acme", each).id for each in ("stable", "unstable")}
    packages, places, known = (
        list[tuple[Any, ...]](),
        list[tuple[Any, ...]](),
        list[tuple[Any, ...]](),
    )
    for number in range(count):
        package = name(number)
        known += [(word, "acme", package) for word in build_search_words("acme", package)]
        for place, release in enumerate(RELEASES[: 1 + number % 2]):
            version, row = f"{place + 1}.{number}", len(packages) + first
            key = version_sort_key.sort_key(version, release)
            of = f"acme/{package}/{version}/{release}"
            packages.append(
                (
                    row,
                    of,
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
            into = [channels["unstable"], *([channels["stable"]] if place == 0 else [])]
            places += [(channel, package, TARGET, key, row, writer.at_us) for channel in into]
    for table, rows in (("packages", packages), ("channel_packages", places), ("words", known)):
        writer._connection.executemany(
            f"INSERT INTO {table} VALUES ({', '.join('?' * len(rows[0]))})", rows
        )
    writer.record_audit("channel.promote", "acme/unstable", channel="stable", packages=count)
