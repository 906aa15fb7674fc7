"""Tests for the asyncio helpers that wait for changes, debounce calls and align periodic tasks."""

from __future__ import annotations

import asyncio

import pytest

from supervisor.base import clock
from supervisor.base.condition import (
    IDLE_POLL_S,
    ChangeCondition,
    ChangeWatch,
    Debouncer,
    sleep_until_tick,
    wait_for_event,
)
from tests.support.sim import virtual_loop
from tests.support.supervisor.manual_clock import ManualLoop, loop
from tests.support.waiting import DEADLINE_S

__all__ = ["loop"]  # Fixtures.


@pytest.mark.asyncio
async def test_notify_all_wakes_all_waiting_tasks() -> None:
    changed, woken = ChangeCondition(), []

    async def waiter(number: int) -> None:
        await changed.wait()
        woken.append(number)

    async with asyncio.TaskGroup() as tasks:
        for number in range(3):
            tasks.create_task(waiter(number))
        await asyncio.sleep(0)
        changed.notify_all()
    assert woken == [0, 1, 2]


@pytest.mark.asyncio
async def test_wait_until_with_zero_timeout_returns_the_predicate_result() -> None:
    assert await ChangeCondition().wait_until(lambda: True, timeout_s=0.0)
    assert not await ChangeCondition().wait_until(lambda: False, timeout_s=0.0)


@pytest.mark.asyncio
async def test_wait_for_event_sees_an_event_that_is_already_set() -> None:
    event = asyncio.Event()
    assert not await wait_for_event(event, timeout_s=0.0)
    event.set()
    assert await wait_for_event(event, 1.0)


@pytest.mark.asyncio
async def test_cancellation_concurrent_with_the_event_is_not_lost() -> None:
    """A lost one would keep a supervisor that should have exited in the cluster as a leader."""
    event, rounds = asyncio.Event(), 0

    async def wait_repeatedly() -> None:
        nonlocal rounds
        while True:
            event.clear()
            rounds += 1
            await wait_for_event(event, 60.0)

    task = asyncio.get_running_loop().create_task(wait_repeatedly())
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    event.set()
    task.cancel()
    await asyncio.wait({task}, timeout=DEADLINE_S)
    assert task.done()
    assert task.cancelled()
    assert rounds == 1


def test_debouncer_coalesces_simultaneous_requests(loop: ManualLoop) -> None:
    """Five requests cause one call, which sees the latest state."""
    state, seen = 0, list[int]()
    debouncer = Debouncer(lambda: seen.append(state), min_delay_s=0.1, max_pause_s=2, share=0.2)
    for state in range(1, 6):  # noqa: B007  the closure reads it
        debouncer.request_call()
    assert (seen, debouncer.is_pending) == ([], True)
    loop.run(until=10)
    assert (seen, debouncer.is_pending) == ([5], False)


def test_request_during_a_run_schedules_another_run(loop: ManualLoop) -> None:
    """The current run may have read stale state."""
    runs = list[float]()

    def callback() -> None:
        runs.append(loop.now)
        if len(runs) < 3:
            debouncer.request_call()
            loop.now += 0.1  # the run takes this long

    debouncer = Debouncer(callback, min_delay_s=0.025, max_pause_s=2, share=0.2)
    debouncer.request_call()
    loop.run(until=10)
    # With share=0.2, each run of 0.1 s is followed by a pause of 0.1 / 0.2 = 0.5 s.
    assert runs == pytest.approx([0.025, 0.625, 1.225]), (
        "runs must be spaced at five times their duration"
    )


def test_slow_run_delays_only_the_next_run_up_to_the_maximum_pause(loop: ManualLoop) -> None:
    runs, duration_s = list[float](), 60.0

    def callback() -> None:
        runs.append(loop.now)
        loop.now += duration_s

    debouncer = Debouncer(callback, min_delay_s=0.025, max_pause_s=2, share=0.2)
    debouncer.request_call()
    loop.run(until=1)
    duration_s = 0.0
    debouncer.request_call()
    loop.run(until=100)
    debouncer.request_call()
    loop.run(until=200)
    # The second run follows the 60 s run and the 2 s maximum pause. The third is requested at 100 s
    # and waits only for the minimum delay.
    assert runs == pytest.approx([0.025, 62.025, 100.025])


def test_debouncer_still_works_after_a_callback_error(loop: ManualLoop) -> None:
    runs = list[float]()

    def callback() -> None:
        runs.append(loop.now)
        if len(runs) == 1:
            raise ZeroDivisionError("planted")

    debouncer = Debouncer(callback, min_delay_s=0.025, max_pause_s=2, share=0.2)
    debouncer.request_call()
    with pytest.raises(ZeroDivisionError):
        loop.run(until=1)
    debouncer.request_call()
    loop.run(until=2)
    assert len(runs) == 2


def test_watch_is_due_initially_on_change_and_at_the_idle_interval() -> None:
    async def collect_due_times() -> list[int]:
        changed, loop, started_at = ChangeCondition(), asyncio.get_running_loop(), clock.now()
        watch, due_times = ChangeWatch(changed), list[int]()
        loop.call_later(5, changed.notify_all)
        while len(due_times) < 3:
            assert watch.consume_if_due()
            assert not watch.consume_if_due()
            due_times.append(round(clock.now() - started_at))
            await watch.wait_until_due()
        changed.notify_all()  # Simulate a change while the work is in progress.
        await watch.wait_until_due()
        return [*due_times, round(clock.now() - started_at)]

    # The loop's last wait ends after a second idle interval. The change then adds no further delay.
    assert virtual_loop.run(collect_due_times()) == [0, 5, 5 + IDLE_POLL_S, 5 + 2 * IDLE_POLL_S]


def test_periodic_tasks_wake_together() -> None:
    """Each task sleeps until the next multiple of its period, which is 2 s for both."""

    async def woken(after_s: float, period_s: float) -> float:
        await asyncio.sleep(after_s)
        await sleep_until_tick(period_s)
        return round(clock.now(), 3)

    async def collect_wake_times() -> set[float]:
        return set(
            await asyncio.gather(woken(after_s=0.3, period_s=2.0), woken(after_s=1.6, period_s=1.0))
        )

    assert len(virtual_loop.run(collect_wake_times())) == 1
