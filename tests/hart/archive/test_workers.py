"""Tests for the thread pools that process archive blocks.

`in_order` yields results in job order with a bounded lookahead. `for_each` runs all jobs and
discards their results.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator
from functools import partial
from threading import Barrier, Event, active_count, current_thread, main_thread

import pytest

from hart.archive.workers import for_each, in_order


def test_finished_result_is_yielded_before_the_next_job_is_available() -> None:
    """Packages are installed while downloading, so the next job may still be waiting for data."""
    arrived = Event()

    def jobs() -> Iterator[Callable[[], int]]:
        yield lambda: 0
        assert arrived.wait(timeout=60)
        yield lambda: 1

    results = in_order(jobs(), threads=2)
    assert next(results) == 0
    arrived.set()
    assert list(results) == [1]


@pytest.mark.parametrize("threads", [1, 3])
def test_results_are_ordered_and_lookahead_is_bounded(threads: int) -> None:
    """Later jobs may finish first. Memory use is proportional to the number of threads."""
    submitted: list[int] = []

    def jobs() -> Iterator[Callable[[], int]]:
        for number in range(20):
            submitted.append(number)
            # Each job returns its number. The sum only makes the jobs take different times.
            yield lambda number=number: sum(range(number % 3 * 10_000)) * 0 + number  # type: ignore[misc]

    result_count = 0
    for result in in_order(jobs(), threads):
        assert result == result_count
        result_count += 1
        assert len(submitted) <= result_count + threads
    assert result_count == len(submitted) == 20


def test_error_from_a_job_or_the_job_iterator_propagates() -> None:

    def jobs() -> Iterator[Callable[[], int]]:
        yield lambda: 1
        raise OSError("gone")

    results = in_order(jobs(), threads=2)
    assert next(results) == 1
    with pytest.raises(OSError, match="gone"):
        next(results)
    with pytest.raises(ZeroDivisionError):
        list(in_order([lambda: 1 // 0, lambda: 2], threads=2))


@pytest.mark.parametrize("threads", [0, 1, 3])
def test_each_job_runs_exactly_once(threads: int) -> None:
    completed: list[int] = []
    for_each((partial(completed.append, number) for number in range(50)), threads)
    assert sorted(completed) == list(range(50))


def test_jobs_run_concurrently() -> None:
    """The barrier opens only if all three jobs wait at the same time."""
    for_each([partial(Barrier(3).wait, timeout=60)] * 3, threads=3)


def test_earliest_error_is_raised_after_running_jobs_finish() -> None:
    """This makes the error deterministic and lets the caller clean up the jobs' output safely."""
    later_failed, threads, later_calls = Event(), active_count(), list[int]()

    def first() -> None:
        assert later_failed.wait(timeout=60)
        raise OSError("first")

    def second() -> None:
        later_failed.set()
        raise OSError("second")

    with pytest.raises(OSError, match="first"):
        for_each([first, second, partial(later_calls.append, 1)], threads=2)
    assert not later_calls
    assert active_count() <= threads


def test_keyboard_interrupt_is_raised_after_running_jobs_finish() -> None:
    """After the interrupt, the caller closes and removes the directory that the jobs write to."""
    barrier, finished = Barrier(2), Event()

    def job() -> None:
        barrier.wait(timeout=60)
        if current_thread() is not main_thread():
            time.sleep(0.05)  # Let the main thread run out of jobs.
            signal.pthread_kill(main_thread().ident or 0, signal.SIGUSR1)
            time.sleep(0.05)
            finished.set()

    # Make SIGUSR1 raise KeyboardInterrupt, as Ctrl-C does.
    previous_handler = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            for_each([job, job], threads=2)
    finally:
        signal.signal(signal.SIGUSR1, previous_handler)
    assert finished.is_set()
