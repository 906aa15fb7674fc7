"""The interface through which a host learns that one service is taking the place of another.

Only a fleet file can say so. The fleet feature therefore replaces `Replacements`, whose methods
describe a host without one.
"""

from __future__ import annotations

from msgspec import Struct

from supervisor.model.spec.spec import ServiceGroup


class Rename(Struct, frozen=True):
    """Two groups that are one application, and share its domains and jobs while both exist."""

    former: ServiceGroup
    new: ServiceGroup


class Replacements:
    def list_renames(self) -> tuple[Rename, ...]:
        return ()

    def list_in_the_way(self, name: str) -> list[str]:
        """Return the services that must stop before a service's process starts on this host."""
        return []
