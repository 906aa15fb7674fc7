"""Agent operations that manage a project's record, packages, keys and backing services.

A project's record is the `record.json` file in which each host stores the project's state, such as
its deployments. A backing service is a server, such as a database, that the application depends on.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from hart.ident import Ident
from hart.installed.garbage import outdated
from hart.installed.ownership import OwnedPackages
from hart.installed.tree import InstalledTree
from hart.toml import loads
from stead.hosts.operations import GetHeldPackages, ListVersions, MarkSent, Prune
from stead.hosts.replies import HeldPackages
from stead.project.agent_protocol import operations
from steadlib.errors import NotFoundError
from steadlib.files import make_dirs, write_atomic
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.host_file import GetGroupVersions, GetHostState
from supervisor.model.messages.ring import ListRecords
from supervisor.model.storage.project_paths import CONVERTED_FILE, PACKAGES_DIR, PROJECTS_DIR

# An empty file in this directory marks each archive that a project command sent to this host.
SENT_MARKERS_DIR: Final = ".sent"


def ensure_project_dir(service: str) -> Path:
    path = Path(PROJECTS_DIR, service)
    make_dirs(path, mode=0o700)
    return path


def read_raw_record(service: str) -> dict[str, object]:
    """Return a project's record as plain data, or {} if this host has none."""
    path = Path(PROJECTS_DIR, service, "record.json")
    if not path.exists():
        return {}
    record = dict(json.loads(path.read_bytes()))
    return {**record, operations.IN_FLEET_KEY: True} if is_in_fleet(service) else record


def is_in_fleet(service: str) -> bool:
    """Return whether a fleet file has taken a project's application over."""
    # Import lazily, because most operations need neither module.
    from supervisor.fleet.memory_file import list_managed_services
    from supervisor.model.settings import Settings

    is_converted = Path(PROJECTS_DIR, service, CONVERTED_FILE).exists()
    return is_converted or service in list_managed_services(Settings(root=ROOT))


def load_record(service: str) -> Record:
    return Record.from_wire(read_raw_record(service))


def write_record(service: str, value: Mapping[str, object]) -> None:
    """Write a record. A client with Stead 0.5.0 drops a field that it does not know, so keep it."""
    stored = read_raw_record(service)
    kept = {key: stored[key] for key in ("has_disposable_data",) if key in stored}
    write_atomic(
        ensure_project_dir(service) / "record.json",
        json.dumps({**kept, **value}, indent=2).encode(),
        mode=0o600,
    )


def get_held_packages(_: GetHeldPackages) -> HeldPackages:
    return HeldPackages(
        installed=[str(package.ident) for package in InstalledTree(ROOT).list()],
        packages=[path.name for path in Path(PACKAGES_DIR).glob("*.hart")],
        keys=sorted(path.name for path in ROOT.keys.glob("*")),
    )


def read_applied_config(request: operations.ReadConfig) -> dict[str, Any]:
    """Return a group's configuration, even if the group has no services."""
    config = send(GetHostState()).config.get(request.group)
    table = loads((config and config.text) or "", thing=f"configuration of {request.group}")
    # The round trip through JSON converts TOML dates and times to strings.
    return dict(json.loads(json.dumps(table, default=str)))


def list_document_versions(_: ListVersions) -> dict[str, int]:
    """Return the version of each service group's configuration, secrets and files, by key."""
    try:
        return send(GetGroupVersions())
    except NotFoundError:
        # The supervisor has not been upgraded yet. This fallback does not list deletions.
        return {row.key: int(row.version) for row in send(ListRecords(prefix="group/")).rows}


def prune(request: Prune) -> None:
    """Remove an origin's releases that no project on this host could roll back to.

    If `request.holds` is true, keep the archives of the remaining releases for other hosts.
    """
    tree = InstalledTree(ROOT)
    records = [load_record(path.parent.name) for path in Path(PROJECTS_DIR).glob("*/record.json")]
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
    read_applied_config,
    list_document_versions,
    prune,
    mark_sent,
)
