"""Keep the signed packages of a project's services with its backups, and install them again.

Every backup includes the project's `packages` directory. It holds hard links to the archives of the
application, its servers and their dependencies, and the public keys that verify them. The files
only change with a release, so restic neither reads nor stores them twice.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.artifact import read_header
from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES
from hart.target import host_target
from stead.hosts.agent import commands
from stead.hosts.agent.channel import Channel
from stead.hosts.operations import ImportKey, InstallFiles, ListArtifacts
from stead.hosts.protocol import PACKAGES_DIR
from stead.project.agent import databases, keys, projects
from stead.project.agent.projects import ROOT, ensure_project_dir
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import APPLICATION
from steadlib.errors import NotFoundError, SteadError
from steadlib.files import make_dirs, open_atomic

DIRECTORY: Final = "packages"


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


def keep(service: str, *, removes_others: bool = True) -> Path:
    """Update the project's directory of packages, and return its path."""
    directory = ensure_project_dir(service) / DIRECTORY
    archive_names = {
        ident.archive_name(host_target())
        for package in find_packages(service).values()
        for ident in (package.ident, *package.metadata.tdeps)
    }
    kept_names = collect(archive_names, [Path(PACKAGES_DIR), ROOT.artifacts, ROOT.keys], directory)
    for path in directory.iterdir():
        if removes_others and path.name not in kept_names:
            path.unlink(missing_ok=True)
    return directory


def collect(archive_names: Iterable[str], sources: Sequence[Path], target: Path) -> set[str]:
    """Add archives and their keys to `target`, and return their names.

    A missing or damaged archive is skipped, because it must not prevent a backup of the data.
    """
    make_dirs(target, mode=0o700)
    names = set()
    for name in archive_names:
        with suppress(SteadError, OSError):
            with link(name, sources, target).open("rb") as file:
                key_name = f"{read_header(file).key}.pub"
            link(key_name, sources, target)
            names |= {name, key_name}
    return names


def link(name: str, sources: Sequence[Path], target: Path) -> Path:
    """Link a file from the first directory that has it, unless `target` has it already."""
    path = target / name
    source = next((source / name for source in sources if (source / name).exists()), None)
    if source is not None and not path.exists():
        try:
            path.hardlink_to(source)
        except OSError:  # The directories are on different file systems.
            with source.open("rb") as original, open_atomic(path, mode=0o600) as copy:
                shutil.copyfileobj(original, copy)
    return path


def install(release: str, directory: Path, channel: Channel) -> list[str]:
    """Install a release from a downloaded directory, and return the keys that have signed it."""
    artifacts = commands.list_artifacts(ListArtifacts(release, str(directory)))
    key_names = sorted({artifact.key for artifact in artifacts})
    for name in key_names:
        keys.import_key(ImportKey((directory / f"{name}.pub").read_bytes()))
    names = [Path(artifact.path).name for artifact in artifacts]
    projects.mark_sent(operations.MarkSent(names))
    make_dirs(Path(PACKAGES_DIR), mode=0o700)
    paths = [str(link(name, [directory], Path(PACKAGES_DIR))) for name in names]
    commands.install_files(InstallFiles(paths), channel)
    return key_names
