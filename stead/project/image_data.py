"""Keep a deployment from losing the data that an image writes outside its volumes."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from hart.config.toml_edit import set_value
from hart.image.rules import UnsavedData, Volumes
from hart.toml import loads
from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import FindUnsavedData, PrepareImage
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Host, Hosts
from stead.project.steps import data
from steadlib.errors import ErrorCode, ServiceError
from steadlib.fields import Fields
from steadlib.files import read_text, write_atomic
from steadlib.limits import TOML_MAX

GENERATED_PLAN: Final = "habitat/plan.toml"
GENERATED_PLAN_START: Final = "# By stead plan init"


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


def add_volumes(project_dir: Path, volumes: Volumes) -> bool:
    """Add volumes to a plan that Stead has generated, and return whether it has changed."""
    path = project_dir / GENERATED_PLAN
    original = text = read_text(path, limit=TOML_MAX) if path.exists() else ""
    if not text.startswith(GENERATED_PLAN_START):
        return False
    table = Fields(loads(text, thing=GENERATED_PLAN), GENERATED_PLAN).subtable("image")
    for key, paths in (("volumes", volumes.directories), ("data_files", volumes.files)):
        listed = table.texts(key, [])
        if missing := [path for path in paths if path not in listed]:
            text = set_value(text, ("image", key), [*listed, *missing], thing=GENERATED_PLAN)
    if text != original:
        write_atomic(path, text.encode(), mode=0o644)
    return text != original
