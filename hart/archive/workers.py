"""Run the compression or decompression of a package in multiple threads."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from itertools import count
from threading import Condition, Lock, Thread
from typing import Final

from steadlib.limits import MIB
from steadlib.linux.cpus import count_cpus
from steadlib.linux.system_calls import LIBC

ARCHIVE_THREADS_MAX: Final = 32  # Threads per package.
# Memory budget of all threads for Stead's format. Each thread needs 16 MiB.
ARCHIVE_MEMORY: Final = 64 * MIB

# Parameters of mallopt(3).
M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3

# The key of an interrupt among the job errors. It sorts first, so an interrupt takes precedence.
_INTERRUPT: Final = -1


def workers(each: int, memory: int = ARCHIVE_MEMORY) -> int:
    """Return the number of threads to use, given that one thread needs `each` bytes.

    The result is one thread per CPU, limited by the `memory` budget.
    """
    return max(1, min(count_cpus(), ARCHIVE_THREADS_MAX, memory // max(each, 1)))


def keep_freed_memory() -> None:
    """Make malloc keep freed pages, so that each block reuses those of the previous one.

    Requesting new pages from the kernel otherwise takes about 5% of the time. The setting affects
    the whole process, so use it only in commands that exit after handling their packages.
    """
    if (mallopt := getattr(LIBC, "mallopt", None)) is not None:
        mallopt(M_MMAP_THRESHOLD, 16 * MIB)
        mallopt(M_TRIM_THRESHOLD, 32 * MIB)


def pool(threads: int) -> ThreadPoolExecutor:
    return ThreadPoolExecutor(threads)


def for_each(jobs: Iterable[Callable[[], object]], threads: int) -> None:
    """Run `jobs` on `threads` threads, including the calling thread.

    The threads take turns advancing the iterator, which may block on the network. After a job
    fails, no further jobs are fetched. The exception of the earliest failed job is raised once all
    threads have finished. On an interrupt, running jobs are still awaited, but no new job starts.
    """
    if threads <= 1:
        for job in jobs:
            job()
        return
    source = iter(jobs)
    source_lock = Lock()
    numbers = count()
    errors: dict[int, BaseException] = {}  # Keyed by job number, or by _INTERRUPT.

    def work(job_lock: AbstractContextManager[object]) -> None:
        number = _INTERRUPT
        try:
            while True:
                with source_lock:
                    number = next(numbers)
                    job = None if errors else next(source, None)
                with job_lock:
                    if job is None or _INTERRUPT in errors:
                        return
                    job()
        except BaseException as error:  # noqa: BLE001  Re-raised in the calling thread.
            errors[number if isinstance(error, Exception) else _INTERRUPT] = error

    # Each worker holds its lock during a job. The locks are needed because Python considers a
    # thread finished after an interrupted `join`.
    locks = [Lock() for _ in range(threads - 1)]
    try:
        worker_threads = [Thread(target=work, args=(lock,)) for lock in locks]
        for thread in worker_threads:
            thread.start()
        work(Lock())  # The calling thread also runs jobs, and no other thread waits for its lock.
        for thread in worker_threads:
            thread.join()
    except BaseException as error:  # noqa: BLE001  Stop the workers, then re-raise.
        errors[_INTERRUPT] = error
    for lock in locks:  # Wait for the jobs that are still running.
        with lock:
            pass
    if errors:
        raise errors[min(errors)]


def in_order[T](jobs: Iterable[Callable[[], T]], threads: int) -> Iterator[T]:
    """Run `jobs` in threads and yield their results in order.

    Each thread works at most one job ahead of the consumer. The threads also take turns advancing
    the iterator, so the consumer can process finished results while the iterator blocks on the
    network.
    """
    source = iter(jobs)
    turn = Condition()  # Makes the threads advance `source` in the order of their numbers.
    advanced_count = 0  # The number of times that `source` has been advanced.
    numbers = count()

    def work(number: int) -> list[T]:
        """Run the next job, and return its result in a list that is empty if no jobs are left."""
        nonlocal advanced_count
        with turn:
            turn.wait_for(lambda: advanced_count == number)
            try:
                job = next(source, None)
            finally:
                advanced_count += 1
                turn.notify_all()
        return [] if job is None else [job()]

    with pool(threads) as executor:
        pending = deque(executor.submit(work, next(numbers)) for _ in range(threads))
        try:
            while result := pending.popleft().result():
                pending.append(executor.submit(work, next(numbers)))
                yield from result
        finally:
            executor.shutdown(wait=False, cancel_futures=True)
