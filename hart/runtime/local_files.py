"""Find the files that an application keeps on its host, which would differ between two hosts."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

from hart.image.settings import read_image_settings
from hart.metafiles import Metadata
from hart.toml import loads
from steadlib.fields import Fields
from steadlib.listing import summarize_names

# For example, `app.db` or `db.sqlite3-wal`.
SQLITE_FILE: Final = re.compile(r"\.(?:db|sqlite3?)(?:-wal|-shm|-journal)?$")
# A database in such a directory is a visitor's file, which the application does not open.
UPLOAD_DIRECTORY: Final = re.compile(r"(?:^|/)(?:uploads?|media|attachments|imports?)/")
SQL_SERVERS: Final = frozenset({"postgresql", "mariadb"})  # They take the place of such a file.
# Captures `uploads` in `{{pkg.svc_data_path}}/uploads`.
DATA_PATH: Final = re.compile(r"pkg\.svc_data_path\s*\}\}[\"']?/([\w.@+-][\w./@+-]*)")
# Captures `DATA_DIR` in `DATA_DIR={{sh pkg.svc_data_path}}`, unless the line is a comment.
DATA_VARIABLE: Final = re.compile(
    r"^[^#\n]*?\b(\w+)=[\"']?\{\{[\w ]*pkg\.svc_data_path\s*\}\}(?![\"']?/)", re.MULTILINE
)
# Matches `.first/`, where Stead records the directory's initial contents, an image's list of
# volumes, the caches and histories that programs leave in any home directory, and the PID files and
# sockets that they delete when they exit.
NOT_DATA: Final = re.compile(r"\.(?:first|cache|npm)/|\.\w+_history$|\.volumes$|.*\.(?:pid|sock)$")
# The working directory of a restore, inside a data directory that is on a separate disk.
WORK_DIR_NAME: Final = ".stead"
NON_DATA_ENTRIES: Final = (WORK_DIR_NAME, "lost+found")
# While a service keeps its files on a share, this file in its directory has their path there.
SHARE_FILE: Final = ".share"


def is_on_share(service_dir: Path) -> bool:
    """Return whether a service, even an unloaded one, may have a share as its data directory."""
    return os.path.lexists(service_dir / SHARE_FILE)


def is_data_dir_empty(directory: Path) -> bool:
    """Return whether a data directory is empty or missing. An unreadable one is neither."""
    try:
        with os.scandir(directory) as entries:
            return all(entry.name in NON_DATA_ENTRIES for entry in entries)
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def find_data_paths(templates: Iterable[str]) -> list[str]:
    """Return the data directory paths that hook or configuration templates refer to."""
    lines = (
        line
        for template in templates
        for line in template.splitlines()
        if not line.lstrip().startswith("#")
    )
    return sorted(
        {path for line in lines for path in DATA_PATH.findall(line) if not NOT_DATA.match(path)}
    )


def has_data_variable(script: str) -> bool:
    """Return whether a script passes the whole data directory on, other than as the home."""
    return any(name != "HOME" for name in DATA_VARIABLE.findall(script))


def list_declared_data(metadata: Metadata) -> list[str]:
    """Return the paths that a plan lists in `data`, or as the volumes of its image."""
    subject = str(metadata.ident)
    service = Fields(loads(metadata.service or "", thing=subject), subject)
    image = read_image_settings(metadata)
    return [*service.texts("data", []), *([*image.volumes, *image.data_files] if image else [])]


def select_used_paths(paths: Iterable[str], servers: Collection[str]) -> list[str]:
    """Return the paths, without the SQLite files of an application that has a database server.

    It has probably stopped using those.
    """
    has_server = not SQL_SERVERS.isdisjoint(servers)
    names = dict.fromkeys(path.removeprefix("app/") for path in paths)
    return [name for name in names if not (has_server and SQLITE_FILE.search(name))]


def describe_split(paths: Sequence[str], host_count: int) -> str:
    return (
        f"stores data in {summarize_names(paths)}, so each of the {host_count} hosts would have "
        "different data"
    )
