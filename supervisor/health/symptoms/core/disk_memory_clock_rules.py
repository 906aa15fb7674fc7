"""Detect and encode a host's disk, memory and clock problems.

While it has any, the host publishes them to the ring as `member/<id>/troubles`:

    {"rows": [{"kind", "group", "trouble"}, ...]}

`troubles` and `trouble` are the stored names for problems. A `trouble` holds the problem's reason
and start time.

To avoid flapping, a shortage begins below a threshold and ends only at twice that threshold.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Final

from steadlib.cli.duration import describe_duration
from steadlib.errors import InputError
from steadlib.limits import FACT_NAME_MAX, GIB, MIB, RING_FACT_MAX
from steadlib.sizes import format_size
from steadlib.wire import decode_map, encode
from supervisor.base.text import one_line
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.facts import encode_failure, parse_failure
from supervisor.model.symptom import IncidentKind

FACT_NAME: Final = "troubles"  # The name of the record that each host publishes.
MAX_ROWS: Final = 8  # The number of rows that fit in one gossip record.
LOW_SHARE: Final = 0.03  # The free fraction below which disk space or memory is low.
DISK_LOW: Final = 1 * GIB  # A disk with more free space than this is never considered full.
MEMORY_LOW: Final = 256 * MIB
INODES_LOW: Final = 1000
CLOCK_JUMP_S: Final = 60.0
# How long a service counts as out of memory after an OOM kill. A leak takes time to cause the next
# kill.
OOM_PERIOD_S: Final = 3600.0
# The keys are (kind, service group). The group is empty for host-wide problems.
HostProblems = Mapping[tuple[IncidentKind, str], ServiceFailure]


def is_low(free: int, total: int, threshold: int, *, was_low: bool) -> bool:
    return free < min(threshold, total * LOW_SHARE) * (2 if was_low else 1)


def describe_low_disk(path: str, *, free: int, size: int, inodes: int | None, was_low: bool) -> str:
    """Describe why a disk is nearly full, or return "" if it is not.

    `inodes` is the number of free inodes, or None if the file system does not count them. `was_low`
    is true if the previous check found the disk full.
    """
    if is_low(free, size, DISK_LOW, was_low=was_low):
        return f"{path} has {format_size(free)} of {format_size(size)} free"
    inode_threshold = 2 * INODES_LOW if was_low else INODES_LOW
    if inodes is not None and inodes < inode_threshold:
        return f"{path} has {inodes} inodes free"
    return ""


def describe_low_memory(*, available: int, size: int, was_low: bool) -> str:
    if is_low(available, size, MEMORY_LOW, was_low=was_low):
        return f"{format_size(available)} of {format_size(size)} are available"
    return ""


def describe_clock_jump(jump_s: float) -> str:
    """Describe a clock jump, or return "" if it is too small to matter.

    `jump_s` is measured since the supervisor started or the kernel last reported a synchronized
    clock.
    """
    if abs(jump_s) >= CLOCK_JUMP_S:
        direction = "forward" if jump_s > 0 else "back"
        duration = describe_duration(round(abs(jump_s)))
        return f"the clock jumped {direction} by {duration} and is not synchronized"
    return ""


def update_problems(
    before: HostProblems, reasons: Mapping[tuple[IncidentKind, str], str], now: float
) -> HostProblems:
    """Return the current problems, given the previous ones and the latest reasons.

    An ongoing problem keeps its original text, so that no update has to be gossiped.
    """
    return {
        key: before.get(key) or ServiceFailure(reason=reason, since=round(now))
        for key, reason in reasons.items()
        if reason
    }


def encode_problems(problems: HostProblems) -> bytes:
    rows = [
        {"kind": str(kind), "group": group, "trouble": encode_failure(failure)}
        for (kind, group), failure in problems.items()
    ]
    return encode({"rows": rows[:MAX_ROWS]})


@lru_cache(maxsize=1024)
def decode_problems(body: bytes) -> HostProblems:
    """Decode a host's problems, skipping invalid rows and kinds from newer versions."""
    problems: dict[tuple[IncidentKind, str], ServiceFailure] = {}
    with suppress(InputError):
        rows = decode_map(body, subject=FACT_NAME, limit=RING_FACT_MAX).get("rows")
        if not isinstance(rows, list):
            return problems
        for row in rows:
            if not isinstance(row, dict) or row.get("kind") not in list(IncidentKind):
                continue
            failure = parse_failure(row, FACT_NAME)
            if failure is not None:
                group = one_line(row.get("group"), 2 * FACT_NAME_MAX)
                problems[IncidentKind(row["kind"]), group] = failure
    return problems
