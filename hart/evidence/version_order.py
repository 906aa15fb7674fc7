"""Order the versions of third-party software, in the way that most projects count.

The order is 1.1rc1 < 1.1 = 1.1.0 < 1.1a < 1.1w < 1.1za < 1.2, where a bare letter marks a patch
release, as in OpenSSL. Stead's own packages are ordered by hart/version.py.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

VERSION: Final = re.compile(r"(?:\d+:|v|go)?(\d{1,30}(?:\.\d{1,30})*)([\w.+~-]*)")
PRERELEASE: Final = re.compile(r"[-._]?(alpha|beta|canary|dev|pre|rc|snapshot|[abm](?=\d))|~")
PRERELEASE_RANKS: Final = {"dev": -5, "snapshot": -5, "alpha": -4, "a": -4, "beta": -3, "b": -3}
OTHER_PRERELEASE_RANK: Final = -1
DIGITS_MAX: Final = 20  # Numbers in a suffix are padded to this width, so that they sort as text.


class VersionKey(NamedTuple):
    """A sortable version. `rank` is negative for a prerelease, and `numbers` has no final zeros."""

    numbers: tuple[int, ...]
    rank: int
    suffix: str


def is_version(text: str) -> bool:
    return VERSION.fullmatch(text.lower()) is not None


def parse_upstream_version(text: str) -> VersionKey:
    """Return the sort key of a version. Raise ValueError if the text is not one."""
    match = VERSION.fullmatch(text.lower())
    if match is None:
        raise ValueError(text)
    numbers = tuple(map(int, re.sub(r"(?:\.0+)+$", "", match[1]).split(".")))
    rank, suffix = 0, match[2]
    if prerelease := PRERELEASE.match(suffix):
        rank = PRERELEASE_RANKS.get(prerelease[1], OTHER_PRERELEASE_RANK)
        suffix = suffix[prerelease.end() :]
    padded = re.sub(r"\d+", lambda digits: digits[0].zfill(DIGITS_MAX), suffix.lstrip("-._"))
    return VersionKey(numbers, rank, padded)
