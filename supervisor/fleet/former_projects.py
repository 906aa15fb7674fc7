"""Describe the projects on this host, which a declaration takes over.

A *project* is a single application that Stead 0.5.0 has deployed. It has a directory on each of its
hosts, with its record. Its *backup services* are its backup job and its archiver, which run beside
the fleet's own backups until stead/plan/project_handover.py ends them.

A project is *converted* once a declaration has had its application. A file in its directory names
that owner from then on, also after the fleet has moved, renamed or removed the service.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from pathlib import Path

from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.errors import InputError, StorageError
from steadlib.files import write_atomic
from steadlib.messages import from_plain
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.core.owners import name_application
from supervisor.fleet.core.project_record import Record
from supervisor.fleet.data import observer
from supervisor.fleet.planning_messages import InspectProjects, ProjectFacts
from supervisor.model.backups.backup_state import STATE_FILE, BackupState
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.storage.project_paths import (
    BACKUP_PACKAGE,
    BACKUP_SUFFIXES,
    CONVERTED_FILE,
    RECORD_FILE,
)
from supervisor.service.host_interfaces import HostPort
from supervisor.service.instance import Service


def get_projects_dir(host: HostPort) -> Path:
    return host.root.path / "projects"


def note_conversion(host: HostPort, service: str) -> bool:
    """Return whether a project is converted, and record that if it is new."""
    path = get_projects_dir(host) / service / CONVERTED_FILE
    if path.exists():
        return True
    with suppress(InputError):  # The converger reports an unreadable declaration.
        declarations = (item.content.declaration for item in iter_documents(host.records))
        if owners := [item.owner for item in declarations if _has_application(item, service)]:
            with suppress(StorageError):  # The next call tries again.
                write_atomic(path, owners[0].encode(), mode=0o600)
            return True
    return False


def list_unconverted(host: HostPort) -> set[str]:
    """Return the applications of this host's projects that only Stead 0.5.0 has deployed."""
    services = (path.parent.name for path in get_projects_dir(host).glob(f"*/{RECORD_FILE}"))
    return {service for service in services if not note_conversion(host, service)}


def _has_application(declaration: Declaration, service: str) -> bool:
    sources = (data.source for data in declaration.data.values())
    return service in {name_application(declaration.owner), *declaration.services, *sources}


def list_backup_services(host: HostPort, service: str) -> list[str]:
    """Return a project's backup services on this host. A user's service may have such a name."""
    loaded = (host.services.get(service + suffix) for suffix in BACKUP_SUFFIXES)
    return [
        item.name
        for item in loaded
        if item is not None and str(item.spec.ident.family) == BACKUP_PACKAGE
    ]


@handler()
async def inspect_projects(
    host: Host, request: InspectProjects, _: ProgressCallback
) -> list[ProjectFacts]:
    paths = sorted(get_projects_dir(host).glob(f"*/{RECORD_FILE}"))
    return [await _describe_project(host, path.parent) for path in paths]


async def _describe_project(host: Host, directory: Path) -> ProjectFacts:
    service = directory.name
    record = read_json_file(directory / RECORD_FILE, Record)
    services = [service, *(f"{service}-{kind}" for kind in BACKING_SERVICES)]
    return ProjectFacts(
        service=service,
        member_id=host.sys.member_id,
        is_converted=note_conversion(host, service),
        backup_services=list_backup_services(host, service),
        services=services,
        services_with_files=await asyncio.to_thread(_select_with_files, host, services),
        location=read_json_file(directory / STATE_FILE, BackupState).place,
        schedule=record.backup_at,
        copy_host=record.copy_member.login if record.copy_member else "",
        archives_log="postgresql" in record.servers,
        unfinished_restore=record.unfinished_restore or record.restoring,
    )


def read_json_file[T](path: Path, value_type: type[T]) -> T:
    """Read a JSON file. A missing or corrupt one counts as empty, as it does for the project."""
    with suppress(FileNotFoundError, ValueError, InputError):
        return from_plain(json.loads(path.read_bytes()), value_type, thing=str(path))
    return value_type()


def _select_with_files(host: Host, services: list[str]) -> list[str]:
    loaded = (host.services.get(name) for name in services)
    return [service.name for service in loaded if service is not None and _has_data(service)]


def _has_data(service: Service) -> bool:
    """Return whether the fleet will find data. A database that is not ready counts by its files."""
    is_ready = service.machine.state is ServiceState.READY
    return observer.has_data(service, service.run.prepared if is_ready else None)
