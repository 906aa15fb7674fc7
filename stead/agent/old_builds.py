"""Delete old builds from a build machine. The hosts keep the packages needed for a rollback."""

from __future__ import annotations

import fcntl
import re
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from builder.conda.core.environment import NAME_PREFIX
from builder.workspace.installed import lock_releases
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.metafiles import Metadata
from hart.package import read_beginning
from hart.root import Root
from stead.hosts.operations import TidyBuilds
from steadlib.errors import SteadError

# Several builds are kept because another command may still be transferring one.
KEPT_BUILDS: Final = 5


def delete_old_builds(request: TidyBuilds) -> None:
    """Delete an application's old builds, and the conda packages that only those needed."""
    newest = Ident.parse_full(request.ident)
    root = Root(Path(request.home, "root"))
    shutil.rmtree(Path(request.home, "results", newest.origin), ignore_errors=True)
    for path in _list_builds(root, newest)[:-KEPT_BUILDS]:
        # Never delete the current build. Older builds sort after it if the clock was ahead.
        if not path.name.startswith(request.ident.replace("/", "-")):
            _delete_archive(path)
    with lock_releases(root) as fd:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return  # No archive names the dependencies of a build that is still running.
        _delete_unused_conda_packages(root, newest)


def _list_builds(root: Root, newest: Ident) -> list[Path]:
    """Return the archives of all versions of an application, oldest first."""
    releases = {
        path: str(metadata.ident.release)
        for path, metadata in _read_archives(root, newest.origin).items()
        if metadata.ident.family == newest.family
    }
    # A damaged archive is known by its name, such as `acme-web-1-20260101120000-x86_64-linux.hart`.
    prefix = re.escape(f"{newest.origin}-{newest.name}-{newest.version}")
    for path in root.artifacts.glob("*.hart"):
        if match := re.fullmatch(prefix + r"-(\d{14})-.*", path.name):
            releases[path] = match[1]
    return sorted(releases, key=lambda path: (releases[path], path))


def _delete_unused_conda_packages(root: Root, newest: Ident) -> None:
    tree = InstalledTree(root)
    archives = _read_archives(root, newest.origin)
    unused = {
        ident
        for ident in (*tree.list_directories(), *(entry.ident for entry in archives.values()))
        if ident.origin == newest.origin
        and ident.name.startswith(NAME_PREFIX)
        and ident.family != newest.family
    }
    for metadata in archives.values():
        unused -= {*metadata.tdeps, *metadata.build_deps, *metadata.build_tdeps}
    if not unused:
        return
    tree.remove_unused(unused)
    removed = unused - tree.list_directories()
    for path, metadata in archives.items():
        if metadata.ident in removed:
            _delete_archive(path)


def _read_archives(root: Root, origin: str) -> Mapping[Path, Metadata]:
    archives = {}
    for path in root.artifacts.glob(f"{origin}-*.hart"):
        with suppress(SteadError, OSError), path.open("rb") as file:
            _, archives[path] = read_beginning(file, thing=str(path))
    return archives


def _delete_archive(path: Path) -> None:
    """Delete an archive and its attestations, whose name has a further suffix."""
    for file in list(path.parent.glob(f"{path.name}*")):
        file.unlink(missing_ok=True)
