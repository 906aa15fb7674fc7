"""Mark restored data as belonging to the major version of the server that has loaded it.

The database packages refuse to start with data from another version or collation library. After a
restore, the data is known to fit, so this module writes the marker files that their hooks look for.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import (
    COLLATION_FILE,
    EXTENSIONS_FILE,
    REDIS_CONSENT_PREFIX,
    get_major_version,
    read_redis_version,
)
from supervisor.backups.database_backups import postgresql, redis
from supervisor.backups.programs import ProgramRunner

DUMPED_VERSION: Final = re.compile(r"Dumped from database version: (\d+)")


def adopt_data(runner: ProgramRunner, package: InstalledPackage, dump: Path) -> list[str]:
    """Make the package accept the data in `runner.directory`, and describe a change of version."""
    kind, major = package.ident.name, get_major_version(package.ident)
    written = ""
    if kind == "postgresql":
        for name in (COLLATION_FILE, EXTENSIONS_FILE):
            if (package.path / name).exists():
                target = f"{postgresql.DATA_SUBDIRECTORY}/{name}"
                runner.run(*postgresql.WRITE_PRIVATE_FILE, target, source=package.path / name)
        if (archive := dump / "0.dump").exists():
            listing = runner.try_run("pg_restore", "--list", source=archive).text
            written = match[1] if (match := DUMPED_VERSION.search(listing)) else ""
    elif kind == "redis":
        written = read_redis_version(runner.directory / redis.SNAPSHOT_FILE)
    if written in {"", major}:
        return []
    if kind == "redis":
        runner.run("touch", f"{REDIS_CONSENT_PREFIX}{major}")
    title = BACKING_SERVICES[kind].title
    return [f"load the data of {title} {written} into {title} {major}"]
