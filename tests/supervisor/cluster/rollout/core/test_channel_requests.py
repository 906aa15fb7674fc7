"""Tests for scheduling the requests with which a host polls a depot channel for new releases.

A plain request returns immediately. A long poll waits in the depot until the channel changes.
"""

from __future__ import annotations

import pytest

from steadlib.limits import CHANNEL_RETRY_S
from supervisor.cluster.rollout.core.channel_requests import (
    CHANNEL_WAIT_S,
    ChannelRequest,
    RequestResult,
    build_next_request,
    compute_interval_s,
)

PERIOD_S = 60.0
PLAIN = ChannelRequest()
LONG_POLL = ChannelRequest(wait_s=CHANNEL_WAIT_S)


def next_request(
    previous: ChannelRequest,
    *,
    succeeded: bool = True,
    took_s: float = 0.01,
    jitter: float = 0.5,
    **result: float,
) -> ChannelRequest:
    changed = bool(result.pop("changed", False))
    return build_next_request(
        previous,
        RequestResult(succeeded=succeeded, changed=changed, took_s=took_s, **result),
        PERIOD_S,
        jitter,
    )


@pytest.mark.parametrize(
    ("previous", "changed", "took_s"),
    [
        (PLAIN, False, 0.01),
        (PLAIN, True, 0.01),
        (LONG_POLL, True, 0.01),
        (LONG_POLL, True, 20.0),
        (LONG_POLL, False, CHANNEL_WAIT_S),
    ],
)
def test_successful_request_is_followed_by_a_long_poll(
    previous: ChannelRequest, changed: bool, took_s: float
) -> None:
    """There must be no gap during which a promotion goes unnoticed."""
    assert next_request(previous, changed=changed, took_s=took_s) == LONG_POLL


def test_depot_without_long_polling_is_polled_at_an_interval_with_jitter() -> None:
    """The first retry is quick, because the depot may only be restarting."""
    first = next_request(LONG_POLL)
    assert first.delay_s == CHANNEL_RETRY_S[0]
    # Later polls use a sixth of the update period. The lowest jitter shortens that by 20%.
    assert [next_request(first, jitter=jitter).delay_s for jitter in (0.0, 0.5)] == [8.0, 10.0]
    third = next_request(next_request(first))
    assert third.delay_s == 10.0
    assert third.wait_s == CHANNEL_WAIT_S, "the depot may have been upgraded"
    assert next_request(third, took_s=CHANNEL_WAIT_S) == LONG_POLL


def test_interrupted_long_poll_is_retried_immediately_as_a_plain_request() -> None:
    """The depot must stay usable behind a proxy that drops every long poll."""
    assert next_request(LONG_POLL, succeeded=False, took_s=10.0) == PLAIN
    assert next_request(PLAIN) == LONG_POLL


def test_retry_delay_backs_off_to_30_seconds() -> None:
    """The first delays are short enough to bridge a depot restart."""
    request, delays = LONG_POLL, []
    for _ in range(8):
        request = next_request(request, succeeded=False, jitter=0.0)
        assert request.wait_s == 0.0
        delays.append(request.delay_s)
    assert delays == [1, 2, 4, 8, 16, 30, 30, 30]
    assert next_request(request, succeeded=False, took_s=40.0).delay_s > 0, (
        "only a failed long poll is retried immediately"
    )
    assert next_request(request) == LONG_POLL
    assert next_request(PLAIN, succeeded=False, jitter=0.99).delay_s < 1, (
        "jitter spreads out the hosts"
    )


def test_retry_after_is_honored() -> None:
    """This also applies when the depot rejects the request after a delay."""
    # The first backoff delay of 1 s is added to the depot's Retry-After time.
    assert next_request(LONG_POLL, succeeded=False, retry_after_s=60.0, jitter=0.0).delay_s == 61.0
    assert (
        next_request(
            LONG_POLL, succeeded=False, took_s=10.0, retry_after_s=60.0, jitter=0.0
        ).delay_s
        == 61.0
    )


def test_the_interval_follows_the_update_period() -> None:
    """The interval is a sixth of the period, but at least one second."""
    assert [compute_interval_s(period_s) for period_s in (1.0, 5.0, 60.0, 600.0)] == pytest.approx(
        [1.0, 1.0, 10.0, 100.0]
    )
