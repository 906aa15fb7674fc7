"""Track the services whose outage would explain another service's errors."""

from __future__ import annotations

from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.traffic.history import LATEST_REQUESTS, ResponseHistory

# A service does not need a group if its requests succeed for this long while the group is down.
UNUSED_AFTER_S: Final = 60.0


class Dependencies:
    """A service's own databases, and the bound groups that have been seen serving."""

    def __init__(self) -> None:
        self._served_at: dict[str, float] = {}  # By group.
        self._unused: set[str] = set()
        self._leases: dict[str, object] = {}  # The last one of each group.
        self.serving: list[GroupMember] = []  # One member of each group that has any.
        self.is_down = False

    def update(
        self, census: Census, spec: ServiceSpec, history: ResponseHistory, now: float
    ) -> None:
        databases = [f"{spec.name}-{kind}.default" for kind in BACKING_SERVICES]
        groups = {*databases, *(bind.group for bind in spec.binds)} - {str(spec.service_group)}
        self.serving, self.is_down = [], False
        for group in sorted(groups):
            if members := census.serving_members(group):
                self.serving.append(members[0])
                self._served_at[group] = now
                self._unused.discard(group)
                # Writes fail during a change of the leader, although the members keep serving.
                lease = census.leaders.get(group)
                self.is_down |= self._leases.get(group, lease) != lease
                if lease is not None:
                    self._leases[group] = lease
                continue
            exists = any(not member.is_removed for member in census.members(group))
            if group in self._served_at or (exists and group in databases):
                since = now - UNUSED_AFTER_S
                recent = history.get_recent(since)
                is_working = recent.requests >= LATEST_REQUESTS and not recent.errors
                if is_working and self._served_at.get(group, since) <= since:
                    self._unused.add(group)
                self.is_down |= group not in self._unused
