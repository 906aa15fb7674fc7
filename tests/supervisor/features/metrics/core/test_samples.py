"""Tests of computing a metrics sample from two successive counter readings."""

from __future__ import annotations

from supervisor.features.metrics.core.samples import (
    Reading,
    ServiceCounters,
    Usage,
    compute_sample,
)


def make_counters(
    restarts: int = 0, **instances: tuple[float, float]
) -> dict[str, ServiceCounters]:
    """Build a service's counters from one (start time, CPU seconds) pair per instance."""
    usage = {
        name: Usage(started_at=started_at, cpu_s=cpu_s, memory=10)
        for name, (started_at, cpu_s) in instances.items()
    }
    return {"web.default": ServiceCounters(restarts=restarts, instances=usage)}


def test_cpu_time_counts_from_zero_only_for_newly_started_instances() -> None:
    before = Reading(
        at=100, services=make_counters(restarts=1, same=(0, 50), shrunk=(0, 50), ended=(0, 50))
    )
    after = Reading(
        at=160,
        services=make_counters(
            restarts=3, same=(0, 53), shrunk=(0, 20), new=(130, 4), late=(0, 900)
        ),
    )
    # CPU time is 3 s from `same` plus 4 s from `new`. The counter of `shrunk` went backwards, and
    # `late` is an old instance without an earlier reading. Each of the four uses 10 bytes.
    assert compute_sample(before, after) == {
        "web.default": {"processor_s": 7, "memory": 40, "restarts": 2, "seconds": 60}
    }


def test_restarts_from_before_a_service_was_seen_are_not_counted() -> None:
    assert (
        compute_sample(Reading(at=0), Reading(at=60, services=make_counters(restarts=9)))[
            "web.default"
        ]["restarts"]
        == 0
    )


def test_requests_of_all_proxy_instances_count_for_the_group_proxy_and_host() -> None:
    def make_reading(at: float, **instances: int) -> Reading:
        counts = {name: {"shop.default": {"requests": count}} for name, count in instances.items()}
        return Reading(
            at=at,
            host={"processor_s": at / 2},
            services={"web-server.default": ServiceCounters(requests=counts)},
        )

    # `old` serves 10 more requests, and `new` serves 5.
    sample = compute_sample(make_reading(0, old=100, removed=50), make_reading(60, old=110, new=5))
    assert {name: cell["requests"] for name, cell in sample.items()} == dict.fromkeys(
        ("host", "web-server.default", "shop.default"), 15
    )
    assert sample["host"]["processor_s"] == 30
    # Without an earlier reading of the proxy, its totals are not counted as new requests.
    assert "shop.default" not in compute_sample(
        Reading(at=0), make_reading(60, from_last_week=10_000)
    )
