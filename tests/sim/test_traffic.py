"""Test the error-rate comparison that decides whether to roll back a release.

It must catch bad releases, and keep good ones despite disturbances such as background errors or a
hostile client. `rate` is in requests per second. With `has_control` or `overlap`, the old instance
keeps serving next to the new one, as a control group.
"""

import pytest

from tests.support.sim.traffic import (
    COMBINATIONS,
    Site,
    draw_disturbed_site,
    draw_good_site,
    list_false_rollbacks,
    roll_out,
    roll_out_bad_releases,
)


@pytest.mark.parametrize(
    "count",
    [
        pytest.param(20, marks=pytest.mark.slow),
        pytest.param(1000, marks=[pytest.mark.slow, pytest.mark.long]),
    ],
)
@pytest.mark.parametrize("draw_site", [draw_disturbed_site, draw_good_site])
def test_at_most_one_good_release_in_a_thousand_is_rolled_back(count, draw_site):
    assert len(list_false_rollbacks(range(count), draw_site)) <= count // 1000


@pytest.mark.parametrize("error_rate", [1.0, 0.2])
def test_a_bad_release_fails_few_requests(error_rate):
    """Three hosts share 50 requests per second. At most 25 may fail before the rollback."""
    for seed in range(10):
        is_rolled_back, failed, *_ = roll_out(Site(rate=50 / 3, new_error_rate=error_rate), seed)
        assert is_rolled_back
        assert failed <= 25


@pytest.mark.parametrize("has_control", [True, False])
@pytest.mark.parametrize(
    "disturbance", [{}, {"noise": 0.02}, {"failing_share": 0.1}, {"hostile_rate": 2}]
)
def test_a_disturbance_does_not_hide_a_bad_release(has_control, disturbance):
    """The disturbances are random errors, an endpoint that always fails, and a hostile client."""
    site = Site(rate=17, has_control=has_control, new_error_rate=0.8, **disturbance)
    assert roll_out(site, seed=1).is_rolled_back


def test_a_bad_release_is_found_with_one_request_per_second():
    results = [roll_out(Site(rate=1, new_error_rate=1.0), seed).is_rolled_back for seed in range(5)]
    assert all(results)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(("rate", "hosts", "overlap"), COMBINATIONS)
def test_a_release_that_fails_a_fifth_of_its_requests_is_caught(rate, hosts, overlap):
    runs = roll_out_bad_releases(rate, hosts, overlap, range(100))
    assert all(run.is_rolled_back or run.is_reported for run in runs)
    if rate == 50 and not overlap:
        # At this rate, the limit is 5 s instead of 25 failed requests. One of three hosts gets so
        # few errors per second that chance can delay the verdict, so one slower run is allowed.
        runs = [run for run in runs if run.seconds > 5]
        assert len(runs) <= (1 if hosts == 3 else 0)
    assert all(run.failed <= 25 for run in runs)


def test_a_bad_release_is_found_after_an_outage_of_both_releases():
    # All requests fail for the first 6 s. An alert (`is_reported`) also counts as detection.
    site = Site(rate=17, hosts=1, new_error_rate=0.2, outages=((0, 6),))
    run = roll_out(site, seed=1, watch_s=60)
    assert run.is_rolled_back or run.is_reported
