"""Which host asks for which certificate, and when."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from supervisor.cluster.certificates.core import schedule
from supervisor.cluster.certificates.core.schedule import (
    CertificateRequest,
    DomainState,
    Problem,
    ProblemKind,
    Stage,
    choose_domain,
    rank_hosts,
)

DAY = 86_400.0
HOSTS = ("aa", "bb", "cc")
FIRST, SECOND, THIRD = rank_hosts("www.example.com", HOSTS)


def standing(
    stage: Stage = Stage.WANTED,
    age_s: float = 0.0,
    *,
    begins: float = 0.0,
    ends: float = 0.0,
    **more: Any,
) -> DomainState:
    return DomainState(
        request=CertificateRequest(stage=stage, **more), age_s=age_s, begins=begins, ends=ends
    )


def failure(trouble: ProblemKind, age_s: float = 0.0, **more: Any) -> DomainState:
    failed = schedule.mark_failed(
        CertificateRequest(**more), Problem(kind=trouble, reason="planted"), 0.0, 0.0
    )
    return DomainState(request=failed, age_s=age_s)


def asks(
    host: str, known: DomainState, *, wall_s: float = 100 * DAY, hosts: tuple[str, ...] = HOSTS
) -> bool:
    return choose_domain({"www.example.com": known}, host, hosts, wall_s) == "www.example.com"


def test_one_host_asks_at_once_and_the_others_only_if_it_does_not() -> None:
    assert [asks(host, standing()) for host in (FIRST, SECOND, THIRD)] == [True, False, False]
    assert [asks(host, standing(age_s=schedule.TURN_S)) for host in (FIRST, SECOND, THIRD)] == [
        True,
        True,
        False,
    ]
    assert asks(THIRD, standing(), hosts=(THIRD,)), "the last one that lives"


def test_names_are_shared_among_the_hosts() -> None:
    assert {rank_hosts(f"{number}.example.com", HOSTS)[0] for number in range(30)} == set(HOSTS)
    assert rank_hosts("www.example.com", HOSTS, at_risk=[FIRST])[-1] == FIRST, (
        "a host that may soon end comes last"
    )


def test_a_claim_keeps_the_others_from_asking_until_it_has_no_result_for_long() -> None:
    claim = schedule.mark_claimed(CertificateRequest(), FIRST, "h1", 0.0)
    assert not asks(SECOND, DomainState(request=claim, age_s=schedule.CLAIM_S - 1))
    lost = DomainState(request=claim, age_s=schedule.CLAIM_S + schedule.TURN_S)
    assert asks(SECOND, lost)
    assert schedule.mark_claimed(claim, SECOND, "h2", 0.0).failures == 1


def test_a_certificate_is_renewed_when_a_third_of_its_time_is_left() -> None:
    for lasts in (90 * DAY, 6 * DAY, 1 * DAY):
        known = standing(Stage.DONE, lasts, begins=100 * DAY, ends=100 * DAY + lasts)
        assert not asks(FIRST, known, wall_s=100 * DAY + lasts * 0.66)
        assert asks(FIRST, known, wall_s=100 * DAY + lasts * 0.67)


def test_a_good_certificate_is_renewed_only_for_an_operator() -> None:
    """After a split of the ring, the record of a failure can be newer than that of the
    certificate.
    """
    good = {"begins": 99 * DAY, "ends": 189 * DAY}
    request = failure(ProblemKind.UNAVAILABLE, 10 * DAY).request
    assert not asks(
        FIRST, DomainState(request=replace(request, failures=0), age_s=10 * DAY, **good)
    )
    assert asks(FIRST, standing(Stage.WANTED, is_forced=True, **good))
    assert asks(
        FIRST,
        DomainState(request=replace(request, failures=0, is_forced=True), age_s=10 * DAY, **good),
    )


def test_a_host_whose_clock_is_ahead_asks_once_a_day() -> None:
    begins = 100 * DAY
    known = {"begins": begins, "ends": begins + 90 * DAY}
    assert not asks(FIRST, standing(Stage.DONE, DAY - 1, **known), wall_s=begins + 300 * DAY)
    assert asks(FIRST, standing(Stage.DONE, DAY, **known), wall_s=begins + 300 * DAY)


def test_an_issued_certificate_has_time_to_arrive() -> None:
    assert not asks(FIRST, standing(Stage.DONE, 10))
    assert asks(FIRST, standing(Stage.DONE, schedule.DELIVERY_TIMEOUT_S))


@pytest.mark.parametrize("trouble", ProblemKind)
def test_after_an_error_another_host_tries_later_each_time(trouble: ProblemKind) -> None:
    first_s, longest_s = schedule.RETRY_DELAYS[trouble]
    once = failure(trouble, first_s)
    assert not asks(SECOND, replace(once, age_s=first_s - 1))
    assert asks(SECOND, once)
    assert not asks(FIRST, once)
    waits = [failure(trouble, failures=failures).request.retry_delay_s for failures in range(20)]
    assert waits == sorted(waits)
    assert waits[-1] == longest_s


def test_the_authority_says_when_it_can_be_asked_again() -> None:
    def wait_s(retry_after_s: float) -> float:
        problem = Problem(
            kind=ProblemKind.RATE_LIMIT, reason="planted", retry_after_s=retry_after_s
        )
        return schedule.mark_failed(CertificateRequest(), problem, 0.0, 0.9).retry_delay_s

    assert wait_s(3 * DAY) == 3 * DAY
    assert wait_s(1000 * DAY) == schedule.RETRY_AFTER_MAX_S, (
        "a wrong clock there does not end all attempts"
    )
    assert wait_s(1) > 1, "at once again would meet the same limit"


def test_a_wrong_name_delays_other_wrong_names_only() -> None:
    def chosen(wrong: DomainState, other: DomainState) -> str | None:
        return choose_domain(
            {"wrong.example.com": wrong, "other.example.com": other}, "aa", ["aa"], 0.0
        )

    just, again = failure(ProblemKind.NAME, 1), failure(ProblemKind.NAME, DAY)
    assert chosen(just, standing()) == "other.example.com"
    assert chosen(just, again) is None
    assert chosen(replace(just, age_s=300), again) == "other.example.com"
    assert chosen(failure(ProblemKind.RATE_LIMIT, 1), standing(age_s=DAY)) is None, (
        "the limit may be one of the account"
    )
    assert chosen(failure(ProblemKind.RATE_LIMIT, 600), standing()) == "other.example.com"
    assert chosen(failure(ProblemKind.UNAVAILABLE, 1), standing(age_s=DAY)) is None


def test_thousands_of_names_stay_within_the_limits_of_an_account() -> None:
    names = {
        f"{number}.example.com": standing(Stage.DONE, 60, ends=90 * DAY)
        for number in range(schedule.ORDERS_MAX)
    }
    assert choose_domain({**names, "next.example.com": standing()}, "aa", ["aa"], 0.0) is None
    names["0.example.com"] = standing(Stage.DONE, schedule.ORDER_WINDOW_S, ends=90 * DAY)
    assert (
        choose_domain({**names, "next.example.com": standing()}, "aa", ["aa"], 0.0)
        == "next.example.com"
    )


def test_what_has_never_failed_comes_first_and_then_what_waits_longest() -> None:
    names = {
        "failed": failure(ProblemKind.HOST, DAY),
        "young": standing(age_s=1),
        "old": standing(age_s=2),
    }
    assert choose_domain(names, "aa", ["aa"], 0.0) == "old"
