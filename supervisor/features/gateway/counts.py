"""Counters for the metrics of the gateway, which is the supervisor's HTTP server.

They track requests, refused connections, and event loop lag, which delays every service.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import Counter
from typing import Final

from msgspec import Struct, field

from steadlib.server.connection_slots import Refusal

LAG_PERIOD_S: Final = 1.0
AFTER_TICK_S: Final = 1e-4  # An offset that makes the timer fire after others due at the same tick.
BUCKET_BOUNDS_S: Final = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0)


class LagHistogram:
    """A histogram of event loop lag.

    A timer is scheduled every LAG_PERIOD_S seconds and its delay is recorded. `counts[i]` is the
    number of measurements in the bucket that ends at `BUCKET_BOUNDS_S[i]`, and the last element
    counts larger values. `total_s` is the sum of all measurements.
    """

    def __init__(self) -> None:
        self.counts = [0] * (len(BUCKET_BOUNDS_S) + 1)
        self.total_s = 0.0
        self._timer: asyncio.Handle | None = None

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        next_period = loop.time() // LAG_PERIOD_S + 1
        due = next_period * LAG_PERIOD_S + AFTER_TICK_S
        self._timer = loop.call_at(due, self._schedule_measurement, due)

    def _schedule_measurement(self, due: float) -> None:
        """Defer the measurement, so that it includes the periodic tasks due at the same time."""
        self._timer = asyncio.get_running_loop().call_soon(self._measure, due)

    def _measure(self, due: float) -> None:
        self.record(max(0.0, asyncio.get_running_loop().time() - due))
        self.start()

    def record(self, lag_s: float) -> None:
        self.counts[bisect_left(BUCKET_BOUNDS_S, lag_s)] += 1
        self.total_s += lag_s

    def cumulative(self) -> list[tuple[str, float]]:
        """Return (upper bound, cumulative count) pairs for a Prometheus histogram."""
        bounds = [*(str(bound) for bound in BUCKET_BOUNDS_S), "+Inf"]
        return [
            (bound, float(sum(self.counts[: number + 1]))) for number, bound in enumerate(bounds)
        ]

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


class GatewayCounts(Struct):
    """The metrics that the gateway collects about itself.

    `requests` is keyed by route and status. `refused` counts connections that exceeded a limit or
    failed the TLS handshake. `certificate_expiry` is the current certificate's expiry as a Unix
    timestamp, or 0 if there is no certificate.
    """

    requests: Counter[tuple[str, int]] = field(default_factory=Counter)
    refused: int = 0
    certificate_expiry: float = 0.0
    lag: LagHistogram = field(default_factory=LagHistogram)

    def count_refusal(self, _: Refusal) -> None:
        self.refused += 1

    def set_certificate_expiry(self, expiry: float) -> None:
        self.certificate_expiry = expiry
