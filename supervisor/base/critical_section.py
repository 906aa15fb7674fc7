"""Critical sections, which run to completion even if their caller is cancelled.

A thread cannot be cancelled. If its caller were cancelled while the thread writes a file, the file
would change but the in-memory state would not. The abandoned change would then take effect at the
next start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any


class CriticalSection:
    """A lock that runs one coroutine at a time and shields it from cancellation.

    If the caller is cancelled while it waits for the lock, the coroutine never starts. If the
    caller is cancelled later, the coroutine continues in the background.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        # The event loop keeps only weak references to tasks.
        self._running: asyncio.Task[Any] | None = None

    async def run[T](
        self,
        work: Callable[[], Coroutine[Any, Any, T]],
        *,
        abandoned: Callable[[], None] = lambda: None,
    ) -> T:
        """Run `work` in the critical section and return its result.

        `abandoned` is called if the work succeeds after the caller has been cancelled.
        """
        await self._lock.acquire()
        task: asyncio.Task[T] = asyncio.get_running_loop().create_task(work())
        self._running = task
        task.add_done_callback(self._release)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            task.add_done_callback(lambda done: abandoned() if has_succeeded(done) else None)
            raise
        return task.result()

    def _release(self, task: asyncio.Task[Any]) -> None:
        has_succeeded(task)  # Retrieve any exception, in case the caller is no longer waiting.
        self._lock.release()


def has_succeeded(task: asyncio.Task[Any]) -> bool:
    """Return whether the task finished without an error.

    This also marks the task's exception as retrieved, so asyncio does not log it.
    """
    return not task.cancelled() and task.exception() is None
