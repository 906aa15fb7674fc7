"""Primitives for waiting for state changes and for coalescing repeated work."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from supervisor.base import clock

# The polling interval in the absence of notifications. Polling catches unannounced changes.
IDLE_POLL_S: Final = 30.0


class ChangeCondition:
    """A condition that wakes all waiting tasks when some state changes.

    A notification carries no message, so the tasks must read the current state themselves. `count`
    is the total number of notifications so far.
    """

    def __init__(self) -> None:
        self._next = asyncio.Event()
        self.count = 0

    def notify_all(self) -> None:
        self.count += 1
        event, self._next = self._next, asyncio.Event()
        event.set()

    async def wait(self) -> None:
        await self._next.wait()

    async def wait_for_change_since(self, count: int, timeout_s: float) -> int:
        """Wait up to `timeout_s` for the count to pass `count`, and return the new count."""
        await self.wait_until(lambda: self.count != count, timeout_s)
        return self.count

    async def wait_until(self, predicate: Callable[[], bool], timeout_s: float) -> bool:
        """Wait up to `timeout_s` for the predicate to become true, and return its last value."""
        try:
            async with asyncio.timeout(timeout_s):
                while not predicate():
                    await self.wait()
        except TimeoutError:
            return predicate()
        return True


class ChangeWatch:
    """A tracker that tells one consumer of a ChangeCondition when to repeat its work.

    Use it for work whose cost grows with the number of services. The work is due initially, after a
    change, and after IDLE_POLL_S seconds without a change.
    """

    def __init__(self, condition: ChangeCondition) -> None:
        self._condition = condition
        self._count = condition.count
        self._due_at = 0.0

    def consume_if_due(self) -> bool:
        """Return whether the work is due, and reset the watch if it is.

        If the result is True, the caller must do the work now.
        """
        if self._count == self._condition.count and clock.now() < self._due_at:
            return False
        self._count = self._condition.count
        self._due_at = clock.now() + IDLE_POLL_S
        return True

    async def wait_until_due(self, until: float | None = None) -> None:
        """Wait until the work is due or the monotonic clock reaches `until`."""
        deadline = self._due_at if until is None else min(until, self._due_at)
        if (remaining_s := deadline - clock.now()) > 0:
            await self._condition.wait_for_change_since(self._count, remaining_s)


class Debouncer:
    """A timer that coalesces a burst of requests into a single call of `callback`.

    The call is delayed by at least `min_delay_s` seconds, and calls are spaced so that they take at
    most the fraction `share` of the elapsed time. The cost of a burst therefore depends on its
    duration, not on the number of requests. `callback` must read the current state itself. A
    request that arrives during a call schedules another call.

    The pause between calls is capped at `max_pause_s` seconds. Without the cap, a process that was
    suspended during a call would wait for minutes.
    """

    def __init__(
        self, callback: Callable[[], None], *, min_delay_s: float, max_pause_s: float, share: float
    ) -> None:
        self._callback = callback
        self._min_delay_s = min_delay_s
        self._max_pause_s = max_pause_s
        self._share = share
        self._not_before = 0.0  # Measured on the event loop's clock.
        self._running = False
        self.is_pending = False

    def request_call(self) -> None:
        """Request a call of the callback, unless one is already pending."""
        if not self.is_pending:
            self.is_pending = True
            if not self._running:  # A call in progress schedules the next call when it finishes.
                self._schedule()

    def _schedule(self) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(max(self._min_delay_s, self._not_before - loop.time()), self._run)

    def _run(self) -> None:
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        self.is_pending = False
        self._running = True
        try:
            self._callback()
        finally:
            ended_at = loop.time()
            self._running = False
            self._not_before = ended_at + min(
                self._max_pause_s, (ended_at - started_at) / self._share
            )
            if self.is_pending:
                self._schedule()


async def sleep_until_tick(period_s: float) -> None:
    """Sleep until the next multiple of the period.

    This makes periodic tasks wake up together. A wakeup costs more than the work that most of these
    tasks do.
    """
    await asyncio.sleep(seconds_until_tick(period_s))


def seconds_until_tick(period_s: float) -> float:
    return period_s - asyncio.get_running_loop().time() % period_s


async def wait_for_event(event: asyncio.Event, timeout_s: float) -> bool:
    """Wait up to `timeout_s` for the event, and return whether it is set."""
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return event.is_set()
    return True
