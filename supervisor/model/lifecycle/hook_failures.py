"""Track the repeated hook failures of a running service without flooding the journal.

The first failure in a series is logged. After that, only a failure with a different reason and the
eventual success are logged. Numbers, such as times, are ignored when reasons are compared.

Probe hooks and hooks that the state machine waits for are not tracked, because the service's state
already shows their results.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

NUMBER: Final = re.compile(r"\d+")
CONSEQUENCES: Final[Mapping[str, str]] = MappingProxyType(  # The consequence of a failure, by hook.
    {
        "post-run": "the hook will be retried",
        "file-updated": "the service might not be using its new files",
        "suitability": "this member gets the lowest priority in leader elections",
    }
)


class HookFailures:
    """The repeated failures of one service's hooks."""

    def __init__(self) -> None:
        # The number of consecutive failures and the latest reason, by hook.
        self._failures: dict[str, tuple[int, str]] = {}

    def record_result(self, hook: str, reason: str, *, ok: bool) -> str:
        """Record a hook's result and return the line to log, or "" if there is none."""
        if hook not in CONSEQUENCES:
            return ""
        count, previous_reason = self._failures.get(hook, (0, ""))
        if ok:
            self._failures.pop(hook, None)
            if not count:
                return ""
            return f"the {hook} hook succeeded after {_format_failure_count(count)}"
        self._failures[hook] = count + 1, reason
        if NUMBER.sub("#", reason) == NUMBER.sub("#", previous_reason):
            return ""
        return f"the {hook} hook {reason}; {CONSEQUENCES[hook]}"

    def clear(self) -> None:
        """Clear the failures after the process has exited."""
        self._failures.clear()

    @property
    def failure_summary(self) -> str:
        """A summary of the hooks that are currently failing, or "" if there are none."""
        return "; ".join(
            f"the {hook} hook {reason} ({_format_failure_count(count)}); {CONSEQUENCES[hook]}"
            for hook, (count, reason) in self._failures.items()
        )


def _format_failure_count(count: int) -> str:
    noun = "failures" if count > 1 else "failure"
    return f"{count} {noun}"
