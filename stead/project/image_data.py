"""Keep a deployment from losing the data that an image writes outside its volumes."""

from __future__ import annotations

from hart.image.rules import UnsavedData
from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import FindUnsavedData, PrepareImage
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Host, Hosts
from stead.project.steps import data
from steadlib.errors import ErrorCode, ServiceError


def prepare_update(hosts: Hosts, package: Package) -> None:
    """Raise ServiceError before any host changes if one of them would lose data."""
    service = hosts.project.service

    def prepare(host: Host) -> None:
        if current := host.services[service].release:
            host.call(PrepareImage(service, current, package.ident))

    if package.is_image:
        map_concurrently(hosts.running, prepare)


def find_unsaved(hosts: Hosts) -> UnsavedData | None:
    if not data.read_running_package(hosts).is_image:
        return None
    request = FindUnsavedData(hosts.project.service)
    replies = map_concurrently(hosts.configured, lambda host: host.call(request))
    return next((unsaved for reply in replies for unsaved in reply), None)


def build_error(service: str, unsaved: UnsavedData) -> ServiceError:
    cause = f"is running, but {unsaved.problem}, which backups lack and an update would discard"
    return ServiceError(service, cause, next=unsaved.fix, error_code=ErrorCode.UNSAVED_DATA)
