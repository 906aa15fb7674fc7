"""Test the virtual-time asyncio event loop on which simulated supervisors run."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest

from tests.support.sim.virtual_loop import INITIAL_TIME_S, VirtualClock, VirtualLoop


@pytest.fixture
def loop() -> Iterator[VirtualLoop]:
    loop = VirtualLoop(VirtualClock())
    yield loop
    loop.close()


def test_the_clock_jumps_to_the_next_timer(loop: VirtualLoop) -> None:
    wake_times = []

    async def sleep_and_record(seconds: float) -> None:
        await asyncio.sleep(seconds)
        wake_times.append(round(loop.time() - INITIAL_TIME_S, 2))

    async def sleep_concurrently() -> None:
        await asyncio.gather(sleep_and_record(365 * 86400.0), sleep_and_record(0.5))

    loop.run_until_complete(sleep_concurrently())
    assert wake_times == [0.5, 365 * 86400.0]


def test_clock_is_frozen_while_a_thread_is_running(loop: VirtualLoop) -> None:
    """If the clock jumped, every timeout would expire before the thread could finish."""

    async def wait_for_thread() -> int:
        result, may_finish = loop.create_future(), threading.Event()
        loop.call_soon(may_finish.set)
        threading.Thread(
            target=lambda: (may_finish.wait(), loop.call_soon_threadsafe(result.set_result, 7)),
            daemon=True,
        ).start()
        async with asyncio.timeout(0.001):
            return await result

    assert loop.run_until_complete(wait_for_thread()) == 7
    assert loop.run_until_complete(asyncio.to_thread(lambda: 8)) == 8
    assert loop.time() == INITIAL_TIME_S


def test_deadlock_raises_an_error(loop: VirtualLoop) -> None:
    async def wait_forever() -> None:
        await loop.create_future()

    work: Coroutine[Any, Any, None] = wait_forever()
    task = loop.create_task(work)
    with pytest.raises(RuntimeError, match="no timer will wake one"):
        loop.run_until_complete(task)
    task.cancel()
    loop.run_until_complete(asyncio.wait([task]))
