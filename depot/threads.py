"""Run blocking work in a thread that always finishes before the caller continues."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor


async def run_to_completion[T](call: Callable[[], T], executor: Executor | None = None) -> T:
    """Run `call` in a thread, deferring any cancellation until the call has finished.

    Otherwise, a cancelled caller could close files that the thread is still using.
    """
    future = asyncio.get_running_loop().run_in_executor(executor, call)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait([future])
        raise
