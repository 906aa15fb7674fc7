"""Run a task in a worker process, and repeat background work until it succeeds.

The supervisor only decides. The worker has the code that projects use for the same purposes, and
its memory is released when it exits.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import msgspec

from steadlib.errors import ServiceError, SteadError, with_next
from steadlib.limits import MIB
from supervisor.api.host import Host
from supervisor.backups import worker
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, error_from_wire, ignore
from supervisor.base.text import shorten_line
from supervisor.fleet.core.backup_rules import PROBLEM_MAX
from supervisor.model.backups.tasks import ROOT_VARIABLE, Outcome, Task
from supervisor.service import error_isolation

STOP_WAIT_S: Final = 20.0  # An archiver saves its last commits before it exits.
LINE_MAX: Final = 16 * MIB


async def run_task[Result](
    host: Host, task: Task[Result], say: ProgressCallback = ignore
) -> Result:
    """Return a task's result, or raise its error. If this is cancelled, the worker is stopped."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", worker.__name__),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=LINE_MAX,
        env={**host.environ, ROOT_VARIABLE: str(host.root.path)},
        cwd="/",
        process_group=0,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    output = asyncio.ensure_future(process.stdout.read())
    last_line = ""
    try:
        process.stdin.write(msgspec.msgpack.encode(task))
        async for line in process.stderr:
            last_line = shorten_line(line.decode(errors="replace"), PROBLEM_MAX)
            host.journal.write("service", task.service, last_line)
            say(f"{task.service}: {last_line}")
        outcome = msgspec.msgpack.decode(await output, type=Outcome)
    except msgspec.DecodeError:
        raise ServiceError(f"the worker for {task.service}", f"has exited: {last_line}") from None
    finally:
        output.cancel()
        await _stop(process)
    if outcome.error is not None:
        raise error_from_wire(outcome.error)
    return task.read_result(outcome.result)


async def _stop(process: asyncio.subprocess.Process) -> None:
    assert process.stdin is not None
    process.stdin.close()
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(STOP_WAIT_S):
                await process.wait()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


class Activity:
    """One kind of background work for a service, of which at most one run is in progress.

    After a failure, `problem` has the reason, and the next run waits for a delay that doubles.
    """

    def __init__(
        self, host: Host, service: str, wake: Callable[[], None], retry_s: tuple[float, float]
    ) -> None:
        self._host, self._service, self._wake = host, service, wake
        self._retry_min_s, self._retry_max_s = retry_s
        self._task: asyncio.Task[None] | None = None
        self._inputs: object = None
        self._failures = 0
        self.retry_at = 0.0
        self.problem = ""

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def ensure(self, inputs: object, work: Callable[[], Awaitable[None]]) -> None:
        """Start the work when it is due. A run with other inputs is cancelled first."""
        if inputs != self._inputs:
            self.cancel()
        if not self.is_running and clock.now() >= self.retry_at:
            self._start(inputs, work)

    def cancel(self) -> None:
        if self._task is not None and not self._task.cancelling():
            self._task.cancel()
        self._inputs, self._failures, self.retry_at, self.problem = None, 0, 0.0, ""

    async def wait(self) -> None:
        if self._task is not None:
            await asyncio.wait([self._task])

    def _start(self, inputs: object, work: Callable[[], Awaitable[None]]) -> None:
        self._inputs = inputs
        self._task = self._host.tasks.create_task(self._run(work), name=f"data of {self._service}")
        self._task.add_done_callback(lambda _: self._wake())

    async def _run(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (SteadError, OSError) as error:
            self.record_error(error)
        except Exception as error:  # noqa: BLE001  The services must keep running.
            self._record_failure(error_isolation.report(self._host, self._service, "data", error))
        else:
            self._failures, self.retry_at, self.problem = 0, 0.0, ""

    def record_error(self, error: SteadError | OSError) -> None:
        self._record_failure(shorten_line(with_next(error), PROBLEM_MAX))

    def _record_failure(self, problem: str) -> None:
        if problem != self.problem:
            self._host.journal.write("service", self._service, problem, level="warning")
        delay_s = min(self._retry_min_s * 2 ** min(self._failures, 16), self._retry_max_s)
        self._failures += 1
        self.problem, self.retry_at = problem, clock.now() + delay_s
