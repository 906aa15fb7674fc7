"""Copy a service's data directory to the host that takes over its role.

The source adds each copy to a temporary restic repository, which it serves to the target. A later
copy therefore transfers only what has changed, and the target verifies what it receives.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import socket
import threading
from pathlib import Path
from typing import Final

from hart.runtime.local_files import NON_DATA_ENTRIES
from steadlib.errors import SteadError, UnavailableError
from steadlib.files import make_dirs, read_optional
from steadlib.limits import KIB
from supervisor.backups import databases, repository_server
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.data_set import DataSet
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import (
    Repository,
    escape_pattern,
    list_label_options,
    read_json_lines,
)
from supervisor.backups.restic_program import OLDEST_RESTIC, find_restic
from supervisor.backups.staging import RESTORE_PURPOSE
from supervisor.backups.worker.task_data_set import open_data_set
from supervisor.client.local_root import ROOT
from supervisor.model.backups.tasks import FetchCopy, ServeCopies, TakeCopy, TakenCopy
from supervisor.model.settings import format_listen_address

MOVE_DIR: Final = "move"


def open_own_repository(data: DataSet, key: str) -> Repository:
    directory = data.directory / MOVE_DIR
    address = str(directory / "repository")
    return Repository(
        program=find_restic(ROOT, oldest=OLDEST_RESTIC),
        address=address,
        password=key,
        project_dir=directory,
    )


def take_copy(task: TakeCopy) -> TakenCopy:
    data = open_data_set(task)
    repository, path = open_own_repository(data, task.key), data.locate(task.service).path
    if task.is_first:
        shutil.rmtree(repository.project_dir, ignore_errors=True)
        make_dirs(repository.project_dir, mode=0o700)
        repository.run("init")
    if not task.is_stopped:
        # The next copy skips files by their times. A write to a mapped page only changes those if
        # the page is clean.
        os.sync()
    excluded = [f"--exclude={escape_pattern(path / name)}" for name in NON_DATA_ENTRIES]
    try:
        result = repository.run(
            *("backup", "--quiet", "--json", "--no-lock", *excluded, str(path)),
            guard=DiskGuard(repository.project_dir, is_strict=True),
        )
    except SteadError:
        shutil.rmtree(repository.project_dir, ignore_errors=True)
        raise
    copy_ids = [line.get("snapshot_id") for line in read_json_lines(result.output)]
    # A running service may delete a file before it is read.
    if not any(copy_ids) or (task.is_stopped and not result.ok):
        raise UnavailableError(str(path), f"cannot be read completely: {result.reason}")
    with socket.create_server(("", 0)) as listener:
        free_port = listener.getsockname()[1]
    return TakenCopy(id=next(filter(None, copy_ids)), path=str(path), free_port=free_port)


def serve_copies(task: ServeCopies, stop: threading.Event) -> None:
    repository = open_own_repository(open_data_set(task), task.key)
    try:
        server = repository_server.CopyServer(
            (task.ip, task.port),
            client_ip=task.client_ip,
            repository=Path(repository.address),
            backup_key=task.key,
            find_last_passed=str,
        )
        with server.serve_in_background():
            stop.wait()
    finally:
        shutil.rmtree(repository.project_dir, ignore_errors=True)


def fetch_copy(task: FetchCopy) -> None:
    data = open_data_set(task)
    directory = data.locate(task.service)
    directory.check_replaceable()
    source = Repository(
        program=find_restic(ROOT, oldest=OLDEST_RESTIC),
        address=f"rest:http://{format_listen_address((task.ip, task.port))}/",
        password=task.key,
        project_dir=data.directory,
        credentials={
            "RESTIC_REST_USERNAME": repository_server.USER,
            "RESTIC_REST_PASSWORD": repository_server.derive_password(task.key),
        },
    )
    with data.lock():
        # Only an earlier copy of the same move may be continued.
        scratch, move_id = directory.scratch / RESTORE_PURPOSE, _identify_move(task.key)
        is_first = read_optional(scratch / "move-id", limit=KIB) != move_id
        if is_first:
            scratch = directory.make_scratch(RESTORE_PURPOSE)
            (scratch / "move-id").write_bytes(move_id)
        staged = scratch / "data"
        # To update a file, restic checks each block that it keeps and each one that it fetches.
        # Reading the file once more would only prolong the pause.
        source.run(
            *("restore", "--no-cache", "--no-lock", "--quiet", *(["--verify"] if is_first else [])),
            *("--overwrite=if-changed", "--delete", *list_label_options(staged)),
            *(f"--target={staged}", f"{task.copy_id}:{task.path}"),
            guard=DiskGuard(scratch),
        )
        make_dirs(staged, mode=0o700)
        package = databases.find_release(task.service, task.release)
        chown_tree(staged, databases.find_account(task.service, package))
    os.sync()


def _identify_move(key: str) -> bytes:
    return hashlib.sha256(key.encode()).hexdigest().encode()
