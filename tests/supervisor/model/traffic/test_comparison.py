"""Tests for detecting regressions in a new release's HTTP responses during a rollout.

The candidate (new release) is compared with a control (the old release serving at the same time) or
with a baseline (traffic before the update).

`SplitResponses` takes the candidate's responses and then the control's. `from_one_client(n)` counts
n requests. A comparison with too few requests lasts up to `patience_s`.
"""

import pytest

from steadlib.errors import FormatError
from supervisor.model.spec.error_counter import ErrorCounter
from supervisor.model.traffic import evidence
from supervisor.model.traffic.comparison import BaselineComparison, SplitComparison
from supervisor.model.traffic.error_counter import (
    Increase,
    describe_counter_regression,
    is_exposition,
)
from supervisor.model.traffic.responses import (
    SplitResponses,
    parse_group_counters,
)
from tests.support.rollouts.traffic import from_one_client


def run_until_final(comparison, responses):
    """Update the comparison every second, and return the time and its final verdict."""
    verdicts = ((now, comparison.update(responses, now)) for now in range(1, 1000))
    return next((now, verdict) for now, verdict in verdicts if verdict.is_final)


def test_counters_of_an_older_proxy_are_treated_as_one_client():
    counters = parse_group_counters({"requests": 7, "errors": 2, "waited_us": 5})
    assert (counters.total.requests, counters.total.errors, counters.split_id) == (7, 2, "")


@pytest.mark.parametrize(
    "entry",
    [
        None,
        {},
        {"requests": -1, "errors": 0},
        {"requests": True, "errors": 0},
        {"requests": 1, "errors": 0, "latencies": [1]},
        {"requests": 1, "errors": 0, "client_errors": ["1"] * 16},
    ],
)
def test_invalid_counters_are_ignored(entry):
    assert parse_group_counters(entry) is None


def test_candidate_traffic_share_grows_in_steps():
    """The candidate gets 10% of the traffic for a quarter of the duration, and then 25%."""
    comparison = SplitComparison(started_at=0, min_duration_s=100, patience_s=9)
    responses = SplitResponses(from_one_client(50), from_one_client(50))
    shares = []
    for now in range(0, 90, 10):
        comparison.update(responses, now)
        shares.append(comparison.share)
    assert shares == [0.1] * 3 + [0.25] * 6


def test_a_comparison_ends_if_the_traffic_stops_after_an_error():
    comparison = SplitComparison(started_at=0, min_duration_s=3, patience_s=9)
    assert not comparison.update(SplitResponses(from_one_client(1, errors=1)), now=60).is_final
    verdicts = [comparison.update(SplitResponses(), now) for now in range(70, 90)]
    assert any(verdict.is_final for verdict in verdicts)
    assert not any(verdict.failure for verdict in verdicts)


def test_a_tiny_increase_of_the_error_rate_is_accepted():
    responses = SplitResponses(from_one_client(100_000, errors=50), from_one_client(900_000))
    _, verdict = run_until_final(
        SplitComparison(started_at=0, min_duration_s=3, patience_s=9), responses
    )
    assert not verdict.failure


@pytest.mark.parametrize(
    ("checks_latency", "new_bucket", "old_bucket", "fails"),
    [(True, 10, 5, True), (False, 10, 5, False), (True, 10, 9, False), (True, 6, 1, False)],
)
def test_latency_fails_only_if_enabled_and_noticeably_worse(
    checks_latency, new_bucket, old_bucket, fails
):
    """Bucket n holds latencies below 2^n ms.

    A failure needs a median that is four times the old one and at least 128 ms.
    """
    new, old = (from_one_client(50, latency_bucket=bucket) for bucket in (new_bucket, old_bucket))
    options = {"started_at": 0, "checks_latency": checks_latency}
    for comparison in (
        SplitComparison(min_duration_s=3, patience_s=9, **options),
        BaselineComparison(duration_s=10, baseline=old, **options),
    ):
        assert bool(run_until_final(comparison, SplitResponses(new, old))[1].failure) is fails


def test_errors_of_a_lone_client_count_only_if_it_was_served_before():
    """A bucket identifies a client. Client 1 was served before the update, and client 2 is new."""
    before = from_one_client(500, bucket=1)
    for bucket, is_regression in ((1, True), (2, False)):
        weight = evidence.measure_regression(from_one_client(30, errors=30, bucket=bucket), before)
        assert (weight >= evidence.CLEAR_EVIDENCE) is is_regression


METRICS = """\
# TYPE requests_total counter
requests_total{method="GET",code="500"} 3 1700000000
  requests_total {path="/a b}", code = "500"}4e0
requests_total{xcode="500"} 100
requests_total{code="200"} NaN
requests_total_created 1000
"""


@pytest.mark.parametrize(
    ("text", "value"),
    [('requests_total{code="500"}@80', 7), ("requests_total@80/m", 107), ("other@80", None)],
)
def test_a_counter_is_the_sum_of_its_matching_samples(text, value):
    """The syntax is METRIC@PORT[/PATH]. The sums are 3 + 4 and 3 + 4 + 100, and NaN is skipped."""
    assert ErrorCounter.parse(text, "counter").read(METRICS) == value


@pytest.mark.parametrize(
    ("text", "is_valid"),
    [
        (METRICS, True),
        ("", True),
        ("<!doctype html>", False),
        ('{"a": 1}', False),
        ("Not found", False),
    ],
)
def test_non_metrics_page_is_not_accepted_as_metrics(text, is_valid):
    assert is_exposition(text) is is_valid


def test_hanging_requests_extend_a_comparison_without_a_control():
    comparison = BaselineComparison(started_at=0, duration_s=3, baseline=from_one_client(500))
    assert not comparison.update(SplitResponses(candidate_pending=50), now=10).is_final
    assert comparison.update(SplitResponses(from_one_client(50)), now=11).is_final


@pytest.mark.parametrize("text", ["name", "name@0", "name@99999", "name@example.org:80", 5])
def test_a_counter_must_name_a_local_port(text):
    with pytest.raises(FormatError):
        ErrorCounter.parse(text, "counter")


@pytest.mark.parametrize(
    ("after", "before", "fails"), [(40, 0, True), (3, 0, False), (50, 40, False)]
)
def test_error_counter_regresses_only_if_it_grows_clearly_faster(after, before, fails):
    reason = describe_counter_regression(
        "errors", Increase(errors=after, seconds=10), Increase(errors=before, seconds=10)
    )
    assert bool(reason) is fails


def test_a_single_pending_request_extends_a_short_comparison():
    comparison = SplitComparison(started_at=0, min_duration_s=1, patience_s=1)
    responses = SplitResponses(
        from_one_client(2), from_one_client(9), candidate_pending=1, control_pending=0
    )
    assert not any(comparison.update(responses, now).is_final for now in range(15))


@pytest.mark.parametrize(("control_pending", "is_extended"), [(0, True), (40, False)])
def test_hanging_requests_extend_a_comparison_unless_both_sides_have_them(
    control_pending, is_extended
):
    responses = SplitResponses(
        from_one_client(50),
        from_one_client(450),
        candidate_pending=5,
        control_pending=control_pending,
    )
    ended_at, _ = run_until_final(
        SplitComparison(started_at=0, min_duration_s=3, patience_s=9), responses
    )
    # Without an extension, the comparison ends within seconds.
    assert (ended_at > 30) is is_extended
