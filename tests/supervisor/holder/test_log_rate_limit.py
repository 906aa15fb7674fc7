"""Tests for the token bucket that limits a service's log output."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from supervisor.holder.log_writer import LogRateLimit


def test_burst_passes_then_output_is_throttled_for_one_second() -> None:
    limiter = LogRateLimit(rate=100, now=0.0, burst=300)
    assert [limiter.consume(size=100, now=0.0) for _ in range(4)] == [True, True, True, False]
    assert not limiter.consume(size=1, now=0.99)
    assert limiter.is_throttled
    assert limiter.consume(size=1, now=1.0)
    assert not limiter.is_throttled
    # That second has refilled 100 bytes, of which 99 are left.
    assert [limiter.consume(size, now=1.0) for size in (99, 1)] == [True, False]


def test_zero_rate_disables_the_limit() -> None:
    limiter = LogRateLimit(rate=0, now=0.0, burst=0)
    assert all(limiter.consume(1 << 30, now=0.0) for _ in range(100))


@given(
    st.integers(1, 1000), st.lists(st.tuples(st.integers(0, 500), st.floats(-1, 3)), max_size=50)
)
def test_output_never_exceeds_burst_plus_rate(rate: int, reads: list[tuple[int, float]]) -> None:
    """The limit may be exceeded by one read, which is never split.

    The clock may stall or go backward.
    """
    limiter, now, passed, elapsed = LogRateLimit(rate, now=0.0, burst=600), 0.0, 0, 0.0
    for size, step in reads:
        now += step
        elapsed += max(0.0, step)
        passed += size if limiter.consume(size, now) else 0
        # The bound is the bucket's capacity, plus the refill, plus the largest read.
        assert passed <= max(600, rate) + elapsed * rate + 500
