"""Agent operations that list and prune the packages which commands have sent to this host."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from hart.ident import Ident
from hart.installed.garbage import outdated
from hart.installed.ownership import OwnedPackages
from hart.installed.tree import InstalledTree
from stead.agent.project_records import list_records
from stead.hosts.operations import GetHeldPackages, MarkSent, Prune
from stead.hosts.replies import HeldPackages
from supervisor.client.local_root import ROOT
from supervisor.model.storage.project_paths import PACKAGES_DIR, PROJECTS_DIR

# An empty file in this directory marks each archive that a project command sent to this host.
SENT_MARKERS_DIR: Final = ".sent"


def get_held_packages(_: GetHeldPackages) -> HeldPackages:
    return HeldPackages(
        installed=[str(package.ident) for package in InstalledTree(ROOT).list()],
        packages=[path.name for path in Path(PACKAGES_DIR).glob("*.hart")],
        keys=sorted(path.name for path in ROOT.keys.glob("*")),
    )


def prune(request: Prune) -> None:
    """Remove an origin's releases that no project on this host could roll back to.

    If `request.holds` is true, keep the archives of the remaining releases for other hosts.
    """
    tree = InstalledTree(ROOT)
    records = list_records()
    deployed_releases = {
        deployment.release
        for project_record in records
        for deployment in project_record.deployments
    }
    deployed_releases.update(release for record in records for release in record.servers.values())
    deployed_releases.update(request.kept)
    # Only remove packages that a project command sent, never ones installed by other means.
    sent = _open_sent_packages()
    candidates = sent.select(_list_removal_candidates(tree, request.origin))
    tree.remove_unused([ident for ident in candidates if str(ident) not in deployed_releases])
    sent.delete_orphaned_archives()
    # Of the remaining archives, keep only those that other hosts will copy from here.
    for name in sent.list_archive_names():
        (ROOT.artifacts / name).unlink(missing_ok=True)
        if not request.holds and name.startswith(f"{request.origin}-"):
            Path(PACKAGES_DIR, name).unlink(missing_ok=True)
    # Remove the temporary files of interrupted transfers.
    for partial_file in Path(PACKAGES_DIR).glob(".*"):
        partial_file.unlink()


def _open_sent_packages() -> OwnedPackages:
    markers_dir = Path(PROJECTS_DIR, SENT_MARKERS_DIR)
    return OwnedPackages(InstalledTree(ROOT), markers_dir, [Path(PACKAGES_DIR)])


def _list_removal_candidates(tree: InstalledTree, origin: str) -> list[Ident]:
    """Return an origin's releases with their dependencies, and Stead's own old releases."""
    packages = tree.list()
    idents = [package.ident for package in packages]
    candidates = [
        ident
        for package in packages
        if package.ident.origin == origin
        for ident in (package.ident, *package.metadata.tdeps)
        if ident.origin == origin or ident.origin != "stead"
    ]
    # Keep two releases of each of Stead's own packages, because the previous one may still be
    # running a command. A family is an ident without a version, such as `stead/backup`.
    for family in {ident.family for ident in idents if ident.origin == "stead"}:
        candidates += outdated((ident for ident in idents if ident.family == family), keep_latest=2)
    return candidates


def mark_sent(request: MarkSent) -> None:
    """Mark archives as removable by `prune`. Call this before installing them."""
    for name in request.names:
        _open_sent_packages().mark(name)


OPERATIONS = (
    get_held_packages,
    prune,
    mark_sent,
)
