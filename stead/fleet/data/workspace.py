"""Present a fleet's service as a *data set*, the unit that the shared backup code works on."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from stead.hosts.agent.root import ROOT
from stead.hosts.backups.backup_settings import BackupSettings
from stead.hosts.backups.data_set import DataSet
from stead.hosts.backups.log_archive.host import ArchiveHost
from stead.hosts.backups.log_rules import ServerAddress
from stead.hosts.backups.programs import ProgramRunner
from steadlib.files import make_dirs
from supervisor.model.backups.backup_state import CREDENTIALS_FILE, KEY_FILE, SSH_KEY_FILE
from supervisor.model.backups.tasks import Access, SavedGroup, ServerLogin, Task, get_private_dir


class ServiceSettings(BackupSettings, kw_only=True):
    """The `settings.json` of a service's backup. Its configuration is in the fleet file."""

    group: SavedGroup
    has_data: bool


def open_data_set(task: Task[Any], directory: Path | None = None) -> DataSet:
    """Return the task's service, with the access to its backups if the task has a location."""
    name = task.service
    directory = directory or get_private_dir(ROOT, name)
    make_dirs(directory, mode=0o700)
    if task.kind:
        data = DataSet(name=name, directory=directory, servers={task.kind: name})
    else:
        data = DataSet(name=name, directory=directory, files_service=name)
    if task.location is not None:
        access = msgspec.json.decode(task.location.access, type=Access)
        data.access_file(KEY_FILE, task.location.key)
        data.access_file(CREDENTIALS_FILE, json.dumps(access.credentials))
        if access.sftp is not None:
            data.access_file(SSH_KEY_FILE, access.sftp.private_key)
            config = msgspec.structs.asdict(access.sftp.server)
            data.configure_sftp(config, access.sftp.host_keys)
    return data


def get_place(task: Task[Any]) -> str:
    assert task.location is not None
    return task.location.place


@dataclass
class ServiceArchiveHost(ArchiveHost):
    """The log archive of one generation of a service's data.

    A replicated server already has a login for streaming, which the archiver then uses.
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
        return super().connect(replace(address, host=self.login.host if self.login else ""))

    def prepare_server(self, address: ServerAddress) -> None:
        if self.login is None or not self.login.password:
            super().prepare_server(address)
