"""Open backups that are not a service's own, without writing to them.

A *source* is a repository of another environment, of a former name or of a former host. Its key
arrives with the task, and is never written to a disk. A *transfer* is a directory with the
repositories that a command has sent to this host, or that it is about to receive from it.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from steadlib.errors import NotFoundError, SteadError, UnavailableError
from steadlib.files import make_dirs
from supervisor.backups.data_set import DataSet
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_archive.spool import SPOOL_DIR, Spool
from supervisor.backups.log_catalog import LOG_SUFFIX, LogEntry
from supervisor.backups.restic import Repository
from supervisor.backups.restic_program import find_restic
from supervisor.backups.restore_choice import rank_backup
from supervisor.backups.snapshots import Snapshot
from supervisor.backups.worker import combined_backups
from supervisor.backups.worker.task_data_set import store_sftp_login
from supervisor.client.local_root import ROOT
from supervisor.model.backups.backup_state import HOST_KEY_FILE, HOST_PLACE
from supervisor.model.backups.source_paths import locate_copies, locate_repository
from supervisor.model.backups.tasks import Access, BackupSource, get_private_dir


class Repositories(Struct, frozen=True):
    """A service's backups and its log archive. Those outside the period are another service's."""

    backups: Repository
    until: float = 0.0
    since: float = 0.0
    uses_log: bool = True  # False for any other service than PostgreSQL in a combined backup.
    is_combined: bool = False

    @property
    def log(self) -> LogRepository:
        return LogRepository(replace(self.backups, address=self.backups.address + LOG_SUFFIX))

    def list_snapshots(self) -> list[Snapshot]:
        if _is_missing(self.backups):
            return []
        with suppress(NotFoundError):
            return [
                structs.replace(item, needs_log=item.needs_log and self.uses_log)
                for item in self.backups.list_snapshots()
                if self._includes(item.at)
            ]
        return []

    def find_combined(self, service: str) -> Repositories | None:
        """Return the project's combined backups beside these, if they have a part for a service."""
        if (repository := combined_backups.locate_beside(self.backups)) is None:
            return None
        combined = Repositories(
            repository, uses_log=service.endswith("-postgresql"), is_combined=True
        )
        if not (snapshots := combined.list_snapshots()):
            return None
        newest = max(snapshots, key=rank_backup)
        with suppress(NotFoundError, UnavailableError):  # The others may be intact.
            if not combined_backups.has_part(repository, newest, service):
                return None
        return combined

    def list_entries(self) -> list[LogEntry]:
        if not self.uses_log or _is_missing(self.log.restic):
            return []
        return [entry for entry in self.log.list_entries() if self._includes(entry.at)]

    def _includes(self, moment: float) -> bool:
        return self.since <= moment and (not self.until or moment <= self.until)


def _is_missing(repository: Repository) -> bool:
    """Return whether a directory is known to have no repository. restic reports other errors."""
    if repository.is_local:
        with suppress(OSError):
            try:
                Path(repository.address, "config").stat()
            except FileNotFoundError:
                return True
    return False


def save_copied_log(service: str, repositories: Repositories) -> None:
    """On a copy host, add the last commits from the spool to its archive, if that is possible."""
    directory = get_private_dir(ROOT, service) / SPOOL_DIR
    if not (repositories.backups.is_local and directory.exists()):
        return
    spool = Spool(directory)
    with suppress(SteadError), spool.lock():
        chain = spool.read_chain()
        if chain is None or not (chain.server.host and chain.is_restorable):
            return
        address = locate_repository(ROOT, BackupSource(service=service, place=chain.place))
        if address == repositories.backups.address:
            spool.save(chain, repositories.log)


def open_copied_log(service: str, place: str, remote: Repositories) -> Repositories | None:
    """Return the archive in which this host may have received the log of a remote location."""
    source = BackupSource(service=service, place=locate_copies(place))
    own = replace(remote.backups, address=locate_repository(ROOT, source), credentials={})
    if remote.is_combined:
        combined = combined_backups.locate_beside(own)
        return None if combined is None else Repositories(combined)
    save_copied_log(service, Repositories(own))
    return Repositories(own)


@contextmanager
def open_source(source: BackupSource) -> Iterator[Repositories]:
    """Yield a source's repositories. Their cache lasts only for the block."""
    access, key = msgspec.json.decode(source.access or "{}", type=Access), source.key
    if source.place == HOST_PLACE:
        host_data = DataSet(name=source.service, directory=get_private_dir(ROOT, source.service))
        key = host_data.access_file(HOST_KEY_FILE)
    make_dirs(ROOT.artifacts, mode=0o755)
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=ROOT.artifacts) as name:
        store_sftp_login(DataSet(name=source.service, directory=Path(name)), access)
        repository = Repository(
            program=find_restic(ROOT),
            address=locate_repository(ROOT, source),
            password=key,
            project_dir=Path(name),
            credentials=access.credentials,
        )
        repositories = Repositories(repository, source.until, source.since)
        save_copied_log(source.service, repositories)
        yield repositories
