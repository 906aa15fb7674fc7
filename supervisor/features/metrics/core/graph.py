"""Render a metric as a small graph, consisting of two SVG paths and equivalent text.

The vertical axis runs from zero to the host's capacity or, if there is none, to slightly above the
highest value. A time step without a value is drawn as a gap.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import groupby
from typing import Final

from msgspec import Struct

from supervisor.features.metrics.core.series import METRICS, Series, Values, summarize_series
from supervisor.features.metrics.core.spans import HOUR, Span

HEIGHT: Final = 100  # The height in SVG units. Each time step is one unit wide.
HEADROOM: Final = 1.1
# The metrics for which any nonzero value indicates a problem.
PROBLEM_METRICS: Final = frozenset({"failing", "unreachable", "errors", "restarts"})


class Graph(Struct, frozen=True, kw_only=True):
    """The data that a template needs to draw one metric.

    Attributes:
        current: The formatted current value, or the total for an event count.
        highest: The formatted peak, or "" if all values are zero.
        highest_at: The time of the peak.
        axis_top: The formatted value at the top of the vertical axis.
        line: The SVG path of the line.
        area: The SVG path of the area below the line.
        has_problem: Whether the values indicate a problem.
        values: The formatted value of each time step.
    """

    name: str
    title: str
    current: str
    highest: str
    highest_at: str
    axis_top: str
    line: str
    area: str
    has_problem: bool
    values: Sequence[str]


def build_graphs(
    series: Series, capacity: Mapping[str, float | None], times: Sequence[str]
) -> list[Graph]:
    return [
        _build_graph(name, values, capacity.get(name), times) for name, values in series.items()
    ]


def format_step_times(span: Span, begin: float) -> list[str]:
    """Return the formatted UTC start time of each step."""
    time_format = "%H:%M" if span is HOUR else "%d %b %H:%M"
    return [
        datetime.fromtimestamp(begin + step * span.step_s, UTC).strftime(time_format)
        for step in range(span.steps)
    ]


def locate_times(span: Span, begin: float, times: Iterable[float]) -> list[float]:
    """Return the horizontal positions of the times that a graph covers."""
    steps = ((time - begin) / span.step_s for time in times)
    # The current step has no value yet, so a time within it is placed at the right edge.
    return [round(min(step, span.steps), 1) for step in steps if 0 <= step <= span.steps + 1]


def _build_graph(name: str, values: Values, capacity: float | None, times: Sequence[str]) -> Graph:
    metric = METRICS[name]
    summary = summarize_series(name, values, capacity)
    peak = max(value or 0.0 for value in values)
    axis_max = max(capacity, peak) if capacity else peak * HEADROOM
    line, area = build_svg_paths(values, axis_max or 1.0)
    return Graph(
        name=name,
        title=metric.title,
        current=summary.current,
        highest=summary.highest if peak else "",
        highest_at=times[summary.highest_step],
        axis_top=metric.format_value(axis_max),
        line=line,
        area=area,
        has_problem=name in PROBLEM_METRICS and peak > 0,
        values=["" if value is None else metric.format_value(value) for value in values],
    )


def build_svg_paths(values: Values, axis_max: float) -> tuple[str, str]:
    """Return the SVG paths for the line and for the area below it.

    Each step is drawn as a horizontal segment, so that an isolated value is visible.
    """
    line = area = ""
    start = 0
    for has_value, run in groupby(values, key=lambda value: value is not None):
        heights = [round(HEIGHT - (value or 0.0) / axis_max * HEIGHT) for value in run]
        if has_value:
            # In an SVG path, M moves to a point, V draws to a height, and h draws to the right.
            segments = "".join(
                f"V{height}h{len(list(equal_steps))}" for height, equal_steps in groupby(heights)
            )
            line += f"M{start} {heights[0]}{segments}"
            area += f"M{start} {HEIGHT}{segments}V{HEIGHT}z"
        start += len(heights)
    return line, area
