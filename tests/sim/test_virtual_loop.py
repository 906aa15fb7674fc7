"""The event loop of simulated supervisors."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest

from tests.support.sim.virtual_loop import FIRST_S, VirtualClock, VirtualLoop


@pytest.fixture
def loop() -> Iterator[VirtualLoop]:
    loop = VirtualLoop(VirtualClock())
    yield loop
    loop.close()


def test_the_clock_jumps_to_the_next_timer(loop: VirtualLoop) -> None:
    """In the order of the timers, a year within a moment."""
    seen = []

    async def sleeper(seconds: float) -> None:
        await asyncio.sleep(seconds)
        seen.append(round(loop.time() - FIRST_S, 2))

    async def both() -> None:
        await asyncio.gather(sleeper(365 * 86400.0), sleeper(0.5))

    loop.run_until_complete(both())
    assert seen == [0.5, 365 * 86400.0]


def test_the_clock_stands_still_while_a_thread_works(loop: VirtualLoop) -> None:
    """Whose result would otherwise come after every time-out."""

    async def answer() -> int:
        done, goes_on = loop.create_future(), threading.Event()
        loop.call_soon(goes_on.set)
        threading.Thread(
            target=lambda: (goes_on.wait(), loop.call_soon_threadsafe(done.set_result, 7)),
            daemon=True,
        ).start()
        async with asyncio.timeout(0.001):
            return await done

    assert loop.run_until_complete(answer()) == 7
    assert loop.run_until_complete(asyncio.to_thread(lambda: 8)) == 8
    assert loop.time() == FIRST_S


def test_a_wait_that_nothing_can_end_is_an_error(loop: VirtualLoop) -> None:
    async def forever() -> None:
        await loop.create_future()

    work: Coroutine[Any, Any, None] = forever()
    task = loop.create_task(work)
    with pytest.raises(RuntimeError, match="no timer will wake one"):
        loop.run_until_complete(task)
    task.cancel()
    loop.run_until_complete(asyncio.wait([task]))
