"""List the services and groups of a project, and check whether a service is healthy.

A project is an application that `stead up` deploys, together with its backup job, its archiver and
its backing services, such as databases.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.storage.project_paths import BACKUP_PACKAGE
from supervisor.model.verdict import is_service_healthy

__all__ = ["is_service_healthy"]

ARCHIVER_SUFFIX: Final = "-archiver"
# The service group whose files announce the outcomes of cutovers to the other hosts.
OUTCOMES_GROUP: Final = "stead.restores"


def get_archiver_name(service: str) -> str:
    return f"{service}{ARCHIVER_SUFFIX}"


def list_possible_servers(service: str) -> list[str]:
    return [f"{service}-{kind}" for kind in BACKING_SERVICES]


def list_possible_services(service: str) -> list[str]:
    """Return all services that a project can have, in the order in which they stop."""
    servers = list_possible_servers(service)
    return [f"{service}-backup", service, get_archiver_name(service), *servers]


def select_project_services(service: str, loaded: Mapping[str, ServiceRow]) -> list[str]:
    """Return the project's services among the loaded ones, in the order in which they stop."""
    foreign = get_archiver_name(service) if has_foreign_archiver(service, loaded) else ""
    return [name for name in list_possible_services(service) if name in loaded and name != foreign]


def has_foreign_archiver(service: str, loaded: Mapping[str, ServiceRow]) -> bool:
    """Return whether a user's service has the archiver's name, which older versions allowed."""
    row = loaded.get(get_archiver_name(service))
    return row is not None and not f"{row.ident}/".startswith(f"{BACKUP_PACKAGE}/")
