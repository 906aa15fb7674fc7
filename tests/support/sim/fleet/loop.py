"""The event loop of one simulated supervisor process.

All callbacks are events of the shared `World`, so any number of loops and the network run in one
virtual time and in one reproducible order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context, copy_context
from heapq import heappush
from typing import Any, Final

from tests.support.sim.virtual_loop import STEP_S
from tests.support.sim.world import World

# The number of times that `dispose` cancels the tasks, because cleanup code can start new ones.
CANCEL_ROUNDS: Final = 20


class Callback:
    """A scheduled call. It replaces asyncio's handles, whose debugging support costs time."""

    __slots__ = ("arguments", "context", "due_at", "function")

    def __init__(
        self,
        function: Callable[..., object],
        arguments: tuple[Any, ...],
        context: Context | None = None,
        due_at: float | None = None,
    ) -> None:
        self.function: Callable[..., object] | None = function
        self.arguments = arguments
        self.context = copy_context() if context is None else context
        self.due_at = due_at  # Only a timer has this time.

    def cancel(self) -> None:
        self.function, self.arguments = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def when(self) -> float | None:
        return self.due_at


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
        self._missed: list[Callback] = []  # The callbacks that were due after the kill.
        self._delayed: list[Callback] | None = None  # The callbacks that are due during a hang.

    def kill(self) -> None:
        """Stop without running any cleanup code, as after SIGKILL."""
        self.is_killed = True
        self._missed += self._delayed or []
        self._delayed = None
        # The garbage collector would run the `finally` blocks of unreferenced tasks.
        self._frozen_tasks = asyncio.all_tasks(self)

    @property
    def is_hanging(self) -> bool:
        return self._delayed is not None

    def hang(self) -> None:
        """Run no callback until `wake`, as after SIGSTOP."""
        self._delayed = self._delayed or []

    def wake(self) -> None:
        delayed, self._delayed = self._delayed or [], None
        for handle in delayed:
            self.world.at(self.world.now, self._run_handle, handle)

    def dispose(self) -> None:
        """Cancel all tasks at the end of the simulation, ignoring their errors."""
        self.set_exception_handler(lambda *_: None)
        self.is_killed = False
        for handle in self._missed:
            if handle.due_at is None:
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
    ) -> Callback:
        handle, world = Callback(callback, args, context), self.world
        world.sequence += 1  # This inlines `World.at`.
        heappush(world.heap, (world.now, world.sequence, self._run_handle, (handle,)))
        return handle

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> Callback:
        handle = Callback(callback, args, context, when)
        self.world.at(when - self._uptime_s + STEP_S, self._run_handle, handle)
        return handle

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> Callback:
        return self.call_at(self.time() + delay, callback, *args, context=context)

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
        self._run_handle(Callback(callback, args))

    def _run_handle(self, handle: Callback) -> None:
        if handle.function is None:
            return
        if self.is_killed:
            self._missed.append(handle)
            return
        if self._delayed is not None:
            self._delayed.append(handle)
            return
        asyncio._set_running_loop(self)
        try:
            handle.context.run(handle.function, *handle.arguments)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001  The handler gets it.
            self.call_exception_handler({"message": "a callback failed", "exception": error})
        finally:
            asyncio._set_running_loop(None)
