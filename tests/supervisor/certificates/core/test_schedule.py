"""Tests for scheduling which host orders which certificate, and when.

Hosts are ranked for each domain. A host claims a request before it orders the certificate.
Each host waits `TURN_S` longer than the one ranked before it. `age_s` is the time since the request
last changed, and `begins` and `ends` are the validity period of the current certificate.
"""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from supervisor.certificates.core import schedule
from supervisor.certificates.core.schedule import (
    CertificateRequest,
    DomainState,
    ProblemKind,
    RequestFailure,
    Stage,
    choose_domain,
    rank_hosts,
)

DAY = 86_400.0
HOSTS = ("aa", "bb", "cc")
FIRST, SECOND, THIRD = rank_hosts("www.example.com", HOSTS)


def make_state(
    stage: Stage = Stage.WANTED,
    age_s: float = 0.0,
    *,
    begins: float = 0.0,
    ends: float = 0.0,
    **fields: Any,
) -> DomainState:
    return DomainState(
        request=CertificateRequest(stage=stage, **fields), age_s=age_s, begins=begins, ends=ends
    )


def make_failed_state(kind: ProblemKind, age_s: float = 0.0, **fields: Any) -> DomainState:
    failed = schedule.mark_failed(
        CertificateRequest(**fields),
        RequestFailure(kind=kind, reason="planted"),
        wall_s=0.0,
        jitter=0.0,
    )
    return DomainState(request=failed, age_s=age_s)


def should_order(
    host: str, state: DomainState, *, wall_s: float = 100 * DAY, hosts: tuple[str, ...] = HOSTS
) -> bool:
    return choose_domain({"www.example.com": state}, host, hosts, wall_s) == "www.example.com"


def test_first_host_orders_immediately_and_the_others_after_a_delay() -> None:
    assert [should_order(host, make_state()) for host in (FIRST, SECOND, THIRD)] == [
        True,
        False,
        False,
    ]
    assert [
        should_order(host, make_state(age_s=schedule.TURN_S)) for host in (FIRST, SECOND, THIRD)
    ] == [
        True,
        True,
        False,
    ]
    assert should_order(THIRD, make_state(), hosts=(THIRD,)), "the only surviving host should order"


def test_domains_are_distributed_across_hosts() -> None:
    assert {rank_hosts(f"{number}.example.com", HOSTS)[0] for number in range(30)} == set(HOSTS)
    assert rank_hosts("www.example.com", HOSTS, at_risk=[FIRST])[-1] == FIRST, (
        "a host at risk of termination should rank last"
    )


def test_claim_blocks_other_hosts_until_it_expires() -> None:
    claim = schedule.mark_claimed(CertificateRequest(), FIRST, host="h1", wall_s=0.0)
    assert not should_order(SECOND, DomainState(request=claim, age_s=schedule.CLAIM_S - 1))
    expired_claim = DomainState(request=claim, age_s=schedule.CLAIM_S + schedule.TURN_S)
    assert should_order(SECOND, expired_claim)
    # A claim that expired without a result counts as a failure.
    assert schedule.mark_claimed(claim, SECOND, host="h2", wall_s=0.0).failures == 1


def test_a_certificate_is_renewed_when_a_third_of_its_time_is_left() -> None:
    for lifetime_s in (90 * DAY, 6 * DAY, 1 * DAY):
        state = make_state(
            Stage.DONE, age_s=lifetime_s, begins=100 * DAY, ends=100 * DAY + lifetime_s
        )
        assert not should_order(FIRST, state, wall_s=100 * DAY + lifetime_s * 0.66)
        assert should_order(FIRST, state, wall_s=100 * DAY + lifetime_s * 0.67)


def test_valid_certificate_is_renewed_only_when_forced() -> None:
    """After a network partition, a failure record can be newer than the certificate."""
    validity = {"begins": 99 * DAY, "ends": 189 * DAY}
    request = make_failed_state(ProblemKind.UNAVAILABLE, age_s=10 * DAY).request
    assert not should_order(
        FIRST, DomainState(request=replace(request, failures=0), age_s=10 * DAY, **validity)
    )
    assert should_order(FIRST, make_state(Stage.WANTED, is_forced=True, **validity))
    assert should_order(
        FIRST,
        DomainState(
            request=replace(request, failures=0, is_forced=True), age_s=10 * DAY, **validity
        ),
    )


def test_host_whose_clock_is_ahead_orders_at_most_once_a_day() -> None:
    begins = 100 * DAY
    state = {"begins": begins, "ends": begins + 90 * DAY}
    assert not should_order(
        FIRST, make_state(Stage.DONE, age_s=DAY - 1, **state), wall_s=begins + 300 * DAY
    )
    assert should_order(
        FIRST, make_state(Stage.DONE, age_s=DAY, **state), wall_s=begins + 300 * DAY
    )


def test_issued_certificate_is_not_reordered_until_the_delivery_timeout() -> None:
    assert not should_order(FIRST, make_state(Stage.DONE, age_s=10))
    assert should_order(FIRST, make_state(Stage.DONE, age_s=schedule.DELIVERY_TIMEOUT_S))


@pytest.mark.parametrize("kind", ProblemKind)
def test_failed_order_is_retried_by_another_host_with_backoff(kind: ProblemKind) -> None:
    first_s, longest_s = schedule.RETRY_DELAYS[kind]
    failed_once = make_failed_state(kind, first_s)
    assert not should_order(SECOND, replace(failed_once, age_s=first_s - 1))
    assert should_order(SECOND, failed_once)
    assert not should_order(FIRST, failed_once)
    delays = [
        make_failed_state(kind, failures=failures).request.retry_delay_s for failures in range(20)
    ]
    assert delays == sorted(delays)
    assert delays[-1] == longest_s


def test_retry_after_is_honored_within_limits() -> None:
    def wait_s(retry_after_s: float) -> float:
        problem = RequestFailure(
            kind=ProblemKind.RATE_LIMIT, reason="planted", retry_after_s=retry_after_s
        )
        return schedule.mark_failed(
            CertificateRequest(), problem, wall_s=0.0, jitter=0.9
        ).retry_delay_s

    assert wait_s(3 * DAY) == 3 * DAY
    assert wait_s(1000 * DAY) == schedule.RETRY_AFTER_MAX_S, (
        "a wrong clock at the CA must not block retries forever"
    )
    assert wait_s(1) > 1, "an immediate retry would hit the same limit"


def test_domain_error_delays_only_other_failing_domains() -> None:
    """An error about one domain (`NAME`) briefly delays other retries, but no first orders.

    A rate limit or an unavailable CA briefly delays all domains.
    """

    def choose(wrong: DomainState, other: DomainState) -> str | None:
        return choose_domain(
            {"wrong.example.com": wrong, "other.example.com": other},
            this_member="aa",
            hosts=["aa"],
            wall_s=0.0,
        )

    recent_failure, old_failure = (
        make_failed_state(ProblemKind.NAME, age_s=1),
        make_failed_state(ProblemKind.NAME, age_s=DAY),
    )
    assert choose(recent_failure, make_state()) == "other.example.com"
    assert choose(recent_failure, old_failure) is None
    assert choose(replace(recent_failure, age_s=300), old_failure) == "other.example.com"
    assert (
        choose(make_failed_state(ProblemKind.RATE_LIMIT, age_s=1), make_state(age_s=DAY)) is None
    ), "the rate limit may apply to the whole account"
    assert (
        choose(make_failed_state(ProblemKind.RATE_LIMIT, age_s=600), make_state())
        == "other.example.com"
    )
    assert (
        choose(make_failed_state(ProblemKind.UNAVAILABLE, age_s=1), make_state(age_s=DAY)) is None
    )


def test_orders_stay_within_the_account_rate_limit() -> None:
    names = {
        f"{number}.example.com": make_state(Stage.DONE, age_s=60, ends=90 * DAY)
        for number in range(schedule.ORDERS_MAX)
    }
    assert (
        choose_domain(
            {**names, "next.example.com": make_state()}, this_member="aa", hosts=["aa"], wall_s=0.0
        )
        is None
    )
    # One order ages out of the rate limit's time window, which makes room for another.
    names["0.example.com"] = make_state(Stage.DONE, age_s=schedule.ORDER_WINDOW_S, ends=90 * DAY)
    assert (
        choose_domain(
            {**names, "next.example.com": make_state()}, this_member="aa", hosts=["aa"], wall_s=0.0
        )
        == "next.example.com"
    )


def test_oldest_request_without_failures_is_chosen_first() -> None:
    names = {
        "failed": make_failed_state(ProblemKind.HOST, age_s=DAY),
        "young": make_state(age_s=1),
        "old": make_state(age_s=2),
    }
    assert choose_domain(names, this_member="aa", hosts=["aa"], wall_s=0.0) == "old"
