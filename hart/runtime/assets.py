"""Parse `[assets]` and `[static]` in service.toml, which locate a package's public files.

Each entry maps a URL path to a directory in the package:

    "/assets" = "app/dist/assets"

The reverse proxy serves `[static]` in place of the application. The application serves `[assets]`
itself, and the proxy keeps serving them for a while after their release has been replaced.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from steadlib.errors import FormatError
from steadlib.fields import Fields

# Directories per package. The reverse proxy searches each one for files that the service does not
# have.
ASSET_DIRECTORIES_MAX: Final = 16
# One path segment, other than `.` and `..`.
SEGMENT_PATTERN: Final = r"(?!\.\.?(?:/|$))[\w@+~.-]+"
# An absolute path, such as `/`, `/assets` or `/static/js/`.
URL_PATH_PATTERN: Final = re.compile(rf"/(?:{SEGMENT_PATTERN}/?)?|(?:/{SEGMENT_PATTERN})+/?")
# A relative path, such as `app/dist/assets`.
DIRECTORY_PATTERN: Final = re.compile(rf"{SEGMENT_PATTERN}(?:/{SEGMENT_PATTERN})*/?")


def parse_assets(
    settings: Mapping[str, object], *, subject: str, key: str = "assets"
) -> dict[str, str]:
    """Return the directories of the table `key` by URL path, without trailing slashes.

    Raise FormatError if the table is invalid.
    """
    table = Fields(settings.get(key, {}), f"{subject}, {key}")
    if len(table.table) > ASSET_DIRECTORIES_MAX:
        raise FormatError(subject, f"{key} has more than {ASSET_DIRECTORIES_MAX} directories")
    for path in table.table:
        if not URL_PATH_PATTERN.fullmatch(path):
            raise FormatError(subject, f'{path[:80]!r} is not a URL path, such as "/assets"')
        if not DIRECTORY_PATTERN.fullmatch(directory := table.text(path)):
            raise FormatError(
                subject,
                f'{directory[:80]!r} is not a directory in the package, such as "app/dist/assets"',
            )
    return {path.rstrip("/") or "/": table.text(path).rstrip("/") for path in table.table}
