"""Decide when a service has begun to fail many requests, and when it has recovered.

Both decisions are cumulative sum (CUSUM) tests. They depend on the number of requests and not on
time, so they work at any request rate.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from supervisor.model.traffic.evidence import BROKEN_RATE, compare_rates, discount_single_client
from supervisor.model.traffic.responses import NO_RESPONSES, Responses

TOLERATED_RATE: Final = 0.05
# A log-likelihood ratio of about 20,000 to 1. Eight failed requests in a row exceed it.
CHANGE_SCORE: Final = 10.0
FAILING_RATE_MAX: Final = 0.9  # With this limit, five successful requests end a total outage.


@dataclass(slots=True)
class Recovery:
    """A test of whether the error rate has fallen from that of `failing` to `normal_rate`."""

    failing: Responses
    normal_rate: float
    _since_failing: Responses = NO_RESPONSES

    def update(self, added: Responses) -> bool:
        """Count further responses, and return whether the service has recovered."""
        self._since_failing += added
        failing_rate = min(self.failing.error_rate, FAILING_RATE_MAX)
        if failing_rate <= self.normal_rate:
            return True
        score = compare_rates(self._since_failing, self.normal_rate, failing_rate)
        if score <= 0:
            self.failing += self._since_failing
            self._since_failing = NO_RESPONSES
        return score >= CHANGE_SCORE


class OutageDetector:
    """A test of whether a service fails many requests, whatever the cause."""

    def __init__(self) -> None:
        self._suspect = NO_RESPONSES  # The responses since the errors began.
        self._recovery: Recovery | None = None

    @property
    def failing(self) -> Responses | None:
        """The responses during the current outage, if there is one."""
        return self._recovery.failing if self._recovery is not None else None

    def update(self, added: Responses, history: Responses) -> None:
        """Count further responses. `history` shows which clients the service usually has."""
        if self._recovery is not None:
            if self._recovery.update(added):
                self._recovery = None
            return
        self._suspect += added
        counted = discount_single_client(self._suspect, history)
        score = compare_rates(counted, BROKEN_RATE, TOLERATED_RATE)
        if score >= CHANGE_SCORE:
            self._recovery = Recovery(self._suspect, TOLERATED_RATE)
        is_normal = compare_rates(self._suspect, BROKEN_RATE, TOLERATED_RATE) <= 0
        if is_normal or abs(score) >= CHANGE_SCORE:
            self._suspect = NO_RESPONSES
