"""Agent operations that read the repositories from which a restore can take its data.

`service` is the project that restores, whose credentials are used. `origin` made the backups, and
may be another environment.
"""

from __future__ import annotations

import json
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from stead.agent import builds_and_transfers
from stead.agent.channel import Channel
from stead.project.agent.backup_and_restore import project_packages
from stead.project.agent.backup_and_restore.archive_host import ProjectArchiveHost
from stead.project.agent.backup_and_restore.backups import open_data_set
from stead.project.agent.projects import ensure_project_dir
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.operations import RepositoryAccess
from stead.project.agent_protocol.replies import BackupReleases, SourceContents
from steadlib.errors import DeniedError, NotFoundError, SteadError, UnavailableError
from steadlib.messages import from_plain
from supervisor.backups import kept_packages
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.backups.restic import Repository
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.source_paths import REPOSITORY_PARTS
from supervisor.model.storage.project_paths import PROJECTS_DIR

TAR_SAW_CHANGES: Final = 1


def open_source(service: str, access: RepositoryAccess, *, is_log: bool = False) -> Repository:
    name = access.origin + (LOG_SUFFIX if is_log else "")
    address = BackupPlace.parse(access.place).get_repository_address(name)
    return replace(
        open_data_set(service).open_repository(access.place), address=address, password=access.key
    )


def read_source(request: operations.ReadSource) -> SourceContents:
    """List the backups or the log at a location, with the first key that opens it."""
    problem = ""
    if request.is_log and request.origin == request.service:
        try:
            ProjectArchiveHost(open_data_set(request.service)).save_spool(request.place)
        except (SteadError, OSError) as error:
            problem = str(error)
    contents = list_contents(request)
    contents.problem = problem
    return contents


def list_contents(request: operations.ReadSource) -> SourceContents:
    for key in request.keys:
        access = RepositoryAccess(request.origin, request.place, key)
        repository = open_source(request.service, access, is_log=request.is_log)
        if repository.address.startswith("/") and not Path(repository.address).exists():
            raise NotFoundError(f"backups in {repository.address}", "do not exist")
        with suppress(DeniedError):
            if request.is_log:
                return SourceContents(key=key, log=LogRepository(repository).list_entries())
            return SourceContents(key=key, snapshots=repository.list_snapshots())
    raise DeniedError(
        f"backups of {request.origin}",
        "are encrypted with a key that is not on this machine",
        next="pass the key with --key FILE",
    )


def pack_repository(request: operations.PackRepository, channel: Channel) -> None:
    """Send a repository as a tar archive, while the archiver may be adding to it."""
    argv = ["tar", "-cf", "-", "--warning=none", "-C", request.path, *REPOSITORY_PARTS]
    with open_data_set(request.service).lock():
        code, lines = builds_and_transfers.run_streaming(
            channel, argv, say=channel.say, sink=channel.write
        )
    if code not in (0, TAR_SAW_CHANGES):
        raise UnavailableError(request.path, "; ".join(lines) or f"tar exited with code {code}")


def read_releases(request: operations.ReadBackupReleases) -> BackupReleases:
    path = Path(PROJECTS_DIR, request.source.origin, "copies/settings.json")
    with tempfile.TemporaryDirectory(dir=ensure_download_dir(request.service)) as directory:
        file = open_source(request.service, request.source).download(
            request.snapshot, path, Path(directory), DiskGuard()
        )
        stored = json.loads(file.read_bytes())
    return from_plain(stored, BackupReleases, thing=f"backup {request.snapshot}")


def install_kept(request: operations.InstallKeptRelease, channel: Channel) -> list[str]:
    """Install a release from a backup, and return the names of its signing keys."""
    downloads = ensure_download_dir(request.service)
    directory = downloads / f"packages-{request.snapshot}"
    if not directory.exists():
        path = Path(PROJECTS_DIR, request.source.origin, kept_packages.DIRECTORY)
        open_source(request.service, request.source).download(
            request.snapshot, path, downloads / "partial", DiskGuard(downloads)
        ).rename(directory)
    return project_packages.install(request.release, directory, channel)


def ensure_download_dir(service: str) -> Path:
    """Return the directory for the files that are deleted at the end of a restore."""
    directory = ensure_project_dir(service) / "uploaded"
    directory.mkdir(mode=0o700, exist_ok=True)
    return directory


def keep_packages(request: operations.KeepPackages) -> None:
    """Keep the current archives for the next backup. One may be running, so remove nothing."""
    packages = project_packages.find_packages(request.service).values()
    kept_packages.keep(open_data_set(request.service), packages, removes_others=False)


OPERATIONS = (read_source, pack_repository, read_releases, install_kept, keep_packages)
