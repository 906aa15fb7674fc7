"""Waiting for what changes: nobody is missed, and nobody who is told to end goes on."""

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
from tests.support.supervisor.manual_clock import Clockwork, loop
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
async def test_what_is_true_is_not_waited_for_and_what_stays_false_is_said() -> None:
    assert await ChangeCondition().wait_until(lambda: True, 0.0)
    assert not await ChangeCondition().wait_until(lambda: False, 0.0)


@pytest.mark.asyncio
async def test_an_event_counts_also_when_it_was_set_before() -> None:
    event = asyncio.Event()
    assert not await wait_for_event(event, 0.0)
    event.set()
    assert await wait_for_event(event, 1.0)


@pytest.mark.asyncio
async def test_a_cancellation_that_comes_with_the_event_is_not_lost() -> None:
    """asyncio.wait_for of Python 3.11 loses it: a supervisor without its holder then stayed in the
    ring for ever, and went on leading.
    """
    event, rounds = asyncio.Event(), 0

    async def keep() -> None:
        nonlocal rounds
        while True:
            event.clear()
            rounds += 1
            await wait_for_event(event, 60.0)

    task = asyncio.get_running_loop().create_task(keep())
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    event.set()
    task.cancel()
    await asyncio.wait({task}, timeout=DEADLINE_S)
    assert (task.done() and task.cancelled(), rounds) == (True, 1)


def test_many_requests_of_one_moment_are_one_run_which_sees_the_last_state(loop: Clockwork) -> None:
    state, seen = 0, list[int]()
    soon = Debouncer(lambda: seen.append(state), min_delay_s=0.1, max_pause_s=2, share=0.2)
    for state in range(1, 6):  # noqa: B007  the closure reads it
        soon.request_call()
    assert (seen, soon.is_pending) == ([], True)
    loop.run(10)
    assert (seen, soon.is_pending) == ([5], False)


def test_a_request_that_comes_during_a_run_leads_to_another_one(loop: Clockwork) -> None:
    """What had been read by then may be out of date."""
    runs = list[float]()

    def act() -> None:
        runs.append(loop.now)
        if len(runs) < 3:
            soon.request_call()
            loop.now += 0.1  # the run takes this long

    soon = Debouncer(act, min_delay_s=0.025, max_pause_s=2, share=0.2)
    soon.request_call()
    loop.run(10)
    assert runs == pytest.approx([0.025, 0.625, 1.225]), (
        "a fifth of the time, also for requests of its own"
    )


def test_a_slow_run_delays_only_the_next_one_and_by_a_bounded_time(loop: Clockwork) -> None:
    runs, takes_s = list[float](), 60.0

    def act() -> None:
        runs.append(loop.now)
        loop.now += takes_s

    soon = Debouncer(act, min_delay_s=0.025, max_pause_s=2, share=0.2)
    soon.request_call()
    loop.run(1)
    takes_s = 0.0
    soon.request_call()
    loop.run(100)
    soon.request_call()
    loop.run(200)
    assert runs == pytest.approx([0.025, 62.025, 100.025])


def test_after_an_error_the_next_request_counts(loop: Clockwork) -> None:
    runs = list[float]()

    def act() -> None:
        runs.append(loop.now)
        if len(runs) == 1:
            raise ZeroDivisionError("planted")

    soon = Debouncer(act, min_delay_s=0.025, max_pause_s=2, share=0.2)
    soon.request_call()
    with pytest.raises(ZeroDivisionError):
        loop.run(1)
    soon.request_call()
    loop.run(2)
    assert len(runs) == 2


def test_watched_work_is_due_at_first_after_a_change_and_rarely_without_one() -> None:
    async def times() -> list[int]:
        changed, loop, began = ChangeCondition(), asyncio.get_running_loop(), clock.now()
        watch, found = ChangeWatch(changed), list[int]()
        loop.call_later(5, changed.notify_all)
        while len(found) < 3:
            assert watch.consume_if_due()
            assert not watch.consume_if_due()
            found.append(round(clock.now() - began))
            await watch.wait_until_due()
        changed.notify_all()  # while the work is done
        await watch.wait_until_due()
        return [*found, round(clock.now() - began)]

    assert virtual_loop.run(times()) == [0, 5, 5 + IDLE_POLL_S, 5 + 2 * IDLE_POLL_S]


def test_periodic_tasks_wake_together() -> None:
    async def woken(after_s: float, period_s: float) -> float:
        await asyncio.sleep(after_s)
        await sleep_until_tick(period_s)
        return round(clock.now(), 3)

    async def both() -> set[float]:
        return set(await asyncio.gather(woken(0.3, 2.0), woken(1.6, 1.0)))

    assert len(virtual_loop.run(both())) == 1
