"""Remember which of a project's services have had files on this host.

A *mark* is an empty file in the project's directory, so it goes when the project is purged or the
host leaves it. The supervisor marks a service, and does not start a marked one that has no files.
A restore removes the marks of the data that it replaces.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.local_files import is_data_dir_empty
from steadlib.errors import FormatError
from steadlib.files import write_atomic
from supervisor.features.projects.services import list_possible_servers
from supervisor.fleet.core.project_record import Record
from supervisor.model.storage.project_paths import RECORD_FILE


class DataMark(Struct, frozen=True):
    """The mark, which need not be set, of a project's application or of one of its servers."""

    root: Path
    project: str  # The application's service.
    service: str

    @property
    def _path(self) -> Path:
        return self.root / "projects" / self.project / f"had-files-{self.service}"

    @property
    def is_set(self) -> bool:
        return self._path.exists()

    @property
    def is_emptied(self) -> bool:
        """Whether the service has had files, and its data directory is now empty or missing."""
        return self.is_set and is_data_dir_empty(self.root / "svc" / self.service / "data")

    @property
    def is_disposable(self) -> bool:
        return self.service == self.project and self.read_record().has_disposable_data

    def read_record(self) -> Record:
        with suppress(OSError, ValueError, FormatError):
            return Record.from_wire(json.loads(self._path.with_name(RECORD_FILE).read_bytes()))
        return Record()

    def set(self) -> None:
        write_atomic(self._path, b"", mode=0o600)

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)


def find_mark(root: Path, service: str) -> DataMark | None:
    """Return the mark of a service, or None if it belongs to no project of this host."""
    prefix, _, kind = service.rpartition("-")
    project = prefix if kind in BACKING_SERVICES else service  # No project has such a name.
    with suppress(OSError):  # Only a supervisor that runs as root can read the directory.
        if project and (root / "projects" / project / RECORD_FILE).exists():
            return DataMark(root, project, service)
    return None


def suggest_remedies(format_command: Callable[[str], str], host: str, service: str) -> str:
    """Say how an emptied service can start again. The newest backup may already be empty too."""
    accept = format_command(f"--on {host} svc accept-data {service}")
    return (
        f"run {format_command('restore ID')} with an ID from {format_command('backup --list')}, or "
        f"continue without the files with {accept}"
    )


def iter_marks(root: Path, project: str) -> Iterator[DataMark]:
    for service in (project, *list_possible_servers(project)):
        yield DataMark(root, project, service)
