"""Read which version of a database server has written a service's data.

The package layer needs this, because every automatic removal, including the builder's, must keep
the release that opens existing data.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.ident import Ident
from hart.root import Root
from hart.runtime.local_files import is_on_share
from hart.runtime.postgresql_variant import Variant
from hart.version import ident_key
from steadlib.errors import SteadError
from steadlib.files import open_regular

SERVER_NAMES: Final = frozenset({"postgresql", "redis"})
# This file names the collation library in a PostgreSQL package, and in the data that it creates.
# Packages and data from Debian have none.
COLLATION_FILE: Final = "STEAD_COLLATION"
UNRECORDED_COLLATION: Final = "unrecorded"  # Hosts report this for a package without that file.
# This file lists the added extensions, in the same two places.
EXTENSIONS_FILE: Final = "STEAD_EXTENSIONS"
# A file with this prefix and a major version allows that version of Redis to convert the data.
REDIS_CONSENT_PREFIX: Final = "convert-to-"
REDIS_VERSION: Final = re.compile(r"redis-ver.(\d+)\.", re.DOTALL)
HEADER_SIZE: Final = 64  # A Redis snapshot names its server's version in the first field.


def select_releases_for_data(root: Root, releases: Iterable[Ident]) -> set[Ident]:
    """Return the newest server releases that open the data of any service, loaded or not.

    A new build may have another version, so it cannot replace them.
    """
    newest = {
        (release.family, service_dir): release
        for release in sorted(releases, key=ident_key)
        if release.name in SERVER_NAMES
        for service_dir in root.path.glob("svc/*")
        if not is_on_share(service_dir)  # A share may hang, and has no database.
        if opens_data(root, release, service_dir / "data")
    }
    return set(newest.values())


def opens_data(root: Root, release: Ident, data_dir: Path) -> bool:
    major = get_major_version(release)
    if release.name == "redis":
        with suppress(OSError):
            if (data_dir / f"{REDIS_CONSENT_PREFIX}{major}").exists():
                return True
        return read_redis_version(data_dir / "dump.rdb") == major
    pgdata, package = data_dir / "pgdata", root.package(release)
    return (
        read_postgresql_version(pgdata) == major
        and read_collation(pgdata) == read_collation(package)
        and read_extensions(pgdata) <= read_extensions(package)
    )


def read_postgresql_version(directory: Path) -> str:
    return _read_header(directory / "PG_VERSION")


def read_collation(directory: Path) -> str:
    return _read_header(directory / COLLATION_FILE)


def read_extensions(directory: Path) -> frozenset[str]:
    return frozenset(_read_header(directory / EXTENSIONS_FILE).split())


def read_release_variant(root: Root, release: Ident) -> Variant:
    major = get_major_version(release)
    return Variant(int(major) if major.isdecimal() else 0, read_extensions(root.package(release)))


def get_major_version(release: Ident) -> str:
    return str(release.version).partition(".")[0]


def read_redis_version(snapshot: Path) -> str:
    """Return the major version of the server that wrote a snapshot, or "" if it is unknown."""
    match = REDIS_VERSION.search(_read_header(snapshot))
    return match[1] if match else ""


def _read_header(path: Path) -> str:
    """Return the start of a file, or "" if it is unreadable, which the server reports itself."""
    with suppress(SteadError), open_regular(path) as file:
        return file.read(HEADER_SIZE).decode("latin-1").strip()
    return ""
