"""Extend deadlines by the time during which the supervisor was stalled.

A supervisor stalls when it is paused, swapped out or blocked on disk I/O. Its services may keep
running in the meantime, so its last observations are stale. Code that waits for a deadline reads
the clock at least every STALL_POLL_S and treats a much longer gap as a stall.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from steadlib.limits import STALL_GRACE_S, STALL_POLL_S

# A timer that is this late indicates a stall. A busy host causes shorter delays.
STALL_MIN_S: Final = 1.0
# The number of grace periods per deadline is limited so that repeated stalls cannot keep a bad
# release running.
STALL_GRACES_MAX: Final = 3


def measure_stall(gap_s: float, expected_s: float = STALL_POLL_S) -> float:
    """Return the duration of the stall between two clock readings, or 0 if there was none."""
    late_s = gap_s - expected_s
    return late_s if late_s >= STALL_MIN_S else 0.0


class StallAllowance(Struct):
    """The extra time that one deadline gets after stalls."""

    graces_left: int = STALL_GRACES_MAX

    def postpone(self, deadline: float, stalled_s: float, now: float) -> float:
        """Return the deadline extended by a stall, leaving enough time for a new probe.

        Only the first few stalls get that grace period, so the deadline expires even if stalls
        continue.
        """
        deadline += stalled_s
        if self.graces_left and deadline < now + STALL_GRACE_S:
            self.graces_left -= 1
            return now + STALL_GRACE_S
        return deadline
