"""Run one task for a supervisor. supervisor/model/backups/tasks.py describes the tasks.

The supervisor keeps stdin open for as long as it wants the result. When stdin closes, as it also
does if the supervisor is killed, a task that runs until then finishes in order. Any other task is
abandoned, which is safe at every moment.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import suppress
from typing import assert_never

import msgspec

from steadlib.errors import SteadError
from steadlib.limits import MIB
from steadlib.messages import to_plain
from supervisor.backups.worker import (
    copying,
    extracting,
    moving,
    postgresql_upgrade,
    restoring,
    saving,
    sharing,
    standby_log,
    usage,
)
from supervisor.base.control.client import encode_failure
from supervisor.model.backups import tasks
from supervisor.model.backups.tasks import AnyTask, Outcome


def read_task() -> AnyTask:
    received = b""
    while chunk := os.read(sys.stdin.fileno(), MIB):
        received += chunk
        with suppress(msgspec.DecodeError):  # The task is not complete yet.
            task: AnyTask = msgspec.msgpack.decode(received, type=AnyTask)
            return task
    raise SystemExit("the task is incomplete")


def watch_stdin(task: AnyTask, stop: threading.Event) -> None:
    os.read(sys.stdin.fileno(), 1)
    stop.set()
    if not isinstance(task, tasks.ArchiveLog | tasks.ServeBackups | tasks.ServeCopies):
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


def run(task: AnyTask, stop: threading.Event) -> object:  # noqa: C901  One case for each task.
    result: object = None
    match task:
        case tasks.BackUp():
            saving.back_up(task)
        case tasks.ReadCheckpoint():
            result = restoring.read_checkpoint(task)
        case tasks.ReadGeneration():
            result = restoring.read_generation(task)
        case tasks.ArchiveLog():
            saving.archive_log(task, stop)
        case tasks.ServeBackups():
            copying.serve_backups(task, stop)
        case tasks.CopyBackups():
            copying.copy_backups(task)
        case tasks.MeasureCopySpace():
            result = copying.measure_space(task)
        case tasks.MergeBackups():
            copying.merge_backups(task)
        case tasks.FetchLog():
            standby_log.fetch_log(task)
        case tasks.ListBackups():
            result = restoring.list_backups(task)
        case tasks.ReadNewestBackup():
            result = restoring.read_newest_backup(task)
        case tasks.ReadSettings():
            result = restoring.read_contents(task)
        case tasks.Stage():
            result = restoring.stage(task)
        case tasks.PreviewStage():
            result = restoring.preview_stage(task)
        case tasks.ReadUsage():
            result = usage.read_usage(task)
        case tasks.Convert():
            postgresql_upgrade.convert(task)
        case tasks.Switch():
            result = restoring.switch(task)
        case _:
            result = run_move(task, stop)
    return result


def run_move(
    task: tasks.TakeCopy | tasks.ServeCopies | tasks.FetchCopy | tasks.UseShare | tasks.Extract,
    stop: threading.Event,
) -> object:
    match task:
        case tasks.TakeCopy():
            return moving.take_copy(task)
        case tasks.ServeCopies():
            moving.serve_copies(task, stop)
        case tasks.FetchCopy():
            moving.fetch_copy(task)
        case tasks.Extract():
            extracting.extract(task)
        case tasks.UseShare():
            return sharing.use_share(task)
        case _:
            assert_never(task)
    return None


def main() -> None:
    # A program that inherits stdout must not be able to corrupt the outcome.
    output = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    signal.signal(signal.SIGINT, signal.default_int_handler)
    task, stop = read_task(), threading.Event()
    threading.Thread(target=watch_stdin, args=(task, stop), daemon=True).start()
    try:
        outcome = Outcome(result=to_plain(run(task, stop)))
    except (SteadError, OSError) as error:
        outcome = Outcome(error=encode_failure(error, f"the data of {task.service}"))
    with output:
        output.write(msgspec.msgpack.encode(outcome))


if __name__ == "__main__":
    with suppress(KeyboardInterrupt, BrokenPipeError):  # The supervisor no longer listens.
        main()
