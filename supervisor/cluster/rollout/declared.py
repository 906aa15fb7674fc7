"""The interface through which a rollout changes a service's spec along with its release.

A version of a group's configuration can include a spec (see model/groups/config.py). Only a service
that a fleet file manages takes its spec from there. The fleet feature knows those services, and
replaces this class, whose methods describe a host that has none.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hart.installed.tree import InstalledPackage
    from supervisor.cluster.rollout.core.target import RolloutTarget
    from supervisor.model.groups.census import Census, GroupMember
    from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
    from supervisor.service.instance import Service


class DeclaredSpecs:
    def find_spec(
        self, service: Service, group: ServiceGroup, state: RolloutTarget
    ) -> ServiceSpec | None:
        """Return the spec that a service has in a state, or None if that is not known yet."""
        return service.spec

    async def check(
        self,
        service: Service,
        spec: ServiceSpec,
        package: InstalledPackage,
        group: ServiceGroup,
        state: RolloutTarget,
    ) -> None:
        """Raise SteadError unless a service can restart now with the spec of a group's state."""

    def switch(
        self, service: Service, group: ServiceGroup, state: RolloutTarget, reason: str
    ) -> bool:
        """Switch a service to a state of a group, and return whether the switch was saved."""
        service.switch_for_rollout(state.release, state.config, state.config_hash, reason)
        return not service.records.write_error

    def before_start(self, service: Service) -> None:
        """Complete an interrupted switch, or raise NotYetError if the service must not start."""

    def find_destination(self, service: Service) -> ServiceGroup | None:
        """Return the other group whose rollout moves this service, if there is one."""
        return None

    def list_participants(self, group: ServiceGroup, census: Census) -> list[GroupMember]:
        """Return the members that a rollout updates: with the arriving, without the leaving."""
        leaving = self.list_leaving(group)
        members = [*census.members(group), *self.list_arriving(group)]
        return [member for member in members if member.sys.member_id not in leaving]

    def list_leaving(self, group: ServiceGroup) -> frozenset[str]:
        """Return the IDs of the members that take no part in rollouts, as they will be unloaded."""
        return frozenset()

    def list_removed_services(self) -> frozenset[str]:
        """Return the services that run only until the change that removes them has succeeded."""
        return frozenset()

    def list_arriving(self, group: ServiceGroup) -> list[GroupMember]:
        """Return the members of other groups that a rollout of this group moves into it."""
        return []
