"""Tests for how consecutive health check results determine a service's health."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.model.lifecycle.events import Check, ServiceHealth
from supervisor.model.lifecycle.health_counter import NO_CHECKS, PASSING_RESULTS, HealthCounters


def apply_checks(*checks: Check, failures: int = 3, successes: int = 2) -> HealthCounters:
    """Apply check results in order. WARNING counts as a pass.

    `failures` consecutive failures make a service unhealthy, and `successes` passes restore it.
    """
    counters = NO_CHECKS
    for check in checks:
        counters = counters.add_result(check, failures=failures, successes=successes)
    return counters


def test_one_pass_suffices_if_the_service_was_never_unhealthy() -> None:
    assert apply_checks(Check.OK).health is ServiceHealth.HEALTHY
    assert (
        apply_checks(Check.CRITICAL, Check.CRITICAL, Check.WARNING).health is ServiceHealth.HEALTHY
    )
    assert apply_checks(Check.CRITICAL).health is ServiceHealth.UNKNOWN


def test_consecutive_critical_or_unknown_results_make_it_unhealthy() -> None:
    bad = (Check.CRITICAL, Check.UNKNOWN, Check.CRITICAL)
    assert apply_checks(Check.OK, *bad[:2]).health is ServiceHealth.HEALTHY
    assert apply_checks(Check.OK, *bad[:2], Check.OK, *bad[:2]).health is ServiceHealth.HEALTHY
    assert apply_checks(Check.OK, *bad).health is ServiceHealth.UNHEALTHY


def test_consecutive_passes_restore_health() -> None:
    failed_checks = (Check.UNKNOWN,) * 3
    assert apply_checks(*failed_checks, Check.OK).health is ServiceHealth.UNHEALTHY
    assert (
        apply_checks(*failed_checks, Check.OK, Check.CRITICAL, Check.OK).health
        is ServiceHealth.UNHEALTHY
    )
    assert apply_checks(*failed_checks, Check.OK, Check.WARNING) == HealthCounters(
        health=ServiceHealth.HEALTHY,
        last_result=Check.WARNING,
        consecutive_passes=2,
        count=5,
        has_passed=True,
    )


@given(st.lists(st.sampled_from(Check), max_size=30), st.integers(1, 4), st.integers(1, 4))
@pytest.mark.slow
def test_counters_match_a_reference_implementation(
    checks: list[Check], failures: int, successes: int
) -> None:
    """The reference re-examines the full history after each check."""
    health = ServiceHealth.UNKNOWN
    for count in range(1, len(checks) + 1):
        history = checks[:count]
        if len(history) >= failures and all(
            check not in PASSING_RESULTS for check in history[-failures:]
        ):
            health = ServiceHealth.UNHEALTHY
        elif history[-1] in PASSING_RESULTS and (
            health is not ServiceHealth.UNHEALTHY
            or (all(c in PASSING_RESULTS for c in history[-successes:]) and count >= successes)
        ):
            health = ServiceHealth.HEALTHY
    assert apply_checks(*checks, failures=failures, successes=successes).health is health
