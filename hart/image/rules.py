"""Tell an image's data from its other writes, and choose the settings that would keep the data.

A file is data if it looks like a database or a generated key, if it is new in a directory with a
name such as `uploads`, or if it was written after the image had started. Caches, logs, temporary
files and code are not. An entry point is assumed to write its other files again at each start.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from pathlib import PurePosixPath
from typing import Final

from msgspec import Struct

from hart.image.settings import is_storable_path, is_within
from steadlib.listing import summarize_names

CACHE_PATH: Final = re.compile(
    r"^/(?:run|var/(?:run|lock|log|lib/(?:nginx|apt|dpkg|rpm|logrotate))|lib/apk)/"
    r"|/(?:(?:[^/]*[._-])?caches?|__pycache__|\.npm|\.pm2|\.pki|framework/(?:views|sessions))/",
    re.IGNORECASE,
)
# Package managers write here. A volume would keep these files from being updated.
SOFTWARE_PATH: Final = re.compile(
    r"^/(?:usr/(?:local/)?)?(?:s?bin|lib\w*|include|share/(?:doc|man|locale))/"
    r"|^/etc/(?:[^/]+$|ssl/|apk/|apt/)|/(?:node_modules|site-packages|\.next)/"
)
TEMPORARY_PATH: Final = re.compile(
    r"/(?:te?mp|logs?|sessions|supervise)/"
    r"|(?:\.(?:log(?:\.\d+)?|pid|lock|pyc|class|tmp|cache)|_history)$",
    re.IGNORECASE,
)
JOURNAL_SUFFIX: Final = re.compile(r"-(?:wal|shm|journal)$")
DATABASE_NAME: Final = re.compile(
    r"(?:\.(?:db|sqlite3?|duckdb|bolt|rdb|aof|ibd|[lm]db|sst|wt)|/\d{6}\.log|/\.git/HEAD|/PG_VERSION|/(?:db|data)\.json)$"
)
DATA_DIRECTORY: Final = re.compile(
    r"(?:.*[._-])?(?:data|db|databases?|uploads?|media|attachments|storage)", re.IGNORECASE
)
UPLOAD_PATH: Final = re.compile(r"/(?:uploads?|attachments)/", re.IGNORECASE)
KEY_NAME: Final = re.compile(
    r"(?:secret|(?:encryption|master|session|jwt).?key)[^/]*$", re.IGNORECASE
)
ASSET_PATH: Final = re.compile(r"/(?:static(?:files)?|assets|dist|build|vendor)/")
# These directories are too general to be volumes.
SYSTEM_DIRECTORY: Final = re.compile(
    r"/(?:etc|tmp|root|home(?:/[^/]+)?|var(?:/lib|/tmp)?|usr(?:/local)?(?:/\w+)?)?"
)
PLACEHOLDER_NAME: Final = re.compile(r"\..*|readme.*", re.IGNORECASE)
CODE_NAME: Final = re.compile(
    r"(?!.*(?:config|settings)).*\.(?:py|[cm]?[jt]s|rb|php|sh|sql|jar|so|exs?)"
)


class Write(Struct, frozen=True, kw_only=True):
    """A file that an instance has created or changed outside its volumes."""

    path: str
    is_new: bool = True
    is_sqlite: bool = False
    is_after_start: bool = False


class Volumes(Struct, frozen=True, kw_only=True):
    """The paths of an image that are stored in the service's data directory."""

    directories: tuple[str, ...] = ()
    files: tuple[str, ...] = ()

    @property
    def paths(self) -> tuple[str, ...]:
        return (*self.directories, *self.files)

    def covers(self, path: str) -> bool:
        return is_within(path, *self.directories) or strip_journal_suffix(path) in self.files

    def format_settings(self) -> str:
        settings = {"volumes": self.directories, "data_files": self.files}
        return " and ".join(
            f"{key} = {json.dumps(paths, ensure_ascii=False)}"
            for key, paths in settings.items()
            if paths
        )


class UnsavedData(Struct, frozen=True, kw_only=True):
    """Data that no backup contains. `volumes` lists the paths that would keep it."""

    examples: tuple[str, ...]
    count: int
    volumes: Volumes

    @property
    def problem(self) -> str:
        names = summarize_names(self.examples, self.count, limit=len(self.examples))
        return f"has written data outside its volumes ({names})"

    @property
    def fix(self) -> str:
        return (
            f"to keep the files, extend [image] in the plan with {self.volumes.format_settings()} "
            "and deploy it; to let updates discard them, list the paths as `disposable` instead"
        )


def combine_volumes(*parts: Volumes, without: tuple[str, ...] = ()) -> Volumes:
    """Return the union of the parts, omitting the paths that lie in another one or in `without`."""
    directories = {path for part in parts for path in part.directories}
    directories = {path for path in directories if not is_within(path, *without)}
    files = {path for part in parts for path in part.files}
    return Volumes(
        directories=tuple(
            sorted(path for path in directories if not is_within(path, *directories - {path}))
        ),
        files=tuple(sorted(path for path in files if not is_within(path, *directories, *without))),
    )


def strip_journal_suffix(path: str) -> str:
    return JOURNAL_SUFFIX.sub("", path)


def is_database(write: Write) -> bool:
    return write.is_sqlite or bool(DATABASE_NAME.search(strip_journal_suffix(write.path)))


def is_data(write: Write) -> bool:
    *directories, name = write.path.split("/")
    if CACHE_PATH.search(write.path):
        return False
    if is_database(write) or (write.is_after_start and UPLOAD_PATH.search(write.path)):
        return True
    is_patched_code = not write.is_new and CODE_NAME.fullmatch(name)
    if is_patched_code or SOFTWARE_PATH.search(write.path):
        return False
    is_in_data_directory = any(map(DATA_DIRECTORY.fullmatch, directories))
    if TEMPORARY_PATH.search(name if is_in_data_directory else write.path):
        return False
    is_named_as_data = is_in_data_directory or bool(KEY_NAME.search(name))
    return write.is_after_start or (
        write.is_new and is_named_as_data and not ASSET_PATH.search(write.path)
    )


def suggest_volumes(
    paths: Iterable[str], iter_image_files: Callable[[str], Iterable[str]]
) -> Volumes:
    """Choose volumes for data files. `iter_image_files` yields the file names below a directory.

    A volume hides the files of later releases, so a directory with code is never chosen.
    """
    verdicts: dict[PurePosixPath, bool] = {}

    def can_be_volume(directory: PurePosixPath) -> bool:
        if directory not in verdicts:
            names = iter_image_files(str(directory))
            if SYSTEM_DIRECTORY.fullmatch(str(directory)) or not is_storable_path(str(directory)):
                verdicts[directory] = False
            elif DATA_DIRECTORY.fullmatch(directory.name):
                verdicts[directory] = not any(map(CODE_NAME.fullmatch, names))
            else:
                verdicts[directory] = all(map(PLACEHOLDER_NAME.fullmatch, names))
        return verdicts[directory]

    directories, files = set[str](), set[str]()
    for path in paths:
        if directory := next(filter(can_be_volume, reversed(PurePosixPath(path).parents)), None):
            directories.add(str(directory))
        elif is_storable_path(path):
            files.add(strip_journal_suffix(path))
    return combine_volumes(Volumes(directories=tuple(directories), files=tuple(files)))
