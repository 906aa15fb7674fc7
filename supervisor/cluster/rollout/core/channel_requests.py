"""Schedule the long-poll requests that channel_poller.py sends to the depot.

- The depot responds when the channel changes, so the next request is sent immediately.
- A depot responds without waiting if it does not support long polling, is shutting down, or has too
  many pending requests. After two such responses in a row, the host polls at an interval.
- A proxy or a restart may interrupt a long poll. The host then asks for the current state
  immediately, and resumes long polling after the response.
- After any other failure, the delay grows from one second to 30 seconds. `Retry-After` is honored.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from steadlib.backoff import compute_backoff_s
from steadlib.limits import CHANNEL_RETRY_S, UPDATE_PERIOD_MIN_S
from supervisor.model.lifecycle.release_choice import next_poll_s

# The long-poll timeout. By default, proxies close requests after 30 s (Google's), 50 s or 60 s.
CHANNEL_WAIT_S: Final = 25.0
# A request that fails after this long was an interrupted long poll and can be retried immediately.
INTERRUPTED_POLL_MIN_S: Final = 5.0
# The interval without long polling, as a fraction of the update period (10 s by default).
POLL_INTERVAL_FRACTION: Final = 1 / 6


class ChannelRequest(Struct, frozen=True, kw_only=True):
    """The next request to the depot. The first request asks for the current state."""

    delay_s: float = 0.0  # The delay before sending.
    # How long the depot may wait for a change. 0 asks for an immediate response.
    wait_s: float = 0.0
    failures: int = 0  # The number of consecutive failed requests.
    immediate_responses: int = 0  # The number of consecutive immediate responses without a change.


class RequestResult(Struct, frozen=True, kw_only=True):
    """The outcome of a request.

    `retry_after_s` is the delay asked for by a depot or proxy that rejected the request.
    """

    succeeded: bool
    changed: bool = False
    took_s: float = 0.0
    retry_after_s: float = 0.0


def compute_interval_s(update_period_s: float) -> float:
    """Return the polling interval for a depot that does not support long polling.

    The interval is shorter than for services that each host updates independently, because only one
    host polls for the group.
    """
    return max(UPDATE_PERIOD_MIN_S, update_period_s * POLL_INTERVAL_FRACTION)


def build_next_request(
    last: ChannelRequest, result: RequestResult, update_period_s: float, jitter: float
) -> ChannelRequest:
    """Return the request that follows `last`. `jitter` is a random number in [0, 1)."""
    if not result.succeeded:
        if last.wait_s and result.took_s >= INTERRUPTED_POLL_MIN_S and not result.retry_after_s:
            return ChannelRequest()
        failures = last.failures + 1
        return ChannelRequest(
            delay_s=result.retry_after_s + compute_backoff_s(failures, *CHANNEL_RETRY_S, jitter),
            failures=failures,
        )
    # A response that took at least half of the timeout shows that long polling works.
    if result.changed or not last.wait_s or result.took_s >= last.wait_s / 2:
        return ChannelRequest(wait_s=CHANNEL_WAIT_S)
    if last.immediate_responses:
        pause_s = next_poll_s(compute_interval_s(update_period_s), 0, jitter)
    else:
        pause_s, _ = CHANNEL_RETRY_S  # The shortest retry delay.
    return ChannelRequest(
        delay_s=pause_s, wait_s=CHANNEL_WAIT_S, immediate_responses=last.immediate_responses + 1
    )
