"""Figures for readers: rates, sums of hosts, words and graphs."""

from __future__ import annotations

from supervisor.cli.monitoring.metrics import render_sparkline
from supervisor.monitoring.metrics.core.graph import build_graphs, build_svg_paths
from supervisor.monitoring.metrics.core.recent_responses import MAX_ENTRIES, TTL_S, ResponseCache
from supervisor.monitoring.metrics.core.series import (
    build_series,
    from_wire,
    sum_series,
    summarize_series,
)


def test_rates_are_of_the_measured_time_and_a_step_without_requests_has_no_latency() -> None:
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


def test_hosts_add_up_and_their_latency_is_weighted_by_requests() -> None:
    hosts = [
        {"memory": [1.0, None], "requests": [9.0, 0.0], "latency": [1.0, None]},
        {"requests": [1.0, None], "latency": [11.0, None]},
    ]
    assert sum_series([*hosts, {"memory": [2, None]}]) == {
        "memory": [3, None],
        "requests": [10, 0],
        "latency": [2, None],
    }


def test_what_is_no_measurement_in_an_answer_is_left_out() -> None:
    said = {
        "memory": [1, "x", float("nan"), -1, 1e300],
        "disk": [1],
        "errors": None,
        "of a later version": [1] * 5,
    }
    assert from_wire(said, 5) == {"memory": [1, None, None, None, None]}


def test_words_have_units_and_an_old_value_is_not_the_present_one() -> None:
    assert summarize_series("processor", [0.0021, 0.35], 2).current == "0.35 cores of 2 cores"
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
    assert build_svg_paths([0, 0, 5, None, 10], 10) == (
        "M0 100V100h2V50h1M4 0V0h1",
        "M0 100V100h2V50h1V100zM4 100V0h1V100z",
    )
    assert render_sparkline([0, None, 5, 10], "_-#") == "_ -#"


def test_the_scale_ends_at_what_the_host_has_and_only_real_errors_are_marked() -> None:
    memory, restarts, errors = build_graphs(
        {"memory": [1024], "restarts": [0], "errors": [1]}, {"memory": 4096}, ["12:00"]
    )
    assert (memory.line, memory.highest, memory.highest_at) == ("M0 75V75h1", "1 KiB", "12:00")
    assert (memory.has_problem, restarts.has_problem, errors.has_problem) == (False, False, True)


def test_answers_are_kept_for_a_while_and_not_without_end() -> None:
    recent = ResponseCache()
    for number in range(MAX_ENTRIES + 1):
        recent.keep(number, "answer", 0)
    assert [recent.get(0, 1), recent.get(1, 1), recent.get(1, TTL_S)] == [None, "answer", None]
