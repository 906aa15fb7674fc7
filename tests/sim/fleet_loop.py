"""The event loop of one simulated supervisor process.

All callbacks are events of the shared `World`, so any number of loops and the network run in one
virtual time and in one reproducible order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any, Final

from tests.sim.virtual_loop import STEP_S
from tests.sim.world import World

# The number of times that `dispose` cancels the tasks, because cleanup code can start new ones.
CANCEL_ROUNDS: Final = 20


class ProcessLoop(asyncio.BaseEventLoop):
    """An event loop without a selector or threads.

    `uptime_s` is the value of the monotonic clock at the start of the simulation. `get_disk_delay`
    returns the duration of a call that would run in a thread.
    """

    def __init__(self, world: World, uptime_s: float, get_disk_delay: Callable[[], float]) -> None:
        super().__init__()
        self.set_debug(False)
        self.world = world
        self.is_killed = False
        self._uptime_s = uptime_s
        self._get_disk_delay = get_disk_delay
        self._frozen_tasks: set[asyncio.Task[Any]] = set()
        self._missed: list[asyncio.Handle] = []  # The callbacks that were due after the kill.

    def kill(self) -> None:
        """Stop without running any cleanup code, as after SIGKILL."""
        self.is_killed = True
        # The garbage collector would run the `finally` blocks of unreferenced tasks.
        self._frozen_tasks = asyncio.all_tasks(self)

    def dispose(self) -> None:
        """Cancel all tasks at the end of the simulation, ignoring their errors."""
        self.set_exception_handler(lambda *_: None)
        self.is_killed = False
        for handle in self._missed:
            if not isinstance(handle, asyncio.TimerHandle):
                self._run_handle(handle)  # A task that was about to resume must do so first.
        for _ in range(CANCEL_ROUNDS):
            for task in asyncio.all_tasks(self):
                task.cancel()
            self.world.run(self.world.now)
        self.kill()
        self.close()

    def time(self) -> float:
        return self._uptime_s + self.world.now

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self.world.at(self.world.now, self._run_handle, handle)
        return handle

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self.world.at(when - self._uptime_s + STEP_S, self._run_handle, handle)
        return handle

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        future = self.create_future()

        def call() -> None:
            # Like a thread, the call continues even if its caller was cancelled.
            try:
                result = func(*args)
            except Exception as error:  # noqa: BLE001  The caller receives it.
                if not future.done():
                    future.set_exception(error)
            else:
                if not future.done():
                    future.set_result(result)

        self.call_later(self._get_disk_delay(), call)
        return future

    def run_now(self, callback: Callable[..., object], *args: Any) -> None:
        """Run a callback in this loop during the world's current event."""
        self._run_handle(asyncio.Handle(callback, args, self))

    def _run_handle(self, handle: asyncio.Handle) -> None:
        if handle.cancelled():
            return
        if self.is_killed:
            self._missed.append(handle)
            return
        asyncio._set_running_loop(self)
        try:
            handle._run()
        finally:
            asyncio._set_running_loop(None)
