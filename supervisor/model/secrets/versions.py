"""Name the versions of a secret, so that no value has to overwrite another.

Version 0 of the key `db.password` has that name, and a later one is `db.password.v1767225600000`.
A configuration refers to one version. A new value therefore changes the configuration, and is
rolled out and rolled back with it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

VERSIONED_NAME: Final = re.compile(r"(?P<key>.+)\.v(?P<version>\d+)")
KEPT_VALUES: Final = 3  # The number of unused earlier values that each key keeps for a rollback.


def name_version(key: str, version: int) -> str:
    return f"{key}.v{version}" if version else key


def split_name(name: str) -> tuple[str, int]:
    """Return the key and the version of a stored value."""
    match = VERSIONED_NAME.fullmatch(name)
    return (match["key"], int(match["version"])) if match else (name, 0)


def choose_next_version(stored_names: Iterable[str], now_s: float) -> int:
    """Return a version that is higher than every stored one, even if a clock was ahead earlier.

    It is at least the time in milliseconds, so the name of a deleted value is not used again.
    """
    return max([round(now_s * 1000), *(split_name(name)[1] + 1 for name in stored_names)])
