"""List the services of a project.

A project is an application that `stead up` deploys, together with its backup job, its archiver and
its backing services, such as databases.
"""

from __future__ import annotations

from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES

ARCHIVER_SUFFIX: Final = "-archiver"


def get_archiver_name(service: str) -> str:
    return f"{service}{ARCHIVER_SUFFIX}"


def list_possible_servers(service: str) -> list[str]:
    return [f"{service}-{kind}" for kind in BACKING_SERVICES]


def list_possible_services(service: str) -> list[str]:
    """Return all services that a project can have, in the order in which they stop."""
    servers = list_possible_servers(service)
    return [f"{service}-backup", service, get_archiver_name(service), *servers]
