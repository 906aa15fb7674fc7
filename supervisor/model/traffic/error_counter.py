"""Judge a Prometheus counter that a rollout watches for a service without the reverse proxy."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from supervisor.model.traffic.evidence import CLEAR_EVIDENCE, ErrorCounts, measure_evidence

SAMPLE_PATTERN: Final = re.compile(
    r"(?:[\w:]+[ \t]|[\w:]*[ \t]*\{.*\})[ \t]*(?:[-+.\d]|NaN|Inf).*", re.ASCII
)


def is_exposition(text: str) -> bool:
    """Return whether a response is in Prometheus's text format, judging by its first sample."""
    lines = (line for line in map(str.strip, text.splitlines()) if line and line[0] != "#")
    return SAMPLE_PATTERN.fullmatch(next(lines, "empty 0")) is not None


class Increase(NamedTuple):
    """The increase of a counter during a period. `has_samples` is false if it was absent."""

    errors: int
    seconds: float
    has_samples: bool = True


def describe_counter_regression(name: str, after: Increase, before: Increase) -> str:
    """Describe how much faster a counter grows after an update, or return "" if not clearly."""
    share = after.seconds / (after.seconds + before.seconds)
    if measure_evidence([ErrorCounts(share, after.errors, before.errors)]) < CLEAR_EVIDENCE:
        return ""
    return (
        f"{name} rose by {after.errors} in {after.seconds:.0f} s, compared with {before.errors} in "
        f"{before.seconds:.0f} s before the update"
    )
