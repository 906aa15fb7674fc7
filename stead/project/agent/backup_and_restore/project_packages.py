"""Find the packages that a project's backups keep, and install them again."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES
from stead.agent import builds_and_transfers
from stead.agent.channel import Channel
from stead.hosts.operations import ImportKey, InstallFiles, ListArtifacts, MarkSent
from stead.project.agent import keys, projects
from steadlib.errors import NotFoundError
from steadlib.files import make_dirs
from supervisor.backups import databases
from supervisor.backups.backup_manifest import APPLICATION
from supervisor.backups.kept_packages import link
from supervisor.model.storage.project_paths import PACKAGES_DIR


def find_packages(service: str) -> dict[str, InstalledPackage]:
    """Return the packages that the project runs on this host, by kind of server or APPLICATION."""
    packages = {}
    for kind in BACKING_SERVICES:
        if databases.is_loaded(f"{service}-{kind}"):
            packages[kind] = databases.find_package(f"{service}-{kind}")
    states = projects.load_record(service).states
    last_release = states[-1].deployment.release if states else ""
    if last_release or databases.is_loaded(service):  # `stead down` unloads the application.
        with suppress(NotFoundError):
            packages[APPLICATION] = databases.find_package(service, last_release)
    return packages


def install(release: str, directory: Path, channel: Channel) -> list[str]:
    """Install a release from a downloaded directory, and return the keys that have signed it."""
    artifacts = builds_and_transfers.list_artifacts(ListArtifacts(release, str(directory)))
    key_names = sorted({artifact.key for artifact in artifacts})
    for name in key_names:
        keys.import_key(ImportKey((directory / f"{name}.pub").read_bytes()))
    names = [Path(artifact.path).name for artifact in artifacts]
    projects.mark_sent(MarkSent(names))
    make_dirs(Path(PACKAGES_DIR), mode=0o700)
    paths = [str(link(name, [directory], Path(PACKAGES_DIR))) for name in names]
    builds_and_transfers.install_files(InstallFiles(paths), channel)
    return key_names
