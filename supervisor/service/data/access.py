"""Access a service's data directory in a thread, although a share may block that thread forever."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.runtime.local_files import is_on_share
from steadlib.background import run_in_thread
from steadlib.errors import UnavailableError

TIMEOUT_S: Final = 2.0


async def run_on_data[T](service_dir: Path, work: Callable[[], T]) -> T:
    """Run work that needs as long as it takes, such as a part of a start.

    A share gets a thread of its own, so that it cannot exhaust the pool that all services need.
    """
    if is_on_share(service_dir):
        return await run_in_thread(work, name="access to a share", nice=0)
    return await asyncio.to_thread(work)


class DataAccess:
    """One reader's accesses to a service's data. A hung share holds at most one of its threads."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()  # The thread keeps this, even if its caller has given up.
        self._is_overdue = False

    async def run[T](self, work: Callable[[], T], *, is_shared: bool) -> T:
        """Return the result of `work`, or raise TimeoutError if a share does not respond."""
        if not is_shared:
            return await asyncio.to_thread(work)
        if self._is_overdue:
            raise TimeoutError
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._turn.acquire()
                return await self._run_in_turn(work)
        except TimeoutError:
            self._is_overdue = self._turn.locked()
            raise

    async def _run_in_turn[T](self, work: Callable[[], T]) -> T:
        loop, has_started = asyncio.get_running_loop(), False

        def work_and_end_turn() -> T:
            nonlocal has_started
            has_started = True
            try:
                return work()
            finally:
                with suppress(RuntimeError):  # The event loop may already be closed.
                    loop.call_soon_threadsafe(self._end_turn)

        try:
            return await run_in_thread(work_and_end_turn, name="access to a share", nice=0)
        except UnavailableError:
            if not has_started:
                self._end_turn()
            raise

    def _end_turn(self) -> None:
        self._is_overdue = False
        self._turn.release()
