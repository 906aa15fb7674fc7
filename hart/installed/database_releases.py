"""Match the installed releases of a database server with a service's existing data.

Several services can share ORIGIN/postgresql or ORIGIN/redis, so the newest release may have another
major version or collation library than the one that wrote the data. The `init` hooks of these
packages refuse such data by the same rules.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from steadlib.errors import SteadError
from steadlib.files import open_regular

# This file names the collation library in a PostgreSQL package, and in the data that it creates.
# Packages and data from Debian have none.
COLLATION_FILE: Final = "STEAD_COLLATION"
# A file with this prefix and a major version allows that version of Redis to convert the data.
REDIS_CONSENT_PREFIX: Final = "convert-to-"
REDIS_VERSION: Final = re.compile(r"redis-ver.(\d+)\.", re.DOTALL)
HEADER_SIZE: Final = 64  # A Redis snapshot names its server's version in the first field.


def find_release_for_data(
    tree: InstalledTree, ident: Ident, service: str
) -> InstalledPackage | None:
    """Return the newest match that opens a service's data as it is, or else the newest match."""
    newest = tree.find(ident)
    if newest is None or ident.name not in {"postgresql", "redis"}:
        return newest
    # Other packages with these names, such as Habitat's, have their own rules for upgrades.
    if not any(dependency.name.startswith("conda-") for dependency in newest.metadata.deps):
        return newest
    data_dir = tree.root.service(service) / "data"
    matches = (package for package in reversed(tree.list(ident)) if _opens(package, data_dir))
    return next(matches, newest)


def _opens(package: InstalledPackage, data_dir: Path) -> bool:
    major = get_major_version(package.ident)
    if package.ident.name == "redis":
        with suppress(OSError):
            if (data_dir / f"{REDIS_CONSENT_PREFIX}{major}").exists():
                return True
        return read_redis_version(data_dir / "dump.rdb") == major
    written = [_read_header(data_dir / "pgdata" / name) for name in ("PG_VERSION", COLLATION_FILE)]
    return written == [major, _read_header(package.path / COLLATION_FILE)]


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
