"""Present a fleet's service to the backup code that projects and fleets share.

This runs in the worker process, which a supervisor starts for one *task*, such as a backup. The
shared code works on a *data set*: some services, and a private directory with their backup key. A
task's *location* has that key, the *place* of the backups, such as `s3://bucket/shop.fleet`, and
the credentials that give *access* to that place.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from steadlib.files import make_dirs
from supervisor.backups.backup_manifest import BackupSettings
from supervisor.backups.data_set import DataSet
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.backups.log_rules import ServerAddress
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT
from supervisor.model.backups.backup_state import (
    CREDENTIALS_FILE,
    HOST_KEY_FILE,
    HOST_PLACE,
    KEY_FILE,
    SSH_KEY_FILE,
)
from supervisor.model.backups.keys import generate_key
from supervisor.model.backups.tasks import Access, SavedGroup, ServerLogin, Task, get_private_dir


class ServiceSettings(BackupSettings, kw_only=True):
    """The `settings.json` in a service's backup, which saving.py writes and restoring.py reads."""

    group: SavedGroup  # The secrets, uploaded files and certificates that the ring has stored.
    has_data: bool  # False if the service had never written a file.


def open_data_set(task: Task[Any], directory: Path | None = None) -> DataSet:
    """Return the data set of a task's service, and write the task's key and credentials to it."""
    name = task.service
    directory = directory or get_private_dir(ROOT, name)
    make_dirs(directory, mode=0o700)
    if task.kind:  # A database server, such as "redis", is saved as a dump.
        data = DataSet(name=name, directory=directory, servers={task.kind: name})
    else:  # Any other service's data directory is saved as it is.
        data = DataSet(name=name, directory=directory, files_service=name)
    if task.is_separate:
        data = replace(data, owner=task.owner)
    if task.location is not None:
        is_on_host = task.location.place == HOST_PLACE
        access = msgspec.json.decode(task.location.access, type=Access)
        data.access_file(KEY_FILE, provide_host_key(data) if is_on_host else task.location.key)
        data.access_file(CREDENTIALS_FILE, json.dumps(access.credentials))
        store_sftp_login(data, access)
    return data


def store_sftp_login(data: DataSet, access: Access) -> None:
    if access.sftp is not None:
        data.access_file(SSH_KEY_FILE, access.sftp.private_key)
        data.configure_sftp(msgspec.structs.asdict(access.sftp.server), access.sftp.host_keys)


def provide_host_key(data: DataSet) -> str:
    """Return the key of the backups on this host. It stays beside them, so nobody must keep it."""
    if not data.access_file(HOST_KEY_FILE):
        with data.lock():  # Another worker may be creating it too.
            make_dirs((data.directory / HOST_KEY_FILE).parent, mode=0o700)
            data.access_file(HOST_KEY_FILE, data.access_file(HOST_KEY_FILE) or generate_key())
    return data.access_file(HOST_KEY_FILE)


def get_place(task: Task[Any]) -> str:
    assert task.location is not None
    return task.location.place


@dataclass
class ServiceArchiveHost(ArchiveHost):
    """The local host, as the archiver of PostgreSQL's log sees it.

    The base class reads the place from a project's state, and creates its own database login. Here,
    the task has the place and the generation of the data. A replicated server already has a login
    for its standbys, whose password is in `login`, so only a single server needs a new one.
    """

    place: str
    generation: int
    login: ServerLogin | None

    def read_place(self, address: ServerAddress) -> str:
        return self.place

    def read_generation(self) -> int:
        return self.generation

    def read_password(self) -> str:
        if self.login is not None and self.login.password:
            return self.login.password
        return super().read_password()

    def connect(self, address: ServerAddress) -> ProgramRunner:
        # A server on this host may listen on only one address. "" means loopback.
        return super().connect(replace(address, host=self.login.host if self.login else ""))

    def prepare_server(self, address: ServerAddress) -> None:
        """Create the archiver's login, unless the server has one for its standbys."""
        if self.login is None or not self.login.password:
            super().prepare_server(address)
