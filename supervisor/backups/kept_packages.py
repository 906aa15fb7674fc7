"""Keep the signed packages of a data set's services with its backups.

Every backup includes the set's `packages` directory. It holds hard links to the archives of the
application, its servers and their dependencies, and the public keys that verify them. The files
only change with a release, so restic neither reads nor stores them twice.

A *data set* is the services that share one backup. With their packages in it, a restore needs no
depot.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.artifact import read_header
from hart.installed.tree import InstalledPackage
from hart.target import host_target
from steadlib.errors import SteadError
from steadlib.files import make_dirs, open_atomic
from supervisor.backups.data_set import DataSet
from supervisor.client.local_root import ROOT
from supervisor.model.storage.project_paths import PACKAGES_DIR

DIRECTORY: Final = "packages"


def keep(
    data: DataSet, packages: Iterable[InstalledPackage], *, removes_others: bool = True
) -> Path:
    """Update the data set's directory of packages, and return its path."""
    directory = data.directory / DIRECTORY
    archive_names = {
        ident.archive_name(host_target())
        for package in packages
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
