"""Store on disk what a host remembers about the declaration of each owner.

This *memory* has the last revision that the host has followed, and the services that it *manages*:
those that it has loaded for the declaration, or has adopted because their specs matched. The host
unloads only managed services, so a damaged file can safely count as empty.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import asdict, replace

from steadlib.errors import SteadError
from steadlib.messages import from_plain, to_plain
from supervisor.fleet.core.owners import FLEET_FILE, is_owner
from supervisor.fleet.core.service_ownership import Managed, Memory
from supervisor.gossip.records import checksummed_file

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.model.settings import Settings


FILE_NAME: Final = "fleet"
PROJECT_FILE_PREFIX: Final = "project-"


def read_memory(path: Path) -> Memory:
    """Return the stored memory, or raise Damaged or SteadError."""
    return from_plain(checksummed_file.read(path) or {}, Memory, thing=str(path))


def list_managed_services(settings: Settings) -> list[str]:
    """Return the services that the owners control on a host, whose supervisor need not run."""
    names: list[str] = []
    for path in (settings.ring_state_dir / FILE_NAME, *_list_project_files(settings)):
        with suppress(checksummed_file.Damaged, SteadError):
            names += read_memory(path).services
    return names


def _list_project_files(settings: Settings) -> list[Path]:
    return sorted(settings.ring_state_dir.glob(f"{PROJECT_FILE_PREFIX}*.memory"))


class MemoryFile:
    """The stored `Memory`. Without it, a host adopts the matching services and unloads nothing."""

    def __init__(self, host: Host, owner: str) -> None:
        name = FILE_NAME if owner == FLEET_FILE else f"{PROJECT_FILE_PREFIX}{owner}.memory"
        self._path = host.settings.ring_state_dir / name
        self.owner = owner
        self.current = Memory()
        try:
            self.current = read_memory(self._path)
        except (checksummed_file.Damaged, SteadError) as error:
            host.journal.write("spec", "fleet", f"ignoring {self._path}: {error}", level="warning")

    def save(self, **changes: object) -> None:
        """Change fields of the memory, or raise StorageError."""
        if (memory := replace(self.current, **changes)) != self.current:
            checksummed_file.write(self._path, to_plain(memory))
            self.current = memory

    def clear(self) -> None:
        self.save(**asdict(Memory()))

    def save_service(self, name: str, managed: Managed | None) -> None:
        if self.current.services.get(name) != managed:
            services = {**self.current.services, name: managed}
            self.save(services={key: value for key, value in services.items() if value is not None})


class Memories:
    """The memories of all owners: the fleet file, and the environments of projects."""

    def __init__(self, host: Host) -> None:
        self._host = host
        paths = _list_project_files(host.settings)
        projects = filter(is_owner, (path.stem.removeprefix(PROJECT_FILE_PREFIX) for path in paths))
        self._files = {owner: MemoryFile(host, owner) for owner in (FLEET_FILE, *projects)}

    def __iter__(self) -> Iterator[MemoryFile]:
        return iter(self._files.values())

    def get(self, owner: str) -> MemoryFile:
        if owner not in self._files:
            self._files[owner] = MemoryFile(self._host, owner)
        return self._files[owner]

    def find_manager(self, service: str) -> MemoryFile | None:
        """Return the memory of the owner for which this host manages a service."""
        return next((item for item in self if service in item.current.services), None)
