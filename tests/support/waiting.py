"""Poll for a condition in real time, with one deadline for all tests."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable

# These are imported by name because some tests replace the functions of the `time` module.
from time import monotonic, sleep
from typing import Any

# This only guards against hangs, so it allows for a heavily loaded machine. A test that must not
# pass because of a fallback timer either sets that timer well above this value or uses `within_s`.
DEADLINE_S = 60.0
PAUSE_S_MAX = 3.0

# The errors that a check typically raises while a server is starting or a file is being written.
NOT_READY = (OSError, ValueError, KeyError, AssertionError)


def until[T](
    what: str,
    check: Callable[[], T],
    *,
    within_s: float = DEADLINE_S,
    retry_on: tuple[type[Exception], ...] = NOT_READY,
    interval_s: float = 0.05,
    details: Callable[[], object] | None = None,
) -> T:
    """Call `check` until it returns a true value, and return that value.

    An exception listed in `retry_on` counts as a false result, and any other one propagates. Pass
    `retry_on=()` if `check` contains an assertion that must fail the test immediately.

    After `within_s` seconds, raise an AssertionError that contains `what`, the last result or
    exception, and the result of `details`, such as the contents of a log.
    """
    __tracebackhide__ = True
    deadline = monotonic() + within_s
    while True:
        started_at = monotonic()
        try:
            if outcome := check():
                return outcome
        except retry_on as error:
            outcome = error
        if monotonic() >= deadline:
            raise _build_failure(what, within_s, outcome, details)
        # An expensive check, such as a command on a test host, must not keep a core busy.
        sleep(max(interval_s, min(monotonic() - started_at, PAUSE_S_MAX)))


async def until_async(
    what: str,
    check: Callable[[], object],
    *,
    within_s: float = DEADLINE_S,
    retry_on: tuple[type[Exception], ...] = (),
    interval_s: float = 0.01,
    details: Callable[[], object] | None = None,
) -> Any:
    """Wait like `until`, without blocking the event loop.

    If `check` returns an awaitable, it is awaited, and cancelled at the deadline. Unlike `until`,
    this function retries no exception by default: its checks mostly inspect objects in the test's
    own process, where an exception indicates a bug.
    """
    __tracebackhide__ = True
    outcome: object = None
    try:
        async with asyncio.timeout(within_s) as timeout:
            while True:
                try:
                    result = check()
                    if outcome := (await result if inspect.isawaitable(result) else result):
                        return outcome
                except retry_on as error:
                    outcome = error
                await asyncio.sleep(interval_s)
    except TimeoutError:
        if not timeout.expired():
            raise
    raise _build_failure(what, within_s, outcome, details)


def _build_failure(
    what: str, within_s: float, outcome: object, details: Callable[[], object] | None
) -> AssertionError:
    failure = AssertionError(
        f"timed out after {within_s:g} s waiting until {what}; last result: {outcome!r}"
    )
    if isinstance(outcome, Exception):
        failure.__cause__ = outcome
    if details is not None:
        try:
            failure.add_note(str(details()))
        except Exception as error:  # noqa: BLE001  A failed diagnosis must not hide the timeout.
            failure.add_note(f"details are unavailable: {error!r}")
    return failure
