"""The agent operation that tells whether and how a host can take part in copying."""

from __future__ import annotations

import os
import shutil
import socket
from contextlib import suppress
from pathlib import Path

from hart.runtime.local_files import NON_DATA_ENTRIES
from stead.project.agent.backup_and_restore.backups import open_data_set
from stead.project.agent.projects import load_record
from stead.project.agent_protocol.operations import SurveyCopy
from stead.project.agent_protocol.replies import CopySurvey
from steadlib.errors import ConflictError
from supervisor.backups.disk_guard import compute_reserve
from supervisor.features.projects.services import list_possible_servers
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.copy_state import COPY_PORTS
from supervisor.model.storage.project_paths import PROJECTS_DIR


def survey_copy(request: SurveyCopy) -> CopySurvey:
    location = Path(DEFAULT_LOCATION)
    usage = shutil.disk_usage(next(filter(Path.exists, (location, *location.parents))))
    spare_bytes = usage.free - compute_reserve(usage.total)
    already_copied = measure_tree(location / request.service)
    sizes = {
        name: measure_tree(open_data_set(request.service).locate(name).path)
        for name in (request.service, *list_possible_servers(request.service))
    }
    return CopySurvey(
        needed_bytes=estimate_copy_size(request.service, sizes),
        data_bytes=sum(sizes.values()),
        available_bytes=spare_bytes + already_copied if spare_bytes > 0 else 0,
        free_port=find_free_port(request.service),
    )


def estimate_copy_size(service: str, sizes: dict[str, int]) -> int:
    """Return the size of the backups, or else of the data, plus that of a base backup."""
    state, total = open_data_set(service).read_state(), sizes[f"{service}-postgresql"]
    if state.is_on_data_host:
        repository = Path(BackupPlace.parse(state.place).get_repository_address(service))
        total += measure_tree(repository) if state.saved else sum(sizes.values())
    return total


def measure_tree(directory: Path) -> int:
    total = 0
    for parent, children, names in os.walk(directory):
        children[:] = [name for name in children if name not in NON_DATA_ENTRIES]
        for name in names:
            with suppress(OSError):
                total += Path(parent, name).lstat().st_size
    return total


def find_free_port(service: str) -> int:
    """Return a port that is not in use, and does not belong to a project that is down."""
    others = {path.parent.name for path in Path(PROJECTS_DIR).glob("*/record.json")} - {service}
    for port in sorted(set(COPY_PORTS) - {load_record(other).copy_port for other in others}):
        with suppress(OSError), socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("", port))
            return port
    raise ConflictError(
        f"ports {COPY_PORTS[0]} to {COPY_PORTS[-1]}",
        "are all in use, so the backups cannot be copied",
        next="free one of them, then run the command again",
    )


OPERATIONS = (survey_copy,)
