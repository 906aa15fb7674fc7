"""Run slow work in a background thread.

The small thread pool of `asyncio.to_thread` is reserved for disk access, because starting a service
has to wait for that pool.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, Final

from steadlib.errors import UnavailableError

DEFAULT_NICENESS: Final = 10
# Fully imported modules. `sys.modules` also contains modules that another thread is still
# importing.
_imported_modules = set[str]()


async def run_in_thread[T](work: Callable[[], T], *, name: str, nice: int = DEFAULT_NICENESS) -> T:
    """Run `work` in a daemon thread, and return its result or raise its exception.

    The thread runs with the given niceness, which its child processes inherit. Raise
    UnavailableError if no thread can be started.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def settle_future(settle: Callable[[Any], None], value: Any) -> None:
        if not future.done():
            settle(value)

    def run() -> None:
        if nice:
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), nice)
        try:
            result = work()
        except BaseException as error:  # noqa: BLE001  re-raised in the caller
            with suppress(RuntimeError):  # The event loop may already be closed.
                loop.call_soon_threadsafe(settle_future, future.set_exception, error)
        else:
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(settle_future, future.set_result, result)

    try:
        threading.Thread(target=run, name=name, daemon=True).start()
    except RuntimeError as error:
        raise UnavailableError(
            name,
            "cannot start a thread: the process limit has been reached",
            next="check `ulimit -u` and the TasksMax= setting of the systemd unit",
        ) from error
    return await future


async def import_in_thread(module: str) -> Any:
    """Import a large module without blocking the event loop."""
    if module not in _imported_modules:
        await run_in_thread(partial(import_module, module), name=f"import of {module}", nice=0)
        _imported_modules.add(module)
    return import_module(module)
