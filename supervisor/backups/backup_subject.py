"""The input of a backup and of its restore test.

A *data set* is the services that share one backup, such as an application and its databases.
PostgreSQL's *log* is its write-ahead log, which `archive` gives access to.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from hart.installed.tree import InstalledPackage
from supervisor.backups.backup_manifest import BackupSettings
from supervisor.backups.data_set import DataSet
from supervisor.backups.log_archive.archive_host import ArchiveHost


class Subject(Struct, frozen=True, kw_only=True):
    """A data set as it is on this host now.

    Attributes:
        generation: The generation of its data, which each restore increases.
        packages: The running packages, by kind of server or APPLICATION.
        collect_settings: Returns the configuration and the secrets to save.
        archives_log: Whether an archiver is meant to save PostgreSQL's log.
        test_command: The command that repeats a restore test.
        outdated_advice: What to do if another host has restored the data.
        tags: Further tags for the backup.
        saves_packages: Whether the backup includes the archives of the packages.
    """

    data: DataSet
    generation: int
    packages: Mapping[str, InstalledPackage]
    collect_settings: Callable[[], BackupSettings]
    archive: ArchiveHost
    archives_log: bool
    test_command: str
    outdated_advice: str
    tags: Sequence[str] = ()
    saves_packages: bool = True
    needs_dump: bool = False  # Whether a backup must be restorable without the log archive.
