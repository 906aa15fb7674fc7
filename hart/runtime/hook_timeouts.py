"""Parse and resolve hook timeouts from `[timeouts]` in service.toml and `--hook-timeout`.

Timeouts are in seconds, and 0 means no limit. The operator's value overrides the package's value,
which overrides the default. `init` and `release` have no limit by default, because killing a
database migration can corrupt data.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from steadlib.errors import FormatError
from steadlib.fields import is_seconds
from steadlib.limits import HOOK_TIMEOUTS_S

TIMEOUT_MAX_S: Final = 30 * 86_400.0  # One month. A longer timeout is assumed to be a typo.
UNLIMITED_HOOKS: Final = frozenset({"init", "release"})
# The hooks that accept a timeout. `run` does not, because it is the service itself.
TIMED_HOOKS: Final = tuple(sorted({*HOOK_TIMEOUTS_S, *UNLIMITED_HOOKS, "uninstall"}))


def parse_timeouts(table: object, *, subject: str) -> dict[str, float]:
    """Parse a `[timeouts]` table, or raise FormatError."""
    if not isinstance(table, Mapping):
        raise FormatError(
            subject,
            "timeouts is not a table",
            next="write a [timeouts] table with hook names as keys, for example init = 3600",
        )
    return {
        str(name): _validate_seconds(str(name), value, subject=f"{subject} [timeouts]")
        for name, value in table.items()
    }


def resolve_timeout_s(hook: str, *levels: Mapping[str, float]) -> float | None:
    """Return a hook's timeout in seconds, or None if there is no limit.

    The first mapping in `levels` that contains the hook takes precedence.
    """
    for level in levels:
        if hook in level:
            return level[hook] or None  # 0 means no limit.
    if hook in UNLIMITED_HOOKS:
        return None
    # `uninstall` has no default timeout of its own, and uses that of `install`.
    return HOOK_TIMEOUTS_S.get(hook, HOOK_TIMEOUTS_S["install"])


def _validate_seconds(name: str, value: Any, *, subject: str) -> float:
    if name not in TIMED_HOOKS:
        raise _build_unknown_hook_error(name, subject)
    if not is_seconds(value, TIMEOUT_MAX_S):
        raise FormatError(
            subject,
            f"{name} is not a number of seconds from 0 to {TIMEOUT_MAX_S:.0f}; 0 means no limit",
        )
    return float(value)


def _build_unknown_hook_error(name: str, subject: str) -> FormatError:
    return FormatError(
        subject,
        f"{name!r} is not a hook with a timeout",
        next=f"use one of {', '.join(TIMED_HOOKS)}",
    )
