"""The traffic comparison rolls back bad releases, and keeps good ones despite disturbances."""

import pytest

from tests.sim.traffic import Site, list_false_rollbacks, roll_out


@pytest.mark.parametrize(
    "count", [20, pytest.param(1000, marks=[pytest.mark.slow, pytest.mark.long])]
)
def test_at_most_one_good_release_in_a_thousand_is_rolled_back(count):
    assert len(list_false_rollbacks(range(count))) <= count // 1000


@pytest.mark.parametrize("error_rate", [1.0, 0.2])
def test_a_bad_release_fails_few_requests(error_rate):
    for seed in range(10):
        is_rolled_back, failed = roll_out(Site(rate=50 / 3, new_error_rate=error_rate), seed)
        assert is_rolled_back
        assert failed <= 25


@pytest.mark.parametrize("has_control", [True, False])
@pytest.mark.parametrize(
    "disturbance", [{}, {"noise": 0.02}, {"failing_share": 0.1}, {"hostile_rate": 2}]
)
def test_a_disturbance_does_not_hide_a_bad_release(has_control, disturbance):
    site = Site(rate=17, has_control=has_control, new_error_rate=0.8, **disturbance)
    assert roll_out(site, seed=1)[0]


def test_a_bad_release_is_found_with_one_request_per_second():
    results = [roll_out(Site(rate=1, new_error_rate=1.0), seed)[0] for seed in range(5)]
    assert all(results)
