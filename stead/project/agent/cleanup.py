"""Agent operations that remove a project's files, or Stead itself, from a host."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from hart.image.store import ImageStore
from hart.installed.tree import InstalledTree
from stead.project.agent.uninstall import delete
from stead.project.agent_protocol.operations import DeleteSecrets, PurgeProject
from supervisor.backups.data_directory import SCRATCH_ROOT
from supervisor.backups.databases import is_loaded
from supervisor.client.local_root import ROOT
from supervisor.features.private_network.rules import STATUS_FILE
from supervisor.features.projects.services import get_archiver_name, list_possible_services
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.storage.project_paths import PROJECTS_DIR

# Everything else in a service's directory can contain its secrets.
KEPT_DIRECTORIES: Final = ("data", "logs")


def list_own_services(service: str) -> list[str]:
    """Return an unloaded project's services, without a user's service named like its archiver."""
    archiver = get_archiver_name(service)
    is_foreign = (
        is_loaded(archiver)
        or Path(PROJECTS_DIR, archiver).exists()
        or any((ROOT.service(archiver) / "data").glob("[!.]*"))
    )
    return [name for name in list_possible_services(service) if name != archiver or not is_foreign]


def delete_secrets(request: DeleteSecrets) -> list[str]:
    """Delete a project's rendered files and, if `with_proxy` is set, the TLS and tunnel keys.

    Return the paths that could not be deleted.
    """
    entries = (
        path for name in list_own_services(request.service) for path in ROOT.service(name).glob("*")
    )
    paths = [path for path in entries if path.name not in KEPT_DIRECTORIES]
    if (store := ImageStore(ROOT.service(request.service))).list_data():
        paths.remove(store.path)
    if request.with_proxy:
        paths.append(ROOT.service(WEB_SERVER))
        # Without the status file, the directory belongs to a user's service with the same name.
        if (ROOT.service(NETWORK_SERVICE) / STATUS_FILE).exists():
            paths.append(ROOT.service(NETWORK_SERVICE))
    return delete(*paths)


def purge_project(request: PurgeProject) -> list[str]:
    """Delete the data, logs and unused packages of an unloaded project.

    Return the paths that could not be deleted.
    """
    remaining = []
    for name in list_own_services(request.service):
        remaining += delete(ROOT.service(name), SCRATCH_ROOT / name)
    remaining += delete(Path(PROJECTS_DIR, request.service))
    # Another environment, such as staging, may use the same packages. Each has a `record.json`.
    if not any(Path(PROJECTS_DIR).glob("*/record.json")):
        tree = InstalledTree(ROOT)
        tree.remove_unused(
            [package.ident for package in tree.list() if package.ident.origin == request.origin]
        )
    return remaining


OPERATIONS = (delete_secrets, purge_project)
