"""Compute retry delays from exponential backoff or `Retry-After` (RFC 9110, 10.2.3)."""

from __future__ import annotations

from datetime import datetime
from typing import Final

# The client retries after this many seconds even if the server asks for more.
RETRY_AFTER_MAX_S: Final = 120.0


def compute_backoff_s(failures: int, initial_s: float, max_s: float, jitter: float = 0.0) -> float:
    """Return the delay in seconds after one or more consecutive failures.

    The delay starts at `initial_s` and doubles up to `max_s`. For jitter, pass a random `jitter`
    in [0, 1). It shortens the delay by up to half, so that hosts that failed together do not retry
    together.
    """
    assert failures >= 1, failures
    doublings = min(failures - 1, 60)  # The cap prevents a float overflow.
    return min(max_s, initial_s * 2.0**doublings) * (1 - jitter / 2)


def parse_retry_after(
    header: str, date_header: str, max_s: float = RETRY_AFTER_MAX_S
) -> float | None:
    """Return the delay that a `Retry-After` header requests, or None if it is invalid.

    The result is in seconds and capped at `max_s`. The header contains either seconds or a
    date. `date_header` is the Date header of the same response, so the local clock does not matter.
    """
    text = header.strip()
    if text.isascii() and text.isdigit():
        return min(float(text[:9]), max_s)
    retry_at, sent_at = _parse_date(text), _parse_date(date_header)
    if retry_at is None or sent_at is None:
        return None
    return min(max((retry_at - sent_at).total_seconds(), 0.0), max_s)


def _parse_date(text: str) -> datetime | None:
    from email.utils import parsedate_to_datetime  # This import is slow.

    try:
        date = parsedate_to_datetime(text)
    except ValueError, TypeError, OverflowError, IndexError:
        return None
    return date if date.tzinfo is not None else None
