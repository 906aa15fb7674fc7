"""Read the records of the projects that Stead 0.5.0 has deployed to this host."""

from __future__ import annotations

import json
from pathlib import Path

from stead.hosts.protocol import Operation
from steadlib.errors import ConflictError
from supervisor.client.local_root import ROOT
from supervisor.fleet.core.project_record import Record
from supervisor.model.storage.project_paths import CONVERTED_FILE, PROJECTS_DIR, RECORD_FILE
lazy from supervisor.fleet.memory_file import list_managed_services
lazy from supervisor.model.settings import Settings


class ReadRecord(Operation[None], tag="record"):
    """The request with which each project command of Stead 0.5.0 begins."""

    service: str


def load_record(service: str) -> Record:
    path = Path(PROJECTS_DIR, service, RECORD_FILE)
    return Record.from_wire(json.loads(path.read_bytes())) if path.exists() else Record()


def list_projects() -> list[str]:
    return sorted(path.parent.name for path in Path(PROJECTS_DIR).glob(f"*/{RECORD_FILE}"))


def list_records() -> list[Record]:
    return list(map(load_record, list_projects()))


def is_converted(service: str) -> bool:
    """Return whether a declaration has taken a project's application over."""
    has_mark = Path(PROJECTS_DIR, service, CONVERTED_FILE).exists()
    return has_mark or service in list_managed_services(Settings(root=ROOT))


def refuse_older_client(request: ReadRecord) -> None:
    raise ConflictError(
        request.service,
        "is on a host with Stead 0.6 or later, which Stead 0.5.0 cannot deploy to",
        next="upgrade Stead on this machine, and run stead up",
    )


OPERATIONS = (refuse_older_client,)
