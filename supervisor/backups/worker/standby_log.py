"""Respond to a PostgreSQL standby that asks for the archived log before its promotion.

supervisor/model/backups/log_requests.py describes the files. The service's user controls its
directory, so the response is built elsewhere and then renamed.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from steadlib.cli.console import say
from steadlib.errors import SteadError, with_next
from steadlib.linux.account import Account
from supervisor.backups import databases
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.database_backups.postgresql import CONNECTION_ENV, DATA_SUBDIRECTORY
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.repository import open_log_repository
from supervisor.backups.log_archive.standby_catch_up import fetch_missing_log
from supervisor.backups.worker.task_data_set import get_place, open_data_set
from supervisor.client.local_root import ROOT
from supervisor.model.backups import log_requests
from supervisor.model.backups.tasks import FetchLog


def fetch_log(task: FetchLog) -> None:
    name, service_dir = task.service, ROOT.service(task.service)
    data_dir = service_dir / "data" / DATA_SUBDIRECTORY
    owner = databases.create_program_runner(
        name, databases.find_package(name), data_dir.parent, DiskGuard()
    )
    standby = owner.with_directory(data_dir, PGPORT=str(task.port), **CONNECTION_ENV)
    repository = open_log_repository(open_data_set(task), get_place(task))
    fetch = partial(fetch_missing_log, standby, repository, task.generation)
    respond(service_dir, owner.account, fetch)


def respond(service_dir: Path, account: Account, fetch: Callable[[Path], str]) -> None:
    """Have `fetch` fill a directory, and give that to the service with the outcome."""
    var_dir = service_dir / "var"
    for leftover in service_dir.glob(f".{log_requests.RESPONSE_DIR}-*"):
        shutil.rmtree(leftover)
    prefix = f".{log_requests.RESPONSE_DIR}-"
    with tempfile.TemporaryDirectory(prefix=prefix, dir=service_dir) as name:
        response = Path(name, "response")
        response.mkdir(mode=0o700)
        try:
            outcome, text = log_requests.DONE_FILE, fetch(response)
        except (SteadError, OSError) as error:
            outcome, text = log_requests.FAILED_FILE, with_next(error)
        say(text)
        (response / outcome).write_text(" ".join(text.split()) + "\n")
        chown_tree(response, account)
        if os.path.lexists(target := var_dir / log_requests.RESPONSE_DIR):
            target.rename(Path(name, "earlier"))
        response.rename(target)
    (var_dir / log_requests.REQUEST_FILE).unlink(missing_ok=True)
