"""Tests of metric time series: rates, sums across hosts, text summaries and graphs."""

from __future__ import annotations

from supervisor.features.metrics.cli import render_sparkline
from supervisor.features.metrics.core.graph import build_graphs, build_svg_paths
from supervisor.features.metrics.core.recent_responses import MAX_ENTRIES, TTL_S, ResponseCache
from supervisor.features.metrics.core.series import (
    build_series,
    from_wire,
    sum_series,
    summarize_series,
)


def test_rates_use_the_measured_duration_and_idle_steps_have_no_latency() -> None:
    """Each cell is one time step.

    Latency is the total wait (`waited_s`) divided by the requests.
    """
    cells = [
        {"seconds": 30.0, "processor_s": 15, "requests": 60, "waited_s": 3},
        {},
        {"seconds": 60, "requests": 0, "waited_s": 0},
    ]
    assert build_series(cells) == {
        "processor": [0.5, None, None],
        "requests": [2, None, 0],
        "latency": [0.05, None, None],
    }


def test_series_are_summed_and_latency_is_weighted_by_requests() -> None:
    hosts = [
        {"memory": [1.0, None], "requests": [9.0, 0.0], "latency": [1.0, None]},
        {"requests": [1.0, None], "latency": [11.0, None]},
    ]
    assert sum_series([*hosts, {"memory": [2, None]}]) == {
        "memory": [3, None],
        "requests": [10, 0],
        "latency": [2, None],  # (9 * 1 s + 1 * 11 s) / 10 requests
    }


def test_invalid_values_and_unknown_metrics_in_a_response_are_dropped() -> None:
    response = {
        "memory": [1, "x", float("nan"), -1, 1e300],
        "disk": [1],
        "errors": None,
        "of a later version": [1] * 5,
    }
    assert from_wire(response, steps=5) == {"memory": [1, None, None, None, None]}


def test_summary_has_units_and_does_not_show_a_stale_value_as_current() -> None:
    assert (
        summarize_series("processor", [0.0021, 0.35], capacity=2).current == "0.35 cores of 2 cores"
    )
    assert summarize_series("restarts", [2, None, 1]).current == "3 total"
    assert summarize_series("latency", [0.0123]).current == "12.3 ms"
    assert summarize_series("requests", [12345.6]).current == "12,346/s"
    stopped = summarize_series("memory", [1 << 20, 3 << 29, None])
    assert (stopped.current, stopped.highest, stopped.highest_step) == (
        "no current data",
        "1.5 GiB",
        1,
    )


def test_a_graph_has_gaps_and_shows_a_single_value() -> None:
    """The paths are the line and the area below it.

    A value of 0 is at y=100, and `M` follows a gap.
    """
    assert build_svg_paths([0, 0, 5, None, 10], axis_max=10) == (
        "M0 100V100h2V50h1M4 0V0h1",
        "M0 100V100h2V50h1V100zM4 100V0h1V100z",
    )
    assert render_sparkline([0, None, 5, 10], "_-#") == "_ -#"


def test_graph_scales_to_capacity_and_flags_only_nonzero_errors() -> None:
    memory, restarts, errors = build_graphs(
        {"memory": [1024], "restarts": [0], "errors": [1]}, {"memory": 4096}, ["12:00"]
    )
    # A quarter of the capacity is drawn at y=75, because y runs from 100 up to 0.
    assert (memory.line, memory.highest, memory.highest_at) == ("M0 75V75h1", "1 KiB", "12:00")
    assert (memory.has_problem, restarts.has_problem, errors.has_problem) == (False, False, True)


def test_response_cache_is_limited_by_size_and_ttl() -> None:
    cache = ResponseCache()
    for number in range(MAX_ENTRIES + 1):
        cache.keep(number, "answer", now=0)
    assert cache.get(0, now=1) is None  # The oldest entry was evicted.
    assert cache.get(1, now=1) == "answer"
    assert cache.get(1, now=TTL_S) is None
