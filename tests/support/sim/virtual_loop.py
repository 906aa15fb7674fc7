"""An event loop in virtual time: when nothing is left to do, the clock jumps to the next timer.

Work in threads takes no time: `asyncio.to_thread` runs it at once, and the clock stands still while
another thread works.
"""

from __future__ import annotations

import asyncio
import selectors
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar
from unittest.mock import patch

from supervisor.base import clock

T = TypeVar("T")
FIRST_S = 1000.0  # as of a machine that has been up for some time
# by which a jump ends after its timer: the loop runs a timer only when its time is over
STEP_S = 1e-6
THREAD_LOOK_S = 0.01  # of real time, between looks whether a thread has ended


class VirtualClock:
    """One loop after another can use it."""

    def __init__(self) -> None:
        self._now_s = FIRST_S

    def time(self) -> float:
        return self._now_s

    def jump(self, seconds: float) -> None:
        self._now_s += seconds + STEP_S


class VirtualLoop(asyncio.SelectorEventLoop):
    """RuntimeError when nothing can ever happen again."""

    def __init__(self, time: VirtualClock) -> None:
        self._virtual = time
        super().__init__(_JumpingSelector(time.jump))

    def time(self) -> float:
        return self._virtual.time()

    def run_in_executor(
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        done = self.create_future()
        try:
            done.set_result(func(*args))
        except Exception as error:  # noqa: BLE001  the caller gets it
            done.set_exception(error)
        return done


class _JumpingSelector(selectors.DefaultSelector):
    """`jump` is called with the time for which the loop would sleep."""

    def __init__(self, jump: Callable[[float], None]) -> None:
        super().__init__()
        self._jump = jump
        self._others = set(threading.enumerate())

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is not None and timeout <= 0:
            return super().select(0)
        # Timers that delay progress messages do no work for the loop, so it does not wait for them.
        while any(
            not isinstance(thread, threading.Timer)
            for thread in set(threading.enumerate()) - self._others
        ):
            if found := super().select(THREAD_LOOK_S):
                return found
        if found := super().select(0):
            return found
        if timeout is None:
            raise RuntimeError("all tasks wait, and no timer will wake one")
        self._jump(timeout)
        return []


def run(work: Coroutine[Any, Any, T]) -> T:
    """As asyncio.run."""
    with virtual_time() as time, asyncio.Runner(loop_factory=lambda: VirtualLoop(time)) as runner:
        return runner.run(work)


@contextmanager
def virtual_time() -> Iterator[VirtualClock]:
    """The supervisor reads this clock in the context."""
    time, began = VirtualClock(), clock.wall()
    with (
        patch.object(clock, "now", time.time),
        patch.object(clock, "wall", lambda: began + time.time() - FIRST_S),
    ):
        yield time
