"""A worker process that builds plans one at a time.

It is started as `python -m builder.workspace.worker DESCRIPTOR`, and it receives tasks and sends
messages over that socket. If the other end closes, for example because the parent command was
killed, a running build is aborted as if by Ctrl-C.

Build output is captured rather than printed because several builds run concurrently.
"""

from __future__ import annotations

import io
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import redirect_stderr
from dataclasses import replace
from multiprocessing.connection import Connection
from queue import SimpleQueue

from msgspec import structs

from builder.build import build
from builder.execution.reporter import Reporter
from builder.workspace.core.task import Failure, Message, Result, Step, Task
from builder.workspace.installed import record_releases
from steadlib.cli.console import collect_warnings
from steadlib.errors import EXIT_BUG, SteadError


def main() -> None:
    connection: Connection[Message, Task] = Connection(int(sys.argv[1]))
    tasks: SimpleQueue[Task] = SimpleQueue()
    threading.Thread(target=receive, args=(connection, tasks), daemon=True).start()
    try:
        while True:
            connection.send(run(tasks.get(), connection.send))
    except KeyboardInterrupt, OSError:  # The parent command has exited.
        sys.exit(130)  # The conventional exit code after an interrupt (128 + SIGINT).


def receive(connection: Connection[Message, Task], tasks: SimpleQueue[Task]) -> None:
    """Keep reading tasks during a build so that the parent command's exit is detected."""
    try:
        while True:
            tasks.put(connection.recv())
    except EOFError, OSError:
        os.kill(os.getpid(), signal.SIGTERM)


def run(task: Task, send: Callable[[Message], None]) -> Result:
    """Build one plan and return its result, including any error and the captured output."""
    began_s = time.monotonic()
    output = io.StringIO()
    result = Result(plan=task.plan)
    reporter = Reporter(on_step_start=lambda step: send(Step(plan=task.plan, name=step)))
    with redirect_stderr(output), collect_warnings() as warnings:
        try:
            record_releases(task.options.root, task.releases)
            # A release is named after the current date and time, so this needs the wall clock.
            options = replace(task.options, now_s=time.time())  # noqa: TID251
            built = build(task.context, options, reporter)
            result = structs.replace(
                result,
                ident=built.ident,
                reused=built.reused,
                summary=built.summarize(),
                reason=built.reason,
                is_cacheable=built.is_cacheable,
            )
        except SteadError as error:
            result = structs.replace(result, failure=to_failure(error))
        except Exception as error:  # noqa: BLE001  a bug must not stop the other builds
            traceback.print_exc()
            bug = Failure(
                kind=type(error).__name__,
                thing=str(task.plan.family),
                cause=f"unexpected error in stead: {error!r}",
                next="please report this bug and include the output above",
                exit_code=EXIT_BUG,
            )
            result = structs.replace(result, failure=bug)
    return structs.replace(
        result,
        output=output.getvalue(),
        warnings=tuple(warnings),
        took_s=time.monotonic() - began_s,
    )


def to_failure(error: SteadError) -> Failure:
    log = error.data.get("log")
    return Failure(
        kind=type(error).__name__,
        thing=error.thing,
        cause=error.cause,
        next=error.next,
        exit_code=error.exit_code,
        error_code=error.error_code,
        log=None if log is None else str(log),
    )


if __name__ == "__main__":
    main()
