"""Validate changes to channels, which are named sets of an origin's packages.

The rules match those of Habitat's Builder:

- Every origin has the channels `unstable` and `stable`, which cannot be deleted.
- Every published package is in `unstable` and cannot be demoted from it.
- Channels whose names start with `bldr-` belong to build groups and are listed only on request.

Version 2 of Habitat's client reads from `base` by default. If an origin has no such channel, the
depot serves `stable` instead.

Access control is in depot/server/access.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from steadlib.errors import DeniedError, FormatError, UsageError

UNSTABLE: Final = "unstable"
STABLE: Final = "stable"
BASE: Final = "base"
PERMANENT_CHANNELS: Final = (UNSTABLE, STABLE)

# Up to 255 characters, starting with a letter or digit, such as "stable" or "rc-1.2".
NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,254}")


def check_name(name: str) -> str:
    """Return `name` if it is a valid channel name, and raise FormatError otherwise."""
    if not NAME_PATTERN.fullmatch(name):
        raise FormatError(
            f"channel {name!r}",
            "is not a valid channel name",
            next="use letters, digits, `-`, `_` and `.`",
        )
    return name


def check_delete(name: str) -> None:
    """Raise DeniedError if the channel is one of the two that cannot be deleted."""
    if name in PERMANENT_CHANNELS:
        if name == UNSTABLE:
            advice = "to delete a release: stead pkg delete RELEASE"
        else:
            advice = f"to remove a release from the channel: stead pkg demote RELEASE {name}"
        raise DeniedError(
            f"channel {name}",
            "is a built-in channel and cannot be deleted",
            next=advice,
            status=403,
        )


def check_demote(name: str) -> None:
    """Raise DeniedError for `unstable`, which must contain every published package."""
    if name == UNSTABLE:
        raise DeniedError(
            f"channel {name}",
            "packages cannot be demoted from this channel, because it contains every published "
            "package",
            status=403,
        )


def check_promote_all(source: str, target: str) -> None:
    """Raise UsageError unless all packages in `source` can be promoted to `target`."""
    if source == target or target == UNSTABLE:
        raise UsageError(
            f"channel {target}",
            f"cannot be the target of a bulk promotion from {source}: the target must differ from "
            "the source and cannot be unstable, which already contains every package",
            next="choose another target channel",
        )


def check_demote_all(source: str, target: str) -> None:
    """Raise UsageError unless all packages in `source` can be demoted from `target`."""
    if source == target or UNSTABLE in (source, target):
        raise UsageError(
            f"channel {target}",
            f"cannot be the target of a bulk demotion of the packages in {source}: the two "
            "channels must differ, and neither can be unstable",
            next="choose another channel",
        )


def list_visible_names(names: Iterable[str], *, sandbox: bool) -> list[str]:
    """Sort channel names in byte order, omitting `bldr-*` unless `sandbox` is true."""
    return sorted(name for name in names if sandbox or not name.startswith("bldr-"))
