"""Build time series from stored metrics, sum them across hosts and format them for display."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from steadlib.sizes import format_size
from supervisor.features.metrics.core.rows import VALUE_MAX, Cell

Values = Sequence[float | None]  # One value per time step, or None where nothing was measured.
Series = Mapping[str, Values]  # The keys are the names in METRICS.
SIGNIFICANT_DIGITS: Final = 3  # The number of significant digits to display.


def _format_number(value: float) -> str:
    if value >= 10 ** (SIGNIFICANT_DIGITS - 1):
        return f"{value:,.0f}"
    return f"{round(value, SIGNIFICANT_DIGITS):.{SIGNIFICANT_DIGITS}g}"


def _format_cores(value: float) -> str:
    number = _format_number(value)
    return "1 core" if number == "1" else f"{number} cores"


def _format_duration(value: float) -> str:
    return f"{_format_number(value)} s" if value >= 1 else f"{_format_number(value * 1000)} ms"


class MetricDefinition(Struct, frozen=True, kw_only=True):
    """The definition of a displayed metric.

    Attributes:
        field: The stored field that holds the value (see `FIELDS` in rows.py).
        divisor_field: The stored field by which the value is divided, if any.
        format_value: The function that formats a value for display.
        is_event_count: Whether the metric counts events. Such a metric is summarized by its total
            instead of its latest value.
    """

    title: str
    field: str
    divisor_field: str = ""
    format_value: Callable[[float], str] = _format_number
    is_event_count: bool = False

    def compute_value(self, cell: Cell) -> float | None:
        if self.field not in cell or (self.divisor_field and not cell.get(self.divisor_field)):
            return None
        divisor = cell[self.divisor_field] if self.divisor_field else 1
        # A 32-bit float has only seven significant digits.
        return float(f"{cell[self.field] / divisor:.7g}")


METRICS: Final = {
    "serving": MetricDefinition(title="Available services", field="serving"),
    "failing": MetricDefinition(title="Failing services", field="failing"),
    "unreachable": MetricDefinition(title="Unreachable hosts", field="unreachable"),
    "processor": MetricDefinition(
        title="CPU", field="processor_s", divisor_field="seconds", format_value=_format_cores
    ),
    "memory": MetricDefinition(title="Memory", field="memory", format_value=format_size),
    "disk": MetricDefinition(title="Disk", field="disk", format_value=format_size),
    "restarts": MetricDefinition(title="Restarts", field="restarts", is_event_count=True),
    "requests": MetricDefinition(
        title="Requests",
        field="requests",
        divisor_field="seconds",
        format_value=lambda value: f"{_format_number(value)}/s",
    ),
    "errors": MetricDefinition(title="Errors (5xx)", field="errors", is_event_count=True),
    "latency": MetricDefinition(
        title="Mean latency",
        field="waited_s",
        divisor_field="requests",
        format_value=_format_duration,
    ),
}


def build_series(cells: Sequence[Cell]) -> Series:
    """Return a time series for each metric that has at least one value."""
    return _drop_empty_series(
        {name: [metric.compute_value(cell) for cell in cells] for name, metric in METRICS.items()}
    )


def from_wire(payload: Any, steps: int) -> Series:
    """Parse the metrics in another host's response.

    Invalid values and unknown metrics from newer versions are dropped.
    """
    if not isinstance(payload, dict):
        return {}
    series: dict[str, Values] = {}
    for name in METRICS:
        values = payload.get(name)
        if isinstance(values, list) and len(values) == steps:
            series[name] = [parse_measurement(value) for value in values]
    return _drop_empty_series(series)


def parse_measurement(value: object) -> float | None:
    return float(value) if isinstance(value, int | float) and 0 <= value <= VALUE_MAX else None


def _drop_empty_series(series: Series) -> Series:
    return {
        name: values
        for name, values in series.items()
        if any(value is not None for value in values)
    }


def sum_series(hosts: Sequence[Series]) -> Series:
    """Sum the time series of several hosts.

    The series are aligned at their newest step, regardless of the hosts' clocks. Latency is
    averaged, weighted by each host's request rate.
    """
    totals: dict[str, Values] = {
        name: _sum_by_step([host[name] for host in hosts if name in host]) for name in METRICS
    }
    with_latency = [host for host in hosts if "latency" in host and "requests" in host]
    weighted_latencies = _sum_by_step(
        [
            [
                (latency or 0.0) * (rate or 0.0)
                for latency, rate in zip(host["latency"], host["requests"], strict=True)
            ]
            for host in with_latency
        ]
    )
    rates = _sum_by_step([host["requests"] for host in with_latency])
    totals["latency"] = [
        latency / rate if latency is not None and rate else None
        for latency, rate in zip(weighted_latencies, rates, strict=True)
    ]
    return _drop_empty_series(totals)


def _sum_by_step(lists: Sequence[Values]) -> Values:
    values_by_step = (
        [value for value in step if value is not None] for step in zip(*lists, strict=True)
    )
    return [math.fsum(values) if values else None for values in values_by_step]


class Summary(Struct, frozen=True, kw_only=True):
    """A formatted summary of a time series.

    `current` is the latest value, or the total for an event count. `highest_step` is the index of
    the last step with the highest value.
    """

    current: str
    highest: str
    highest_step: int


def summarize_series(name: str, values: Values, capacity: float | None = None) -> Summary:
    """Summarize a time series, which must contain at least one value.

    `capacity` is the host's total amount of the resource.
    """
    metric = METRICS[name]
    highest, step = max((value, step) for step, value in enumerate(values) if value is not None)
    if metric.is_event_count:
        current = f"{metric.format_value(sum(value or 0.0 for value in values))} total"
    elif values[-1] is None:
        current = "no current data"
    else:
        current = metric.format_value(values[-1])
        if capacity:
            current += f" of {metric.format_value(capacity)}"
    return Summary(current=current, highest=metric.format_value(highest), highest_step=step)
