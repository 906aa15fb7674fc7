"""What the log archive needs from a project's host."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from stead.project.agent import databases
from stead.project.agent.backup_and_restore.backups import access_private_file, read_state
from stead.project.agent.backup_and_restore.log_archive import server
from stead.project.agent.backup_and_restore.log_archive.repository import (
    LogRepository,
    open_log_repository,
)
from stead.project.agent.backup_and_restore.log_archive.spool import Spool
from stead.project.agent.programs import DiskGuard, ProgramRunner
from stead.project.agent.projects import ROOT, ensure_project_dir, load_record
from stead.project.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from stead.project.backups.log_rules import ServerAddress
from steadlib.errors import FormatError, NotFoundError
from steadlib.linux.account import get_current_account
from supervisor.features.projects.log_state import LOG_STATE_FILE, LogState


@dataclass
class ArchiveHost:
    """The files, programs and repositories with which a host archives the log of `service`."""

    service: str

    @property
    def directory(self) -> Path:
        return ensure_project_dir(self.service)

    def open_spool(self) -> Spool:
        return Spool(self.directory / "spool")

    def open_repository(self, place: str) -> LogRepository:
        return open_log_repository(self.service, place)

    def read_state(self) -> LogState:
        with suppress(OSError, ValueError, FormatError):
            return LogState.from_wire(json.loads((self.directory / LOG_STATE_FILE).read_bytes()))
        return LogState()

    def read_place(self, address: ServerAddress) -> str:
        return (
            DEFAULT_LOCATION if address.host else read_state(self.service).place or DEFAULT_LOCATION
        )

    def read_generation(self) -> int | None:
        """Return the data's generation, or None during a cutover, which may yet roll back."""
        generation = load_record(self.service).generation
        is_settled = not (self.directory / "cutover.json").exists()
        return (
            generation
            if is_settled and generation == load_record(self.service).generation
            else None
        )

    def connect(self, address: ServerAddress) -> ProgramRunner:
        tree, release = InstalledTree(ROOT), Ident.parse(address.release)
        try:
            package = tree.get(release)
        except NotFoundError:  # The server has just been updated.
            package = tree.get(release.family)
        env = {"PATH": os.environ["PATH"]}
        runner = ProgramRunner(
            service=f"{self.service}-postgresql",
            account=get_current_account(),
            directory=self.directory,
            guard=DiskGuard(),
            env=env | tree.environment(package, env),
        )
        return server.connect(runner, address, access_private_file(self.service, "backup.key"))

    def prepare_server(self, address: ServerAddress) -> None:
        name = f"{self.service}-postgresql"
        owner = databases.create_program_runner(
            name, databases.find_package(name), ROOT.service(name) / "data", DiskGuard()
        )
        server.prepare(owner, address.port, access_private_file(self.service, "backup.key"))

    def save_spool(self, place: str | None = None) -> None:
        """Save all commits that this host can get, unless it archives to another place."""
        spool = self.open_spool()
        with spool.lock():
            chain = spool.read_chain()
            if chain and BackupPlace.parse(place or chain.place) == BackupPlace.parse(chain.place):
                with suppress(NotFoundError):  # The server's package has been removed.
                    chain = spool.catch_up(chain, self.connect(chain.server))
                spool.save(chain, self.open_repository(chain.place))
