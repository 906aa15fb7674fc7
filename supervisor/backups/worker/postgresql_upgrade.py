"""Stage a stopped PostgreSQL server's data for a later major version, through a dump.

The installed release that has written the data dumps it, and the new release loads the dump into a
directory beside the live one. A later task switches to that directory.
"""

from __future__ import annotations

import os

from hart.installed.tree import InstalledTree
from hart.runtime.database_data import opens_data
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError
from steadlib.listing import summarize_names
from supervisor.backups import databases
from supervisor.backups.staging import RESTORE_PURPOSE, StagingArea
from supervisor.backups.worker.task_data_set import open_data_set
from supervisor.client.local_root import ROOT
from supervisor.model.backups.tasks import Convert


def convert(task: Convert) -> None:
    data, tree = open_data_set(task), InstalledTree(ROOT)
    path, package = (
        data.locate(task.service).path,
        databases.find_release(task.service, task.release),
    )
    releases = (item for item in reversed(tree.list()) if item.ident.name == package.ident.name)
    writer = next((item for item in releases if opens_data(ROOT, item.ident, path)), None)
    if writer is None:
        raise NotFoundError(f"the release that has written {path}", "is not installed")
    area = StagingArea(data, RESTORE_PURPOSE, data.directory)
    data.locate(task.service).check_replaceable()
    say(f"loading the data of {writer.ident} into {package.ident}")
    with data.lock(), area.discard_after_failure():
        if differences := area.stage_stopped_server(writer, package):
            raise ConflictError("the copy is incomplete", summarize_names(differences))
    os.sync()
