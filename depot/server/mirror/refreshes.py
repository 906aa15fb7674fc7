"""Run a mirror's upstream lookups as tasks that outlive the requests that started them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Hashable, Iterator
from contextlib import contextmanager
from typing import Any, Final

# While the upstream is stalled, optional refreshes are skipped if this many are already running.
STALLED_REFRESHES_MAX: Final = 100


class Refreshes:
    """The running refreshes. One is overdue once a request has stopped waiting for it."""

    def __init__(self) -> None:
        self._tasks: dict[Hashable, asyncio.Task[bool]] = {}
        self._overdue: set[asyncio.Task[bool]] = set()
        self._downloading: set[asyncio.Task[Any] | None] = set()

    async def run(
        self,
        key: Hashable,
        refresh: Callable[[], Coroutine[Any, Any, bool]],
        timeout_s: float | None,
    ) -> bool | None:
        """Start or join the refresh for `key`, and return its result, or None after `timeout_s`.

        While a lookup is overdue, a request with a timeout returns False without waiting. An
        installation makes many requests, and their timeouts would otherwise add up.
        """
        is_stalled = bool(self._overdue - self._downloading)
        if timeout_s is not None and is_stalled and len(self._tasks) >= STALLED_REFRESHES_MAX:
            return False
        if key not in self._tasks:
            self._tasks[key] = asyncio.get_running_loop().create_task(refresh())
            self._tasks[key].add_done_callback(
                lambda _task: self._overdue.discard(self._tasks.pop(key))
            )
        task = self._tasks[key]
        if timeout_s is not None and (is_stalled or task in self._overdue):
            return False
        await asyncio.wait([task], timeout=timeout_s)
        if task.done():
            return task.result()
        self._overdue.add(task)
        return None

    @contextmanager
    def downloading(self) -> Iterator[None]:
        """Mark the current refresh as a download, which can be slow with a healthy upstream."""
        task = asyncio.current_task()
        self._downloading.add(task)
        try:
            yield
        finally:
            self._downloading.discard(task)

    async def cancel(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
