"""One host's view of an owner's declaration at one moment: its hosts, changes and groups.

The view only gathers what the ring has stored, and caches it, so create one for each decision.

For example, an edit of the file updates `db` and `web`, and removes `cache`. That is one *change*
with two *steps*, a rollout for each group. A *mark* in the group's rollout records a step's state.

- While the steps run, `cache` is *retained*, because the old `web` may need it again.
- Once both steps have succeeded, the change is *done*. It is already *complete*, so that `cache`
  goes, if the only unfinished steps have no hosts to run on.
- If the step of `web` fails, `db` returns to its *base*, its state before the edit. The failed
  change then *holds* both groups there, and keeps `cache`, until the next edit or a retry.

A group's *good* state is the result of its last rollout, or the base of an open one. Its *standing*
says whether it matches the declaration, is changing to it, was rolled back (UNDONE) or has drifted.
"""

from __future__ import annotations

from collections import Counter
from functools import cached_property

from msgspec.structs import replace

from steadlib.errors import InputError
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.control.progress import warning
from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.fleet.core import host_reports
from supervisor.fleet.core.change import (
    Change,
    ChangeProgress,
    GroupStep,
    Replacement,
    StepProgress,
)
from supervisor.fleet.core.declaration import ConfigScope, Declaration, parse_spec
from supervisor.fleet.core.document import Document, build_empty_document, read_document
from supervisor.fleet.core.group_comparison import (
    Comparison,
    GroupRecord,
    Standing,
    compare_group,
)
from supervisor.fleet.core.group_selection import OpenChange
from supervisor.fleet.core.owner_lookup import list_other_declarations
from supervisor.fleet.core.owners import FLEET_FILE, validate_owner
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.core.proxy_sharing import list_proxy_roles
from supervisor.fleet.core.service_ownership import Memory
from supervisor.fleet.core.service_statuses import CONVERGED
from supervisor.fleet.core.serving_check import Expectation, require_serving
from supervisor.fleet.core.status_types import FleetHost, FleetRevision, FleetService
from supervisor.fleet.group_states import NO_CONFIG, GroupStates
from supervisor.fleet.permits import is_approval_usable
from supervisor.fleet.restore_trial import read_trial
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import NO_REVISION, ConfigId
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.spec.spec import ServiceGroup


def read_view(host: Host, owner: str, say: ProgressCallback = ignore) -> FleetView:
    """Return the present view. An unreadable document counts as empty, so it can be replaced."""
    key = get_declaration_key(validate_owner(owner))
    try:
        document = read_document(host.records, owner)
    except InputError as error:
        say(warning(f"this host ignores the stored declaration: {error}"))
        document = build_empty_document(owner, host.records.history(key)[0].version.major)
    return FleetView(host, document)


class FleetView:
    def __init__(self, host: Host, document: Document) -> None:
        self.host, self.document = host, document
        self.content, self.declaration = document.content, document.content.declaration
        self.states = GroupStates(host, document)
        self.owner = document.owner
        self._records: dict[str, GroupRecord] = {}

    # --- Other owners

    @cached_property
    def other_declarations(self) -> list[Declaration]:
        return list_other_declarations(self.host.records, self.owner)

    def find_rival(self, service: str) -> str | None:
        """Return another owner that declares one of this one's services too."""
        if service not in self.declaration.services:
            return None
        return next(
            (item.owner for item in self.other_declarations if service in item.services), None
        )

    def concerns_host(self, member: FleetHost) -> bool:
        """Return whether a member matters to this owner. The fleet file has the unlisted ones."""
        if member.roles or member.services or member.member_id in self._listed_ids:
            return True
        if member.member_id in self._foreign_ids:
            return False
        return self.owner == FLEET_FILE or member.member_id in self.declaration.former_hosts

    @cached_property
    def _listed_ids(self) -> set[str]:
        return self.declaration.list_member_ids()

    @cached_property
    def _foreign_ids(self) -> set[str]:
        return set[str]().union(*(item.list_member_ids() for item in self.other_declarations))

    def concerns_group(self, group: str) -> bool:
        """Return whether a group matters to this owner. The fleet file has the undeclared ones."""
        if group in self._used_groups:
            return True
        service = group.partition(".")[0]
        is_foreign = any(service in item.services for item in self.other_declarations)
        return self.owner == FLEET_FILE and not is_foreign

    @cached_property
    def _used_groups(self) -> set[str]:
        declaration, groups = self.declaration, set(self.declared_groups)
        specs = [service.parse() for service in declaration.services.values()]
        specs += [
            parse_spec(service.spec)
            for change in self.content.changes
            for service in change.retained_services.values()
        ]
        groups.update(str(spec.service_group) for spec in specs)
        groups.update(bind.group for spec in specs for bind in spec.binds)
        groups.update([PROXY_GROUP] if list_proxy_roles(declaration) else [])
        groups.update([NETWORK_GROUP] if declaration.protection.private_network else [])
        return groups

    # --- Hosts

    @cached_property
    def hosts(self) -> list[FleetHost]:
        hosts = list(
            host_reports.iter_hosts(self.host.records, self.host.ring.members, self.document)
        )
        name_counts = Counter(member.name for member in hosts)
        hosts = [
            replace(member, has_namesake=True) if name_counts[member.name] > 1 else member
            for member in hosts
        ]
        return sorted(hosts, key=lambda member: (member.name, member.member_id))

    @cached_property
    def _hosts_by_service(self) -> dict[str, list[FleetHost]]:
        hosts_by_service: dict[str, list[FleetHost]] = {}
        for member in self.hosts:
            for name in self.declaration.list_services(member.roles):
                hosts_by_service.setdefault(name, []).append(member)
        return hosts_by_service

    def list_assigned(self, name: str) -> list[FleetHost]:
        """Return the reachable hosts that have one of a service's roles."""
        return [member for member in self._hosts_by_service.get(name, ()) if member.is_reachable]

    def list_statuses(self, name: str) -> list[FleetService]:
        """Return a service's status on those of its reachable hosts that can follow the file."""
        return [member.services[name] for member in self.list_assigned(name) if member.is_supported]

    def list_members(self, group: ServiceGroup) -> list[GroupMember]:
        """Return the members that a rollout of a group would update.

        That includes those that come from another group, but not those about to unload the service.
        """
        return self.host.rollouts.declared.list_participants(group, self.host.census)

    def is_stopped(self, group: ServiceGroup) -> bool:
        """Return whether no member runs. One that has just been unloaded is still listed."""
        states = (ServiceState.DRAINING, ServiceState.STOPPING, ServiceState.DOWN)
        return all(member.state in states for member in self.list_members(group))

    def list_group_hosts(self, group: str) -> set[str]:
        """Return the IDs of the reachable hosts that run a group, or are assigned to it."""
        parsed = ServiceGroup.parse(group)
        host_ids = {item.sys.member_id for item in self.list_members(parsed) if item.is_reachable}
        if self.declaration.find_service(group) is not None:
            host_ids.update(member.member_id for member in self.list_assigned(parsed.service))
        return host_ids

    def list_start_statuses(self, group: str) -> dict[str, FleetService]:
        """Return how far each reachable host has come with a group's desired state, by name."""
        parsed, service = ServiceGroup.parse(group), self.declaration.find_service(group)
        if service is None:
            # The file only configures this group, so no host reports on it, and its members count.
            members = self.host.census.reachable_members(parsed)
            return {member.sys.hostname: CONVERGED for member in members}
        roles = set(service.roles)
        return {
            member.label: member.services[parsed.service]
            for member in self.settled_hosts
            if member.is_reachable and member.is_supported and not roles.isdisjoint(member.roles)
        }

    @cached_property
    def settled_hosts(self) -> list[FleetHost]:
        """The hosts, with their own reports checked against what their services do now.

        A service that is reported as converged counts as pending if it has stopped serving, or has
        another version of the configuration than its group.
        """
        expectations = {}
        for name, service in self.declaration.services.items():
            good = self.states.find_good_service(name)
            group = good.group if good is not None else service.parse().service_group
            spec = parse_spec(good.spec) if good is not None else service.parse()
            rollout = self.host.rollouts.get_rollout(service.parse().service_group)
            if rollout and rollout.open and rollout.mark and rollout.target != rollout.base:
                continue  # A rollout to a new state checks the members itself.
            # Once a fleet has changed a group, its rollouts select every member's version.
            has_selected_version = (
                rollout is not None and rollout.mark is not None and rollout.group == group
            )
            expectations[name] = Expectation(
                version=rollout.desired.config if rollout and has_selected_version else None,
                must_serve=spec.should_run and not spec.is_job,
                members=self.host.census.reachable_members(group),
            )
        return require_serving(self.hosts, self.declaration, expectations, self.list_retained())

    def list_concerned_hosts(self) -> list[FleetHost]:
        return list(filter(self.concerns_host, self.settled_hosts))

    def has_hosts(self, group: str) -> bool:
        """Return whether any host runs a group, or is expected to."""
        parsed, service = ServiceGroup.parse(group), self.declaration.find_service(group)
        if service is None:
            return bool(self.list_members(parsed))
        if any(set(host.roles) & set(service.roles) for host in self.declaration.hosts.values()):
            return True
        return bool(self.list_members(parsed) or self.list_assigned(parsed.service))

    # --- Changes

    @cached_property
    def changes(self) -> list[ChangeProgress]:
        """The progress of each change in its present round."""
        return [self._read_present_round(change) for change in self.content.changes]

    @cached_property
    def _steps_by_group(self) -> dict[str, tuple[ChangeProgress, StepProgress]]:
        return {item.step.group: (change, item) for change in self.changes for item in change.steps}

    def list_history(self) -> list[FleetRevision]:
        """Return the latest revisions, oldest first, and say which ones have failed."""
        failed = {progress.change.revision for progress in self.changes if progress.has_failed}
        return [
            replace(entry, has_failed=True) if entry.revision in failed else entry
            for entry in self.document.history
        ]

    def find_command(self, revision: int) -> Command | None:
        """Return the project command that has made a revision, if the history has it."""
        entries = (entry for entry in self.content.entries if entry.revision == revision)
        return next((entry.command for entry in entries), None)

    def find_step(self, group: str) -> tuple[ChangeProgress, StepProgress] | None:
        """Return the progress of the change that has a step for a group, and of that step."""
        return self._steps_by_group.get(group)

    def _read_present_round(self, change: Change) -> ChangeProgress:
        """Return the last round that has begun, or the next one if that is done.

        A later round overwrites the marks of the earlier ones, so only it can tell.
        """
        rounds = change.list_rounds()
        begun = (index for index in range(1, len(rounds)) if self._has_begun(rounds[index]))
        index = max(begun, default=0)
        progress = self._read_change(rounds[index])
        if progress.is_done and index + 1 < len(rounds):
            return self._read_change(rounds[index + 1])
        return progress

    def _has_begun(self, change: Change) -> bool:
        return any(self._read_state(step).state is not StepState.WAITING for step in change.steps)

    def _read_change(self, change: Change) -> ChangeProgress:
        steps = tuple(map(self._read_state, change.steps))
        trial = read_trial(self.host, change.restore)
        progress = ChangeProgress(change, steps, change.list_renames(self.declaration), trial)
        if progress.is_done:  # The rest costs a pass over the hosts, and no longer matters.
            return progress
        return replace(progress, steps=tuple(map(self._add_group_facts, steps))).hold_servers()

    def _read_state(self, step: GroupStep) -> StepProgress:
        """Read a step's state from its group's mark. Without its mark, a step has not begun."""
        group = ServiceGroup.parse(step.group)
        rollout = self.host.rollouts.get_rollout(group)
        mark = rollout.settled_mark if rollout is not None else None
        state, reason, is_cancelled = StepState.WAITING, "", False
        if rollout is not None and mark is not None and mark.step_id == step.id:
            state, reason, is_cancelled = mark.state, mark.reason, mark.is_cancelled
            progress = self.host.rollouts.progress(rollout) if rollout.open else None
            # A rollback halts if the old state fails too. It may never end, so the step counts as
            # failed at once, and does not delay the other groups.
            if state is StepState.RUNNING and progress is not None and progress.is_rollback_halted:
                state, reason = StepState.FAILED, progress.describe_rollback_cause()
            elif state is StepState.RUNNING and progress is not None and progress.is_rolling_back:
                return StepProgress(step=step, state=state, is_rolling_back=True)
        return StepProgress(step=step, state=state, reason=reason, is_cancelled=is_cancelled)

    def _add_group_facts(self, progress: StepProgress) -> StepProgress:
        """Add whether the group has hosts, and whether it has left the step's base.

        A step that is DONE counts as FAILED if an operator has put its group back on the base.
        """
        step, group = progress.step, ServiceGroup.parse(progress.step.group)
        version = self.states.get_good_state(group).config
        rollout = self.host.rollouts.get_rollout(group)
        has_left_base = version not in (None, NO_REVISION, step.base_config.version)
        # The group's last rollout is the step's, or a later one that changes nothing and only lets
        # a member catch up with the step's version.
        is_own_rollout = rollout is not None and (
            rollout.id == step.id
            or (rollout.target == rollout.base and version == step.config.version)
        )
        # A step `is_ahead` if an unfinished earlier change had already changed the group.
        if progress.state is StepState.FAILED and not (is_own_rollout or step.is_ahead):
            has_left_base = False  # An operator has changed the group since the failure.
        changes_version = step.config.version != step.base_config.version
        is_back_on_base = changes_version and version == step.base_config.version
        if progress.state is StepState.DONE and is_back_on_base:  # The others must return too.
            progress = replace(progress, state=StepState.FAILED, reason="was rolled back by hand")
        return replace(progress, has_hosts=self.has_hosts(step.group), has_left_base=has_left_base)

    def is_overtaken(self, step: GroupStep) -> bool:
        """Return whether a running group was configured by hand after a step was published."""
        group = ServiceGroup.parse(step.group)
        current = self.states.get_current_config(group)
        # The version is newer than all that the step has seen, and no apply has stored it.
        is_manual = current.version > step.newest_version and not current.is_declared
        return is_manual and bool(self.list_members(group))

    def list_retained(self) -> set[str]:
        """Return the services that no host may unload yet."""
        incomplete = (progress.change for progress in self.changes if not progress.is_complete)
        return {name for change in incomplete for name in change.retained_services}

    def list_changes_retaining_authority(self) -> list[ChangeProgress]:
        """Return the changes that must complete before the hosts switch to a staged CA."""
        return [
            progress
            for progress in self.changes
            if progress.change.retains_authority and not progress.is_complete
        ]

    @cached_property
    def replacements(self) -> list[Replacement]:
        """The retained services whose places others take. service_replacements.py has the rules."""
        if not any(change.retained_services for change in self.content.changes):
            return []  # This spares each start of a service the states of all steps.
        return [item for progress in self.changes for item in progress.list_replacements()]

    def list_withdrawn(self) -> set[str]:
        return {item.successor for item in self.replacements if item.is_withdrawn}

    def list_own_services(self, memory: Memory) -> set[str]:
        """Return the services of this host's roles, and the retained ones that it must run.

        An instance that launches during a change also runs what a rollback would need. A service
        with a successor is needed only once the change has failed.
        """
        roles = self.declaration.list_roles(self.host.sys.member_id, memory.claimed_roles)
        names = set(self.declaration.list_services(roles))
        for progress in (progress for progress in self.changes if not progress.is_complete):
            for name, service in progress.change.retained_services.items():
                is_needed = not set(service.roles).isdisjoint(memory.claimed_roles)
                if service.successors:
                    is_needed = progress.has_failed and (is_needed or name in memory.services)
                if is_needed:
                    names.add(name)
        return names

    def is_holding(self, progress: ChangeProgress) -> bool:
        """Return whether a failed change keeps the fleet from matching the file."""
        change = progress.change
        if not progress.has_failed:
            return False
        if change.list_removals():
            return True
        return any(self.compare(step.group).standing is Standing.UNDONE for step in change.steps)

    @property
    def has_pending_change(self) -> bool:
        """Whether a change has yet to succeed, so that the removal of access must wait."""
        return any(
            self.is_holding(progress) if progress.has_failed else not progress.is_complete
            for progress in self.changes
        )

    def list_open_changes(self) -> list[OpenChange]:
        """Return the changes that the next revision must continue, or replace with its own."""
        return [
            self._summarize(progress)
            for progress in self.changes
            if not progress.is_done
            and (not progress.has_failed or self.is_holding(progress) or progress.list_actions())
        ]

    def _summarize(self, progress: ChangeProgress) -> OpenChange:
        """Describe a change for the planner. It has expired if a step can no longer begin."""
        begun_states = (StepState.STARTING, StepState.RUNNING, StepState.DONE)
        waiting = [item.step for item in progress.steps if item.state is StepState.WAITING]
        return OpenChange(
            id=progress.change.id,
            groups=tuple(step.group for step in progress.change.steps),
            begun_groups=tuple(
                item.step.group
                for item in progress.steps
                if item.state in begun_states or item.must_return or item.step.is_addition
            ),
            removals=tuple(progress.change.list_removals()),
            has_failed=progress.has_failed,
            # In a locked ring, a step needs its approval, the operator's advance signature.
            is_expired=not progress.has_failed
            and any(
                self.is_overtaken(step) or not is_approval_usable(self.host, step)
                for step in waiting
            ),
        )

    # --- Groups

    @cached_property
    def declared_groups(self) -> frozenset[str]:
        return frozenset(self.declaration.list_groups())

    def compare(self, group: str) -> Comparison:
        return compare_group(self.read_record(group))

    def read_record(self, group: str) -> GroupRecord:
        """Return a group's declared and current settings, and the state of its step."""
        if group not in self._records:
            self._records[group] = self._read_record(group)
        return self._records[group]

    def _find_current_spec(self, name: str) -> str | None:
        """Return a service's spec, or None if it has never been declared or has been removed."""
        spec = self.states.find_current_spec(name)
        if spec is None or name in self.declaration.services or name in self.list_retained():
            return spec
        return None if self.is_stopped(parse_spec(spec).service_group) else spec

    def _read_record(self, name: str) -> GroupRecord:
        group, declaration = ServiceGroup.parse(name), self.declaration
        service, configs = declaration.find_service(name), self.host.group_configs
        version = declaration.config_versions.get(name, NO_REVISION)
        declared_id = ConfigId(version, declaration.config_hashes.get(name, ""))
        change, progress = self.find_step(name) or (None, None)
        has_failed = change is not None and change.has_failed
        unfinished_states = (StepState.WAITING, StepState.RUNNING)
        is_unfinished = progress is not None and progress.state in unfinished_states
        awaits_round = change is not None and not has_failed and change.change.has_later_step(name)
        is_addition = progress is not None and progress.step.is_addition
        is_addition = is_addition and group.service not in self.list_withdrawn()
        statuses = self.list_statuses(group.service) if service is not None else []
        return GroupRecord(
            scope=declaration.config_scopes.get(name, ConfigScope()),
            declared_spec=service.spec if service is not None else None,
            declared_version=version,
            declared_config=configs.find(group, declared_id) if version else NO_CONFIG,
            current_spec=self._find_current_spec(group.service),
            current_config=self.states.get_current_config(group),
            earlier_configs=[item for item in configs.list_stored(group) if item.version < version],
            # An addition, which starts a new group, goes on even if its change has failed.
            is_changing=awaits_round or (is_unfinished and (is_addition or not has_failed)),
            is_in_failed_change=has_failed,
            is_returning=has_failed and progress is not None and progress.is_unsettled,
            has_outdated_hosts=any(status.is_outdated for status in statuses),
        )
