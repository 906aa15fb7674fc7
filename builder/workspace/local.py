"""Run builds on this host in separate worker processes (see worker.py).

If a worker is killed, only the plan that it was building fails.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
from dataclasses import dataclass
from multiprocessing.connection import Connection, Pipe, wait

from builder.workspace.core.task import Failure, Message, Result, Task
from hart.ident import Ident
from steadlib.errors import BuildError
from steadlib.limits import STEP_KILL_S

# A worker needs time to terminate its running step before it exits.
EXIT_TIMEOUT_S = 2 * STEP_KILL_S


@dataclass(slots=True)
class Worker:
    process: subprocess.Popen[bytes]
    connection: Connection[Task, Message]
    plan: Ident | None = None  # The plan that is being built, or None if the worker is idle.


class LocalWorkers:
    """A pool of up to `count` worker processes, which are started on demand."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.workers: list[Worker] = []

    def count_free_slots(self) -> int:
        """Return how many more builds can start now."""
        return self.count - sum(worker.plan is not None for worker in self.workers)

    def start(self, task: Task) -> None:
        """Assign a task to an idle worker, starting a new worker if necessary."""
        exited_workers = [
            worker
            for worker in self.workers
            if worker.plan is None and worker.process.poll() is not None
        ]
        for exited in exited_workers:
            self.workers.remove(exited)
            exited.connection.close()
        worker = next((worker for worker in self.workers if worker.plan is None), None)
        if worker is None:
            worker = start_worker()
            self.workers.append(worker)
        worker.plan = task.plan
        worker.connection.send(task)

    def receive_messages(self, timeout_s: float) -> list[Message]:
        """Return messages from the workers, waiting up to `timeout_s` for the first one."""
        busy = {worker.connection: worker for worker in self.workers if worker.plan is not None}
        received: list[Message] = []
        for connection in wait(list(busy), timeout_s):
            worker = busy[connection]  # type: ignore[index]  # always a Connection
            try:
                message = worker.connection.recv()
            except EOFError, OSError:
                message = self._handle_exit(worker)
            if isinstance(message, Result):
                worker.plan = None
            received.append(message)
        return received

    def close(self) -> None:
        """Terminate all workers and their running builds."""
        for worker in self.workers:
            worker.connection.close()
        for worker in self.workers:
            with contextlib.suppress(subprocess.TimeoutExpired):
                worker.process.wait(EXIT_TIMEOUT_S)
            worker.process.kill()
            worker.process.wait()
        self.workers.clear()

    def _handle_exit(self, worker: Worker) -> Result:
        """Remove a worker whose process has exited and return a failed result for its plan."""
        self.workers.remove(worker)
        worker.connection.close()
        code = worker.process.wait()
        assert worker.plan is not None
        if code < 0:
            cause = f"the worker process was killed by signal {-code}"
        else:
            cause = f"the worker process exited with code {code}"
        failure = Failure(
            kind=BuildError.__name__,
            thing=f"build of {worker.plan.family}",
            cause=cause,
            next=(
                "if the host ran out of memory (see journalctl -k), build fewer plans at once with "
                "-j N"
            ),
            exit_code=BuildError.exit_code,
            error_code=BuildError.error_code,
        )
        return Result(plan=worker.plan, failure=failure)


def start_worker() -> Worker:
    parent_end, child_end = Pipe()
    with child_end:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "builder.workspace.worker", str(child_end.fileno())],
            stdin=subprocess.DEVNULL,
            pass_fds=[child_end.fileno()],
            # Ctrl-C should reach only the parent command, which then stops its workers.
            start_new_session=True,
        )
    return Worker(process, parent_end)
