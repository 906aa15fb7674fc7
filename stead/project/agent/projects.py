"""Agent operations that manage a project's record, packages, keys and backing services.

A project's record is the `record.json` file in which each host stores the project's state, such as
its deployments. A backing service is a server, such as a database, that the application depends on.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import asdict

from hart.artifact import read_header
from hart.ident import Ident
from hart.image.overlap import may_overlap
from hart.image.settings import read_image_settings
from hart.installed.garbage import outdated
from hart.installed.ownership import OwnedPackages
from hart.installed.tree import InstalledTree
from hart.runtime.local_files import find_data_paths, list_declared_data
from hart.toml import loads
from stead.hosts.operations import GetHeldPackages, ListVersions, MarkSent, Prune
from stead.hosts.replies import HeldPackages
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import Inventory, Package
from steadlib.errors import ConflictError, ErrorCode, NotFoundError, SteadError
from steadlib.fields import Fields
from steadlib.files import make_dirs, write_atomic
from steadlib.version_check import build_too_old_error
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.features.projects.data_marks import iter_marks
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.host_file import GetGroupVersions, GetHostState
from supervisor.model.messages.ring import ListRecords
from supervisor.model.messages.service import LoadOptions
from supervisor.model.storage.project_paths import CONVERTED_FILE, PACKAGES_DIR, PROJECTS_DIR

# An empty file in this directory marks each archive that a project command sent to this host.
SENT_MARKERS_DIR: Final = ".sent"


def ensure_project_dir(service: str) -> Path:
    path = Path(PROJECTS_DIR, service)
    make_dirs(path, mode=0o700)
    return path


def read_record(request: operations.ReadRecord) -> dict[str, object]:
    """Return a record to a client that would change the hosts itself, unless that has ended."""
    marker = Path(PROJECTS_DIR, request.service, CONVERTED_FILE)
    if marker.exists() and marker.read_text() != FLEET_FILE:
        raise ConflictError(
            request.service,
            "was converted by a newer version of Stead",
            next="upgrade Stead on this machine",
            error_code=ErrorCode.VERSION_TOO_OLD,
        )
    return read_raw_record(request.service)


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


def save_record(request: operations.SaveRecord) -> None:
    """Save the project's record on this host.

    A value of None removes the host from the project, which also deletes the backup keys. A client
    saves the record before it deploys, so one that is too old to send all fields is refused here.
    """
    if request.value is None:
        for path in ensure_project_dir(request.service).iterdir():
            # Keep subdirectories, which hold data such as the files that a restore replaced.
            if path.is_file():
                path.unlink()
        # The archiver has saved its spool, which is not encrypted.
        shutil.rmtree(ensure_project_dir(request.service) / "spool", ignore_errors=True)
        return
    if "copy_host" not in request.value:
        raise build_too_old_error("your machine")
    write_record(request.service, request.value)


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


def get_inventory(_: operations.GetInventory) -> Inventory:
    """List the host's installed releases, package archives, keys and projects."""
    projects = [path.parent.name for path in Path(PROJECTS_DIR).glob("*/record.json")]
    marks = (mark for project in projects for mark in iter_marks(ROOT.path, project))
    return Inventory(
        **asdict(get_held_packages(GetHeldPackages())),
        projects=projects,
        has_nft=shutil.which("nft") is not None,
        emptied_services=[mark.service for mark in marks if mark.is_emptied],
    )


def describe_package(request: operations.DescribePackage) -> Package:
    """Return the properties of an installed release that a deployment needs."""
    installed = InstalledTree(ROOT).get(Ident.parse(request.ident))
    metadata = installed.metadata
    schema = Fields(json.loads(metadata.schema or "{}"), request.ident).subtable("properties")
    service = Fields(loads(metadata.service or "", thing=request.ident), request.ident)
    templates = [
        installed.path / "run",
        *(installed.path / "hooks").glob("*"),
        *(installed.path / "config").rglob("*"),
    ]
    image = read_image_settings(metadata)
    return Package(
        ident=str(metadata.ident),
        name=metadata.ident.name,
        binds=[*metadata.binds, *metadata.binds_optional],
        data=list_declared_data(metadata),
        data_paths=find_data_paths(
            path.read_text(errors="replace") for path in templates if path.is_file()
        ),
        overlap=may_overlap(metadata),
        is_image=image is not None,
        user=metadata.svc_user,
        reconfigures=any(
            (installed.path / "hooks" / name).exists() for name in ("reconfigure", "reload")
        ),
        exports=dict(metadata.exports),
        defaults=json.loads(
            json.dumps(loads(metadata.default_config, thing=request.ident), default=str)
        ),
        variables=list(schema.subtable("env").subtable("properties").table),
        connections=service.subtable("connections").texts("shared", None),
        process_connections=service.subtable("connections").texts("processes", []),
        accepts_any_variable=schema.subtable("env").table.get("additionalProperties") is not False,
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


def load_backing_services(request: operations.LoadNeeds) -> None:
    """Load the backing services that a release depends on, and share them with other hosts."""
    from supervisor.cli.backing_services.services import load_needs  # This import is slow.

    options = LoadOptions(name=request.name, isolate=request.isolate or None)
    load_needs(
        root=None,
        ident=request.ident,
        options=options,
        share_with=request.share_with,
        releases=request.releases,
    )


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


def list_signers(_: operations.ListSigners) -> list[str]:
    """List the keys that signed the package archives on this host."""
    keys = set()
    for path in Path(PACKAGES_DIR).glob("*.hart"):
        with suppress(SteadError), path.open("rb") as file:
            keys.add(str(read_header(file).key))
    return sorted(keys)


def forget_keys(request: operations.ForgetKeys) -> None:
    for key in request.keys:
        (ROOT.keys / f"{key}.pub").unlink(missing_ok=True)


OPERATIONS = (
    read_record,
    save_record,
    get_held_packages,
    get_inventory,
    describe_package,
    read_applied_config,
    list_document_versions,
    load_backing_services,
    prune,
    mark_sent,
    list_signers,
    forget_keys,
)
