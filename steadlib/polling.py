"""Repeat a check until it succeeds or a deadline passes."""

import time
from collections.abc import Callable, Iterator


def poll_until(
    deadline: float, interval_s: float, *, refresh: Callable[[], object] | None = None
) -> Iterator[None]:
    """Yield immediately, and then after each pause until `time.monotonic()` reaches the deadline.

    The caller leaves its `for` loop when its check succeeds, so a loop that runs to its end has
    timed out. `refresh` is called after each pause, to discard cached state that the check reads.
    """
    yield
    while time.monotonic() < deadline:
        time.sleep(interval_s)
        if refresh is not None:
            refresh()
        yield
