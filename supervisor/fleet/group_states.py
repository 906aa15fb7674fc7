"""Read the release, configuration and spec of a fleet's groups from this host's copy of the ring.

A *state* is a release and a version of the configuration. During a rollout from A to B, the group's
*good* state is still A, with which a new member starts, and its *current* state is B. Once the
rollout has ended, both are B, or both are A after a rollback.

The file may change a service's `group`, as from `web.blue` to `web.green`. Until the new group's
rollout begins, `web.green` has the state OUTSIDE. That stands for the state of
`web.blue`.

The spec of a state is the first of these that exists:

1. If the service has yet to enter the group, its former spec.
2. The spec that the version includes or names.
3. The group's *base spec*, which it had before its first version with a spec.
4. The spec in the declaration.

A *mark* in a group's rollout document names the last revision of the fleet that has acted on the
group. A removed service is *retained*, with its spec, until the rollouts of its edit have
succeeded.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import InputError, NotFoundError
from supervisor.api.host import Host
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.host_reports import Report, read_rejections, read_report
from supervisor.fleet.core.release_choice import GroupState
from supervisor.model.groups.config import NO_REVISION, ConfigDocument
from supervisor.model.spec.spec import ServiceGroup

NO_CONFIG = ConfigDocument(NO_REVISION, "")
# The state of a group that its service has yet to enter. NO_REVISION means no configuration.
OUTSIDE = RolloutTarget(None, NO_REVISION)


class ServiceState(Struct, frozen=True):
    """A state of a group, and the spec that its service has in that state."""

    group: ServiceGroup
    state: RolloutTarget
    spec: str


class GroupStates:
    """A reader for one revision of the fleet. Create a new one for each use."""

    def __init__(self, host: Host, document: Document) -> None:
        self._host, self._document = host, document
        self._content = document.content

    @cached_property
    def rejections(self) -> dict[str, str]:
        """Why an older version of Stead has undone a service's declared spec, by service."""
        return read_rejections(self._host.records, self._document)

    # --- Configuration

    def find_config(self, group: ServiceGroup, state: RolloutTarget) -> ConfigDocument | None:
        """Return the configuration of a state, or None if it has not reached this host."""
        try:
            candidates = self._host.group_configs.candidates(
                group, pinned_version=state.config, pinned_hash=state.config_hash
            )
        except NotFoundError:
            return None
        return candidates[0] or NO_CONFIG

    def get_current_config(self, group: ServiceGroup) -> ConfigDocument:
        """Return the configuration that is in effect or is being rolled out."""
        try:
            return self._host.proposer.latest_config(group) or NO_CONFIG
        except NotFoundError as error:
            version = self._host.group_configs.current_version(group)
            return ConfigDocument(version, "", read_error=error.cause)

    # --- Specs

    def find_spec(self, group: ServiceGroup, state: RolloutTarget) -> str | None:
        """Return the spec of a state, or None if this host does not know it."""
        former = self._content.former_groups.get(str(group))
        if former is not None and state.config == NO_REVISION:
            return former.former_spec
        if (config := self.find_config(group, state)) is None:
            return None
        if config.spec or not config.spec_hash:
            return config.spec or self.find_base_spec(group)
        # This stored copy of a version has only the hash of its spec.
        originals = (item for item in self._host.group_configs.list_all(group) if item.spec)
        return next((item.spec for item in originals if item.spec_hash == config.spec_hash), None)

    def find_base_spec(self, group: ServiceGroup) -> str | None:
        """Return the spec of the group's versions that include none."""
        name = group.service
        if (base_spec := self._content.base_specs.get(str(group))) is not None:
            return base_spec
        if name in self.rejections and self._document.spec_changes is not None:
            # Hosts with Stead 0.4.0 have undone the declared spec, and run the last good one.
            return self._document.spec_changes[name].fallback
        declared_spec = self._find_declared_spec(name)
        is_in_group = declared_spec and parse_spec(declared_spec).service_group == group
        return declared_spec if is_in_group else None

    def _find_declared_spec(self, name: str) -> str | None:
        if (service := self._content.declaration.services.get(name)) is not None:
            return service.spec
        retained = (change.retained_services.get(name) for change in self._content.changes)
        return next((service.spec for service in retained if service is not None), None)

    def may_run_spec(self, group: ServiceGroup, spec: str) -> bool:
        """Return whether a host may take a spec. A locked ring requires an administrator's."""
        if not self._host.records.is_locked or spec == self.find_base_spec(group):
            return True
        return self._content.approves_spec(str(group), spec)

    def is_still_in_former_group(self, group: ServiceGroup) -> bool:
        """Return whether the rollout that takes a service into a group has yet to begin."""
        if (former := self._content.former_groups.get(str(group))) is None:
            return False
        rollout = self._host.rollouts.get_rollout(group)
        return rollout is None or rollout.mark is None or rollout.mark.revision < former.revision

    # --- Services

    def get_good_state(self, group: ServiceGroup) -> RolloutTarget:
        """Return the state in which a new member of a group starts."""
        if self.is_still_in_former_group(group):
            return OUTSIDE
        return self._host.rollouts.get_desired_state(group)

    def get_current_state(self, group: ServiceGroup) -> RolloutTarget:
        """Return the state that a group has or is being rolled out to."""
        if self.is_still_in_former_group(group):
            return OUTSIDE
        return self._host.rollouts.get_active_target(group) or self.get_good_state(group)

    def find_good_service(self, name: str) -> ServiceState | None:
        """Return how a new instance of a service starts, or None if that is not known yet."""
        if (group := self._find_declared_group(name)) is None:
            return None
        return self.resolve(group, self.get_good_state(group))

    def find_current_spec(self, name: str) -> str | None:
        """Return the spec that a declared service has or is being rolled out to."""
        if (group := self._find_declared_group(name)) is None:
            return None
        current = self.resolve(group, self.get_current_state(group))
        return current.spec if current is not None else None

    def resolve(self, group: ServiceGroup, state: RolloutTarget) -> ServiceState | None:
        """Return what a state means for a service, which may still be in its former group."""
        if (spec := self.find_spec(group, state)) is None:
            return None
        former_group = parse_spec(spec).service_group
        if former_group == group:
            return ServiceState(group, state, spec)
        # The service still has the configuration of its former group.
        former = self._host.rollouts.get_desired_state(former_group)
        state = RolloutTarget(state.release or former.release, former.config, former.config_hash)
        return ServiceState(former_group, state, spec)

    def _find_declared_group(self, name: str) -> ServiceGroup | None:
        spec = self._find_declared_spec(name)
        return parse_spec(spec).service_group if spec is not None else None

    # --- Releases

    def find_good_release(self, group: ServiceGroup) -> Ident | None:
        """Return the release that a group runs, or would return to if its rollout failed.

        If the members differ or there are none, the last rollout decides. None means unknown.
        """
        rollout = self._host.rollouts.get_rollout(group)
        if rollout is not None and rollout.open and rollout.base.release is not None:
            return rollout.base.release
        running = {member.pkg for member in self._host.census.reachable_members(group)}
        running = running or self._list_job_releases(group)
        if len(running) == 1:
            return running.pop()
        return rollout.desired.release if rollout is not None else None

    def _list_job_releases(self, group: ServiceGroup) -> set[Ident]:
        """Return the releases of a job, which is a member of its group only during a run."""
        spec = self._find_declared_spec(group.service)
        if spec is None or not parse_spec(spec).is_job:
            return set()
        releases = set()
        for member in self._host.ring.members.list_live_members():
            report = read_report(self._host.records, member.id, self._document.owner) or Report()
            if (status := report.services.get(group.service)) and status.job_release:
                with suppress(InputError):
                    releases.add(Ident.parse_full(status.job_release))
        return releases

    def find_current_release(self, group: ServiceGroup) -> Ident | None:
        """Return the release that a group runs or is being rolled out to."""
        target = self._host.rollouts.get_active_target(group)
        return (target.release if target is not None else None) or self.find_good_release(group)

    def read_history(self, group: ServiceGroup) -> list[GroupState]:
        """Return the good states that a group has had, oldest first, and then its current one.

        `group` may be the one that a declared service is about to enter.
        """
        current_spec = self.find_current_spec(group.service)
        present = parse_spec(current_spec).service_group if current_spec is not None else group
        states: list[RolloutTarget] = []
        rollouts = self._host.rollouts.revisions(present)
        for rollout in sorted(rollouts, key=lambda item: item.revision_id):
            outcome = rollout.target if rollout.result is Result.DONE else rollout.base
            states += [rollout.base, outcome]
        history = [
            GroupState(
                release=state.release, spec=self.find_spec(present, state), config=config.text
            )
            for index, state in enumerate(states)
            if state not in states[max(0, index - 1) : index]  # Skip a repeated state.
            and (config := self.find_config(present, state)) is not None
        ]
        config = self.get_current_config(group)
        current = GroupState(
            release=self.find_current_release(present),
            spec=current_spec or config.spec or None,
            config=config.text,
        )
        return [*history, current]
