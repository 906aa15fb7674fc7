"""Derive the health of a process from consecutive health check results.

A process becomes unhealthy after `failures` consecutive failed checks and recovers after
`successes` consecutive passed checks. A process that was never unhealthy becomes healthy with its
first passed check. An unknown result, such as a timeout or a check that could not run, counts as a
failure.

probes.py interprets the responses, and state.py handles unhealthy services.
"""

from __future__ import annotations

from msgspec import Struct

from supervisor.model.lifecycle.events import Check, ServiceHealth

# A warning counts as a pass but is shown to the user.
PASSING_RESULTS = frozenset({Check.OK, Check.WARNING})


class HealthCounters(Struct, frozen=True, kw_only=True):
    """The health check counters of one process.

    A passed check resets `consecutive_failures` and a failed one resets `consecutive_passes`, so
    one of them is always 0. `count` is the total number of checks, and `has_passed` is true once
    the process has passed a check.
    """

    health: ServiceHealth = ServiceHealth.UNKNOWN
    last_result: Check | None = None
    consecutive_passes: int = 0
    consecutive_failures: int = 0
    count: int = 0
    has_passed: bool = False

    def add_result(self, check: Check, *, failures: int, successes: int) -> HealthCounters:
        """Return the counters and health after one more result."""
        if check in PASSING_RESULTS:
            passes_in_row = self.consecutive_passes + 1
            is_healthy = self.health is not ServiceHealth.UNHEALTHY or passes_in_row >= successes
            return HealthCounters(
                health=ServiceHealth.HEALTHY if is_healthy else self.health,
                last_result=check,
                consecutive_passes=passes_in_row,
                count=self.count + 1,
                has_passed=True,
            )
        failures_in_row = self.consecutive_failures + 1
        health = ServiceHealth.UNHEALTHY if failures_in_row >= failures else self.health
        return HealthCounters(
            health=health,
            last_result=check,
            consecutive_failures=failures_in_row,
            count=self.count + 1,
            has_passed=self.has_passed,
        )


NO_CHECKS = HealthCounters()
