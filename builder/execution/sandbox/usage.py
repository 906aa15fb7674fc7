"""Check a step's resource usage against the plan's limits."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from builder.plan.build_settings import BuildLimits
from hart.runtime.resource_limits import format_amount
from steadlib.limits import MIB

# The disk space that a step must leave free for the host's services and logs.
STEP_DISK_RESERVE: Final = 256 * MIB


class Usage(Struct, frozen=True, kw_only=True):
    """A snapshot of a step's resource usage.

    `written` is the decrease in free disk space since the step started, and `free` is the remaining
    space. Both are in bytes.
    """

    memory: int = 0
    pids: int = 0
    output: int = 0
    written: int = 0
    free: int = STEP_DISK_RESERVE


class ExceededError(Exception):
    """A step exceeded a resource limit. `key` is the limit's name in [build.limits]."""

    def __init__(self, cause: str, key: str) -> None:
        super().__init__(cause)
        self.cause = cause
        self.key = key


def check_usage(limits: BuildLimits, usage: Usage) -> None:
    """Raise ExceededError for the first limit that is exceeded."""
    if usage.pids >= limits.pids:
        raise ExceededError(f"ran {limits.pids} processes at once", "pids")
    if limits.memory is not None and usage.memory > limits.memory:
        raise ExceededError(
            f"used more than {format_amount('memory', limits.memory)} of memory", "memory"
        )
    if usage.output > limits.output:
        raise ExceededError(f"printed more than {format_amount('memory', limits.output)}", "output")
    if limits.disk is not None and usage.written > limits.disk:
        raise ExceededError(f"wrote more than {format_amount('memory', limits.disk)}", "disk")
    # Blame the step for a full disk only if it wrote more than the reserve itself.
    if usage.free < STEP_DISK_RESERVE < usage.written:
        raise ExceededError(
            f"filled the disk: only {format_amount('memory', max(usage.free, 1))} left", "disk"
        )
