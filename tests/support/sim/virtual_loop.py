"""An asyncio event loop whose clock jumps to the next timer instead of sleeping.

Work in threads takes no virtual time: `asyncio.to_thread` runs its function synchronously, and the
clock is frozen while any other thread is working.
"""

from __future__ import annotations

import asyncio
import selectors
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from supervisor.base import clock

INITIAL_TIME_S = 1000.0  # The initial clock value, like that of a machine with some uptime.
# Each jump overshoots by this much, because the loop only runs timers that are in the past.
STEP_S = 1e-6
THREAD_POLL_S = 0.01  # The real time between checks for running threads.


class VirtualClock:
    """A monotonic clock that successive event loops can share."""

    def __init__(self) -> None:
        self._now_s = INITIAL_TIME_S

    def time(self) -> float:
        return self._now_s

    def jump(self, seconds: float) -> None:
        self._now_s += seconds + STEP_S


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop that raises RuntimeError if all tasks are blocked and no timer is set."""

    def __init__(self, time: VirtualClock) -> None:
        self._virtual_clock = time
        super().__init__(_JumpingSelector(time.jump))

    def time(self) -> float:
        return self._virtual_clock.time()

    def run_in_executor(
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001  The caller receives it.
            future.set_exception(error)
        return future


class _JumpingSelector(selectors.DefaultSelector):
    """A selector that calls `jump` with the timeout instead of sleeping."""

    def __init__(self, jump: Callable[[float], None]) -> None:
        super().__init__()
        self._jump = jump
        self._existing_threads = set(threading.enumerate())

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is not None and timeout <= 0:
            return super().select(0)
        # Timers that delay progress messages do no work for the loop, so it does not wait for them.
        while any(
            not isinstance(thread, threading.Timer)
            for thread in set(threading.enumerate()) - self._existing_threads
        ):
            if events := super().select(THREAD_POLL_S):
                return events
        if events := super().select(0):
            return events
        if timeout is None:
            raise RuntimeError("all tasks wait, and no timer will wake one")
        self._jump(timeout)
        return []


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine like `asyncio.run`, but in virtual time."""
    with virtual_time() as time, asyncio.Runner(loop_factory=lambda: VirtualLoop(time)) as runner:
        return runner.run(work)


@contextmanager
def virtual_time() -> Iterator[VirtualClock]:
    """Replace the supervisor's monotonic and wall clocks with a virtual clock."""
    time, started_at = VirtualClock(), clock.wall()
    with (
        patch.object(clock, "now", time.time),
        patch.object(clock, "wall", lambda: started_at + time.time() - INITIAL_TIME_S),
    ):
        yield time
