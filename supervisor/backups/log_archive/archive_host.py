"""Give the archiver of PostgreSQL's write-ahead log its files, its login and its repositories.

The archiver streams the log into a local *spool*, and saves that to a restic repository at a
*place*, a backup location. The spool's *chain* records its progress. Projects and fleets each have
a subclass, which knows the *generation* of the data, a number that rises with each restore.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from steadlib.errors import FormatError, NotFoundError
from steadlib.linux.account import get_current_account
from supervisor.backups import databases
from supervisor.backups.data_set import DataSet
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive import server_access
from supervisor.backups.log_archive.repository import (
    LogRepository,
    open_log_repository,
)
from supervisor.backups.log_archive.spool import SPOOL_DIR, Spool
from supervisor.backups.log_rules import ServerAddress
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.backup_state import KEY_FILE
from supervisor.model.backups.log_state import LOG_STATE_FILE, LogState


@dataclass
class ArchiveHost:
    """The files, programs and repositories with which a host archives a data set's log."""

    data: DataSet

    @property
    def directory(self) -> Path:
        return self.data.directory

    def open_spool(self) -> Spool:
        return Spool(self.directory / SPOOL_DIR)

    def open_repository(self, place: str) -> LogRepository:
        return open_log_repository(self.data, place)

    def read_state(self) -> LogState:
        with suppress(OSError, ValueError, FormatError):
            return LogState.from_wire(json.loads((self.directory / LOG_STATE_FILE).read_bytes()))
        return LogState()

    def read_place(self, address: ServerAddress) -> str:
        return (
            DEFAULT_LOCATION if address.host else self.data.read_state().place or DEFAULT_LOCATION
        )

    def read_generation(self) -> int | None:
        """Return the data's generation, or None while it may be about to change."""
        raise NotImplementedError

    def read_password(self) -> str:
        return server_access.derive_password(self.data.access_file(KEY_FILE))

    def connect(self, address: ServerAddress) -> ProgramRunner:
        tree, release = InstalledTree(ROOT), Ident.parse(address.release)
        try:
            package = tree.get(release)
        except NotFoundError:  # The server has just been updated.
            package = tree.get(release.family)
        env = {"PATH": os.environ["PATH"]}
        runner = ProgramRunner(
            service=self.data.servers["postgresql"],
            account=get_current_account(),
            directory=self.directory,
            guard=DiskGuard(),
            env=env | tree.environment(package, env),
        )
        return server_access.connect(runner, address, self.read_password())

    def prepare_server(self, address: ServerAddress) -> None:
        name = self.data.servers["postgresql"]
        owner = databases.create_program_runner(
            name, databases.find_package(name), ROOT.service(name) / "data", DiskGuard()
        )
        server_access.prepare(owner, address.port, self.read_password())

    def save_spool(self, place: str | None = None) -> None:
        """Save all commits that this host can get, unless it archives to another place."""
        spool = self.open_spool()
        with spool.lock():
            chain = spool.read_chain()
            if chain and BackupPlace.parse(place or chain.place) == BackupPlace.parse(chain.place):
                with suppress(NotFoundError):  # The server's package has been removed.
                    chain = spool.catch_up(chain, self.connect(chain.server))
                spool.save(chain, self.open_repository(chain.place))
