"""The version of Stead.

This module is separate from about.py, whose imports would increase the memory use of the holder.
"""

from typing import Final

VERSION: Final = "0.6.0"  # This must match pyproject.toml.
OLDEST_VERSION: Final = "0.5.0"  # The oldest with which this one works. See version_check.py.
UPGRADE_THROUGH_OLDEST: Final = (
    f"upgrade it with Stead {OLDEST_VERSION} first; see Older versions in docs/guides/upgrade.md"
)


def is_too_old(version: str) -> bool:
    """Return whether a version precedes OLDEST_VERSION. An unknown or malformed one does not."""
    try:
        return _parse_major_and_minor(version) < _parse_major_and_minor(OLDEST_VERSION)
    except ValueError:
        return False


def is_oldest(version: str) -> bool:
    """Return whether a version is OLDEST_VERSION, or one of its patch releases."""
    return version.split(".")[:2] == OLDEST_VERSION.split(".")[:2]


def _parse_major_and_minor(version: str) -> tuple[int, int]:
    major, minor, *_ = version.split(".")
    return int(major), int(minor)
