"""Detect gateway certificates and operator tokens that are about to expire.

An event is raised each time the remaining lifetime crosses one of the WARN_S thresholds. A
credential that was issued with a shorter lifetime does not trigger that threshold.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

DAY_S: Final = 86_400.0
WARN_S: Final = (14 * DAY_S, 2 * DAY_S)


def iter_expiring(
    expiry_times: Mapping[str, float], before_s: float, now_s: float
) -> Iterator[tuple[str, float]]:
    """Yield (name, expiry time) for each credential that crossed a threshold since `before_s`.

    `expiry_times` maps names to expiry times as they were known at `before_s`. Times are Unix
    timestamps.
    """
    for name, expires_at in expiry_times.items():
        if any(before_s < expires_at - threshold_s <= now_s for threshold_s in WARN_S):
            yield name, expires_at
