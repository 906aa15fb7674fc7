"""Store on disk what a host remembers about the fleet's declaration.

This *memory* has the last revision that the host has followed, and the services that it *manages*:
those that it has loaded for the declaration, or has adopted because their specs matched. The host
unloads only managed services, so a damaged file can safely count as empty.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.errors import SteadError
from steadlib.messages import from_plain, to_plain
from supervisor.fleet.core.service_ownership import Managed, Memory
from supervisor.gossip.records import checksummed_file

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.model.settings import Settings


FILE_NAME: Final = "fleet"


def read_memory(path: Path) -> Memory:
    """Return the stored memory, or raise Damaged or SteadError."""
    return from_plain(checksummed_file.read(path) or {}, Memory, thing=str(path))


def list_managed_services(settings: Settings) -> list[str]:
    """Return the services that a fleet file controls on a host, whose supervisor need not run."""
    try:
        return list(read_memory(settings.ring_state_dir / FILE_NAME).services)
    except checksummed_file.Damaged, SteadError:
        return []


class MemoryFile:
    """The stored `Memory`. Without it, a host adopts the matching services and unloads nothing."""

    def __init__(self, host: Host) -> None:
        self._path = host.settings.ring_state_dir / FILE_NAME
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

    def save_service(self, name: str, managed: Managed | None) -> None:
        if self.current.services.get(name) != managed:
            services = {**self.current.services, name: managed}
            self.save(services={key: value for key, value in services.items() if value is not None})
