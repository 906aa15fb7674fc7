"""Give a managed service the spec that belongs to its group's state, when a rollout switches it.

A *state* is a release and a version of the group's configuration, which includes a spec. If the
file changes the binds of `web`, for example, version 8 has the new spec. The rollout to version 8
calls `find_spec` and `check` on each host, and `switch` when it is that host's turn to restart.

A service is *managed* if this host has loaded or adopted it for the fleet's declaration. One that
was loaded or changed by hand keeps its own spec, and follows only the release and configuration.

- A switch is saved before any part of it is made, and is completed before the next start.
- A service whose `group` has changed enters the new group by a rollout of that group.
- A host that is losing a service keeps it as it is, because it gets none of the group's new
  secrets. If the change fails, the host follows the group's rollouts again.

A *change* applies one edit of the file, with a *step*, a rollout, for each affected group. A *mark*
in the group's rollout document records the step's state. The change *retains* a service on the
hosts that lose it until all steps have succeeded.
"""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.version import ident_key
from steadlib.errors import NotFoundError, SteadError
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ignore
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.declared import DeclaredSpecs
from supervisor.fleet.core import host_reports, service_ownership
from supervisor.fleet.core.change import FAILURE_STATES
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.document import Content, Document
from supervisor.fleet.core.host_reports import Report
from supervisor.fleet.core.owner_lookup import find_document, iter_documents
from supervisor.fleet.core.service_ownership import Managed, Switch
from supervisor.fleet.core.status_types import Convergence
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.group_states import GroupStates
from supervisor.fleet.memory_file import Memories
from supervisor.fleet.service_observer import is_awaiting_step
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import hash_text
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.lifecycle.order import NotYetError
from supervisor.model.spec.spec import (
    BindingMode,
    ServiceGroup,
    ServiceSpec,
    Strategy,
    select_binds,
)
from supervisor.service.instance import Service
from supervisor.service.manager import reconcile_all


def _hold_back_newer(service: Service, former: Ident) -> None:
    """Keep a service that has gone back from taking the former release from its channel again."""
    choice = service.records.current.choice
    is_same_package = choice is not None and choice.release.family == former.family
    if choice is not None and is_same_package and ident_key(choice.release) < ident_key(former):
        reason = "a rollout has left it together with its settings"
        service.records.try_save(
            choice=dataclasses.replace(choice, quarantined=former, quarantine_reason=reason)
        )


class DeclaredServices(DeclaredSpecs):
    """The hooks through which rollouts and starts get a managed service's spec.

    `memories` has the services that this host manages for each owner. A service's stored `choice`
    is the release for its next start, and is None before its first one.
    """

    def __init__(self, host: Host, memories: Memories) -> None:
        self._host, self._memories = host, memories

    def _read_document(self, name: str) -> Document:
        """Return the document of a service's owner, or an empty one if that is unreadable."""
        if (memory := self._memories.find_manager(name)) is None:
            return find_document(self._host.records, name)
        return read_view(self._host, memory.owner).document

    def _read_states(self, name: str) -> GroupStates:
        return GroupStates(self._host, self._read_document(name))

    def _get_record(self, name: str) -> Managed | None:
        memory = self._memories.find_manager(name)
        return memory.current.services[name] if memory is not None else None

    def _save_record(self, name: str, managed: Managed) -> None:
        memory = self._memories.find_manager(name)
        assert memory is not None
        memory.save_service(name, managed)

    def _find_managed(self, service: Service) -> Managed | None:
        """Return the record of a managed service, unless an operator has changed its settings."""
        managed = self._get_record(service.name)
        return (
            managed if managed and service_ownership.is_untouched(managed, service.spec) else None
        )

    def _find_switch(
        self, managed: Managed, group: ServiceGroup, state: RolloutTarget
    ) -> Switch | None:
        """Return the spec, release and version of a state, or None if they may not be used yet."""
        states, spec = self._read_states(group.service), managed.spec
        # If only the state's spec is unknown, the service keeps its own. Without the state's
        # configuration, it cannot switch yet.
        if (resolved := states.resolve(group, state)) is not None:
            spec, state = resolved.spec, resolved.state
        elif states.find_config(group, state) is None:
            return None
        # A locked ring must vouch for a spec, unless the service has it or has just had it.
        is_own = spec == managed.spec or hash_text(spec) == managed.former_spec_hash
        if not is_own and not states.may_run_spec(group, spec):
            return None
        release = str(state.release) if state.release is not None else None
        return Switch(
            spec=spec, release=release, config=state.config, config_hash=state.config_hash
        )

    def find_spec(
        self, service: Service, group: ServiceGroup, state: RolloutTarget
    ) -> ServiceSpec | None:
        """Return the spec that a service has in a state, or None if that is not known yet."""
        if (managed := self._find_managed(service)) is None:
            return service.spec
        if (switch := self._find_switch(managed, group, state)) is None:
            return None
        return service_ownership.build_spec(switch.spec, managed, service.spec)

    async def check(
        self,
        service: Service,
        spec: ServiceSpec,
        package: InstalledPackage,
        group: ServiceGroup,
        state: RolloutTarget,
    ) -> None:
        """Raise SteadError unless a service can restart now with a spec."""
        host, metadata = self._host, package.metadata
        await admission.check_changed_role(host, spec)
        await admission.check_new_balancers(host, spec, service.spec)
        states = self._read_states(service.name)
        resolved = states.resolve(group, state)  # The state may stand for the former group.
        config = states.find_config(spec.service_group, resolved.state if resolved else state)
        await admission.admit(host, spec, package.ident, ignore, document=config)
        if (
            not service.serving
            or not spec.should_run
            or spec.binding_mode is not BindingMode.STRICT
        ):
            return
        # The service could not start again while a new bind has no member.
        used_binds = select_binds(spec, {*metadata.binds, *metadata.binds_optional}).binds
        for bind in sorted(set(used_binds) - set(service.spec.binds)):
            if not host.census.serving_members(bind.group):
                raise NotFoundError(f"bind {bind}", "has no serving member yet")

    def switch(
        self, service: Service, group: ServiceGroup, state: RolloutTarget, reason: str
    ) -> bool:
        """Save a switch to a state and carry it out. Return whether that has succeeded."""
        if (managed := self._find_managed(service)) is None:
            return super().switch(service, group, state, reason)
        if (switch := self._find_switch(managed, group, state)) is None:
            return False
        # `is_starting` makes this host report the service as pending until it has started. That is
        # needed if it does not serve, and no rollout is checking its start.
        is_watched = self._host.rollout_driver.get_role(group) is RolloutRole.SWITCHING
        is_starting = managed.is_starting or not (is_watched or service.serving)
        is_starting |= not parse_spec(switch.spec).should_run  # The stop is watched like a start.
        self._save_record(service.name, replace(managed, switch=switch, is_starting=is_starting))
        return self.complete_switch(service, reason)

    def complete_switch(self, service: Service, reason: str) -> bool:
        """Carry out a saved switch, and return whether none is left. This can be repeated."""
        managed = self._get_record(service.name)
        if managed is None or (switch := managed.switch) is None:
            return True
        spec = service_ownership.build_spec(switch.spec, managed, service.spec)
        if spec != service.spec:
            service.forget_rollbacks()
            self._host.specs.write(spec)
            reconcile_all(self._host)
        if spec != service.spec:  # The process has yet to be adopted, or the host is stopping.
            return False
        release = Ident.parse_full(switch.release) if switch.release is not None else None
        choice = service.records.current.choice
        # The service already has the release, and it is not on trial (with a `fallback_release`).
        if choice is not None and choice.release == release and choice.fallback_release is None:
            release = None  # Choosing it again would lift this host's quarantine of a failed one.
        service.switch_for_rollout(release, switch.config, switch.config_hash, reason)
        if release is not None and choice is not None and spec.strategy is Strategy.AT_ONCE:
            _hold_back_newer(service, choice.release)
        if service.records.write_error:
            return False
        if switch.spec != managed.spec:
            managed = replace(managed, spec=switch.spec, former_spec_hash=hash_text(managed.spec))
        self._save_record(service.name, replace(managed, switch=None))
        self._host.sync.notify_services_soon()
        return True

    def before_start(self, service: Service) -> None:
        """Complete an interrupted switch, or raise NotYetError if the service must not start."""
        subject, group = f"service {service.name}", service.spec.service_group
        try:
            is_switched = self.complete_switch(service, "completing an interrupted update")
        except SteadError as error:
            raise NotYetError(subject, f"cannot complete its update: {error}") from None
        if not is_switched:
            raise NotYetError(subject, "is waiting for its update to be saved")
        # Without a `choice` of release, this is the first start, which needs the group's state.
        if service.records.current.choice is None and self._find_managed(service) is not None:
            state = self._host.rollouts.get_desired_state(group)
            view = FleetView(self._host, self._read_document(service.name))
            if is_awaiting_step(view, group) or self.find_spec(service, group, state) is None:
                raise NotYetError(subject, f"is waiting for the configuration of {group}")

    def find_destination(self, service: Service) -> ServiceGroup | None:
        """Return the group that a service must enter, once that group's rollout has begun."""
        content = self._read_document(service.name).content
        declared = content.declaration.services.get(service.name)
        group = declared.parse().service_group if declared is not None else None
        if group is None or group == service.spec.service_group or not self._find_managed(service):
            return None
        states = self._read_states(service.name)
        enters_group = str(group) in content.former_groups
        return group if enters_group and not states.is_still_in_former_group(group) else None

    def list_removed_services(self) -> frozenset[str]:
        removed = set[str]()
        for content in (document.content for document in iter_documents(self._host.records)):
            retained = {name for change in content.changes for name in change.retained_services}
            removed |= retained - content.declaration.services.keys()
        return frozenset(removed)

    def list_arriving(self, group: ServiceGroup) -> list[GroupMember]:
        """Return the members of the former group of a service that is entering this one."""
        content = self._read_document(group.service).content
        former = content.former_groups.get(str(group))
        if former is None or content.declaration.find_service(str(group)) is None:
            return []
        members = self._host.census.members(parse_spec(former.former_spec).service_group)
        return [member for member in members if self._is_managed_on(member, content)]

    def list_leaving(self, group: ServiceGroup) -> frozenset[str]:
        """Return the IDs of the members that are losing the service, which rollouts leave out."""
        content = self._read_document(group.service).content
        service = content.declaration.find_service(str(group))
        if service is None or self._is_held(content, group.service):
            return frozenset()
        members = [*self._host.census.members(group), *self.list_arriving(group)]
        # A host has the roles that the file pins to it, and those that it claims with `--role`.
        pinned = {host.member_id: host.roles for host in content.declaration.hosts.values()}
        return frozenset(
            member.sys.member_id
            for member in members
            if set(service.roles).isdisjoint(pinned.get(member.sys.member_id, ()))
            and set(service.roles).isdisjoint(self._read_report(member, content).claimed_roles)
            and self._is_managed_on(member, content)
        )

    def _is_held(self, content: Content, name: str) -> bool:
        """Return whether the hosts that were to lose a service keep it, because the change failed.

        They then take part in its rollouts again. That begins only once the group has left the
        failed change's state, which they must not adopt.
        """
        changes = (change for change in content.changes if name in change.retained_services)
        has_failed = False
        for step in (step for change in changes for step in change.steps):
            group = ServiceGroup.parse(step.group)
            rollout = self._host.rollouts.get_rollout(group)
            # The settled mark includes the result of the rollout, if that has ended.
            mark = rollout.settled_mark if rollout is not None else None
            if rollout is None or mark is None or mark.step_id != step.id:
                continue
            has_new_state = rollout.desired.config == step.config.version
            if group.service == name and has_new_state and step.config != step.base_config:
                return False
            has_failed |= mark.state in FAILURE_STATES
        return has_failed

    def _read_report(self, member: GroupMember, content: Content) -> Report:
        member_id, owner = bytes.fromhex(member.sys.member_id), content.declaration.owner
        return host_reports.read_report(self._host.records, member_id, owner) or Report()

    def _is_managed_on(self, member: GroupMember, content: Content) -> bool:
        status = self._read_report(member, content).services.get(member.group.service)
        return status is not None and status.state is not Convergence.MANUAL
