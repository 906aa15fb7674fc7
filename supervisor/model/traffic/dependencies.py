"""Track the services whose outage would explain another service's errors.

This module performs no I/O.
"""

from __future__ import annotations

from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.projects.services import list_project_groups
from supervisor.model.spec.spec import ServiceSpec


class Dependencies:
    """A service's own databases, and the bound groups that have been seen serving."""

    def __init__(self) -> None:
        self._groups: set[str] = set()
        self.serving: list[GroupMember] = []  # One member of each group that has any.

    @property
    def is_down(self) -> bool:
        return len(self.serving) < len(self._groups)

    def update(self, census: Census, spec: ServiceSpec) -> None:
        self._groups.update(bind.group for bind in spec.binds if census.serving_members(bind.group))
        _application, *databases = list_project_groups(spec.name)
        self._groups.update(filter(census.members, databases))
        self._groups.discard(str(spec.service_group))
        self.serving = [
            member for group in sorted(self._groups) for member in census.serving_members(group)[:1]
        ]
