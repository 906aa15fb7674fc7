"""Find the packages that a project's backups keep."""

from __future__ import annotations

from contextlib import suppress

from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES
from stead.agent.project_records import load_record
from steadlib.errors import NotFoundError
from supervisor.backups import databases
from supervisor.backups.backup_manifest import APPLICATION


def find_packages(service: str) -> dict[str, InstalledPackage]:
    """Return the packages that the project runs on this host, by kind of server or APPLICATION."""
    packages = {}
    for kind in BACKING_SERVICES:
        if databases.is_loaded(f"{service}-{kind}"):
            packages[kind] = databases.find_package(f"{service}-{kind}")
    states = load_record(service).states
    last_release = states[-1].deployment.release if states else ""
    if last_release or databases.is_loaded(service):  # `stead down` unloads the application.
        with suppress(NotFoundError):
            packages[APPLICATION] = databases.find_package(service, last_release)
    return packages
