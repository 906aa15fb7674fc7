"""Benchmark measurements, and the function that reports them to `make benchmarks`."""

from __future__ import annotations

import json
import os
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Final

# The environment variable that names the output file, which has one JSON line per measurement.
OUTPUT_FILE_VARIABLE: Final = "BENCHMARK_FIGURES"
RATIO: Final = "\N{MULTIPLICATION SIGN}"  # The unit of a ratio to a baseline.
# With too few samples, the range is assumed to be at least this fraction of the median.
ASSUMED_NOISE: Final = 0.1
MIN_SAMPLES_FOR_RANGE: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The summarized samples of one measured quantity, with an optional goal.

    `processor` is the median CPU time of a sample, formatted with its unit. It is empty if the CPU
    time is unknown or is itself the measured quantity. `load` is the one-minute load average.
    `sides` holds the formatted medians of Stead and of its peer, if the measurement is their ratio.
    """

    name: str
    unit: str
    median: float
    low: float
    high: float
    count: int
    at_most: float | None = None
    at_least: float | None = None  # If this is set, higher values are better.
    processor: str = ""
    load: float = 0.0
    sides: list[str] | None = None

    @property
    def range(self) -> float:
        return (
            self.high - self.low
            if self.count >= MIN_SAMPLES_FOR_RANGE
            else max(self.high - self.low, ASSUMED_NOISE * self.median)
        )

    @property
    def misses_goal(self) -> bool:
        return (self.at_most is not None and self.median > self.at_most) or (
            self.at_least is not None and self.median < self.at_least
        )

    def is_worse_than(self, previous: Measurement) -> bool:
        """Return whether the median regressed by more than both ranges and the 1% rounding."""
        regression = (
            self.median - previous.median
            if self.at_least is None
            else previous.median - self.median
        )
        return regression > max(self.range, previous.range, previous.median / 100)


def format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def format_sides(pairs: Iterable[Sequence[float]], unit: str) -> list[str]:
    """Return the medians of pairs of samples, which have Stead's first and the peer's second."""
    return [f"{format_number(statistics.median(side))} {unit}" for side in zip(*pairs, strict=True)]


def record(
    name: str,
    samples: Iterable[float],
    unit: str,
    *,
    at_most: float | None = None,
    at_least: float | None = None,
    processor: str = "",
    sides: list[str] | None = None,
) -> None:
    """Report a measurement to `make benchmarks`. Do nothing if the benchmark was run directly."""
    sorted_samples = sorted(samples)
    if not sorted_samples or not (path := os.environ.get(OUTPUT_FILE_VARIABLE)):
        return
    median, low, high = (
        float(f"{value:.4g}")
        for value in (statistics.median(sorted_samples), sorted_samples[0], sorted_samples[-1])
    )
    measurement = Measurement(
        name=name,
        unit=unit,
        median=median,
        low=low,
        high=high,
        count=len(sorted_samples),
        at_most=at_most,
        at_least=at_least,
        processor=processor,
        load=round(os.getloadavg()[0], 1),
        sides=sides,
    )
    with open(path, "a") as file:
        print(json.dumps(asdict(measurement)), file=file)
