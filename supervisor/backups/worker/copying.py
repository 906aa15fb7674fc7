"""Serve a service's backups to its copy host, or fetch them there.

The serving host leaves a *marker* in its repository. If the copy host finds that in its own
directory, both hosts share a network file system, and there is nothing to copy.
"""

from __future__ import annotations

import threading
import time
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Final

from steadlib.errors import UnavailableError
from steadlib.polling import poll_until
from supervisor.backups.copier import Copier, Source
from supervisor.backups.repository_server import CopyServer, Summary
from supervisor.backups.worker.task_data_set import get_place, open_data_set
from supervisor.model.backups.tasks import CopyBackups, ServeBackups

MARKER_PREFIX: Final = ".served-"
SERVER_WAIT_S: Final = 20.0  # The other host makes its offer before its worker has started.
SERVER_POLL_S: Final = 0.2


def serve_backups(task: ServeBackups, stop: threading.Event) -> None:
    data = open_data_set(task)
    repository = data.open_repository(get_place(task))
    directory = Path(repository.address)
    for path in directory.glob(f"{MARKER_PREFIX}*"):  # A killed worker has left it.
        path.unlink()
    marker = directory / (MARKER_PREFIX + task.token)
    marker.touch(mode=0o600)
    try:
        server = CopyServer(
            (task.ip, task.port),
            client_ip=task.client_ip,
            repository=directory,
            backup_key=repository.password,
            find_last_passed=lambda: data.read_state().last_passed_id,
        )
        with server.serve_in_background():
            stop.wait()
    finally:
        marker.unlink(missing_ok=True)


def copy_backups(task: CopyBackups) -> None:
    data, place = open_data_set(task), get_place(task)
    target = data.open_repository(place)
    source = Source(task.ip, task.port, target.password)
    summary = _await_summary(source)
    is_shared = Path(target.address, MARKER_PREFIX + task.token).exists()
    with data.lock():
        copier = Copier(target, nullcontext)
        copier.use_place(place, is_shared=is_shared)
        if is_shared:
            copier.read_copies(task.generation)
        else:
            copier.copy_missing(source, summary, task.generation)


def _await_summary(source: Source) -> Summary:
    for _ in poll_until(time.monotonic() + SERVER_WAIT_S, SERVER_POLL_S):
        with suppress(UnavailableError):
            return source.fetch_summary()
    return source.fetch_summary()
