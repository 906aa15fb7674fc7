"""Copy a service's backups from one host's directory to another's.

The serving host leaves a *marker* in its repository. If the copy host finds that in its own
directory, both hosts share a network file system, and there is nothing to copy.
"""

from __future__ import annotations

import shutil
import threading
import time
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from hart.runtime.local_files import NON_DATA_ENTRIES
from steadlib.errors import UnavailableError
from steadlib.polling import poll_until
from supervisor.backups.copier import Copier, Source
from supervisor.backups.disk_guard import DiskGuard, compute_reserve
from supervisor.backups.repository_server import CopyServer, Summary
from supervisor.backups.worker.sources import open_source
from supervisor.backups.worker.task_data_set import get_place, open_data_set
from supervisor.client.local_root import ROOT
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.source_paths import locate_copies, locate_repository
from supervisor.model.backups.tasks import (
    BackupSource,
    CopyBackups,
    CopySpace,
    MeasureCopySpace,
    MergeBackups,
    ServeBackups,
)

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


def measure_space(task: MeasureCopySpace) -> CopySpace:
    directory = Path(BackupPlace.parse(locate_copies(task.place)).path)
    usage = shutil.disk_usage(next(filter(Path.exists, (directory, *directory.parents))))
    return CopySpace(
        data_bytes=sum(_measure_tree(ROOT.service(name) / "data") for name in task.services),
        backup_bytes=_measure_tree(directory),
        spare_bytes=max(0, usage.free - compute_reserve(usage.total)),
    )


def _measure_tree(directory: Path) -> int:
    total = 0
    for parent, children, names in directory.resolve().walk():
        children[:] = [name for name in children if name not in NON_DATA_ENTRIES]
        for name in names:
            with suppress(OSError):  # A running service may have deleted it.
                total += (parent / name).lstat().st_size
    return total


def merge_backups(task: MergeBackups) -> None:
    with open_source(task.source) as repositories:
        source = repositories.backups
        target = replace(
            source,
            address=locate_repository(ROOT, BackupSource(service=task.service, place=task.place)),
            credentials={
                "RESTIC_FROM_REPOSITORY": source.address,
                "RESTIC_FROM_PASSWORD": source.password,
            },
        )
        with open_data_set(task).lock():
            present = {snapshot.id for snapshot in target.list_snapshots()}
            missing = [item.restic_id for item in source.list_snapshots() if item.id not in present]
            if missing:
                guard = DiskGuard(Path(target.address), is_strict=True)
                target.run("copy", "--quiet", "--no-lock", *missing, guard=guard)


def _await_summary(source: Source) -> Summary:
    for _ in poll_until(time.monotonic() + SERVER_WAIT_S, SERVER_POLL_S):
        with suppress(UnavailableError):
            return source.fetch_summary()
    return source.fetch_summary()
