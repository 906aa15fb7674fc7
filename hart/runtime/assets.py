"""Parse `[assets]` in service.toml, which locates a package's scripts and stylesheets.

Each entry maps a URL path to a directory in the package:

    "/assets" = "app/dist/assets"

The reverse proxy keeps serving these files for a while after their release has been replaced.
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


def parse_assets(settings: Mapping[str, object], *, subject: str) -> dict[str, str]:
    """Return the asset directories by URL path, without trailing slashes.

    Raise FormatError if the table is invalid.
    """
    table = Fields(settings.get("assets", {}), f"{subject}, assets")
    if len(table.table) > ASSET_DIRECTORIES_MAX:
        raise FormatError(subject, f"assets has more than {ASSET_DIRECTORIES_MAX} directories")
    for path in table.table:
        if not URL_PATH_PATTERN.fullmatch(path):
            raise FormatError(subject, f'{path[:80]!r} is not a URL path, such as "/assets"')
        if not DIRECTORY_PATTERN.fullmatch(directory := table.text(path)):
            raise FormatError(
                subject,
                f'{directory[:80]!r} is not a directory in the package, such as "app/dist/assets"',
            )
    return {path.rstrip("/") or "/": table.text(path).rstrip("/") for path in table.table}
