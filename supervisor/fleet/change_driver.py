"""Take the actions that are due for the fleet's changes, in this host's groups.

A change applies one edit of the file, with a step for each affected group. If an edit updates `db`
and then `web`, the hosts of `db` BEGIN its rollout, and those of `web` BEGIN theirs once that is
done. If `web` fails, `db` gets a RETURN.

    BEGIN     Start the step's rollout.
    WATCH     Let the running rollout skip the retired hosts that are unreachable.
    CONFIRM   Record whether a group has started that no rollout checks, such as a new service.
    CANCEL    Abort the running rollout, because another step has failed.
    RETURN    Start a rollout back to the state from before the edit.

Every host of a group may act for it, so a change continues without the host that published it.
The hosts try in the order of their IDs. If two write at once, the ring keeps one of two rollouts
with the same ID. A host that cannot take an action publishes the *obstacle* as a fact.

A step begins only once all members of its group follow the revision. They then trust its keys, and
none of them runs a version of Stead that would switch to only a part of the step.

A *mark* in the group's rollout document records the step's state, and the revision that its writer
followed. A *retired* host is one that the file has removed, and that claims no role.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, assert_never

from steadlib.errors import ConflictError, DeniedError, InputError, SteadError
from steadlib.listing import summarize_names
from steadlib.version import UPGRADE_THROUGH_OLDEST
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.fleet.core.apply_outcome import PATIENCE_S
from supervisor.fleet.core.change import ChangeProgress, StepAction, StepProgress
from supervisor.fleet.core.document import pack, read_document
from supervisor.fleet.core.host_reports import OBSTACLES_FACT
from supervisor.fleet.core.owners import name_fact
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.core.service_statuses import build_blocked, build_pending
from supervisor.fleet.core.start_verdict import Start, judge_start
from supervisor.fleet.core.status_types import Convergence, FleetService
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.memory_file import Memories, MemoryFile
from supervisor.fleet.owner_parts import OwnerParts
from supervisor.fleet.step_rollouts import StepRollouts
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.permits import lacks_permit

POLL_S: Final = 0.5  # The interval between checks while one of this host's groups has an action.
TAKEOVER_S: Final = 3.0  # How long each host has for an action, before the next one tries too.
RETRY_S: Final = 5.0  # The delay after an error, such as a package that the depot lacks.
JOIN_S: Final = 60.0  # How long a rollout waits for new hosts to join the group.
DONE_KEPT: Final = 16  # The number of successful changes that a host remembers.


class ChangeDriver(HostPart):
    """The driver of the changes of one owner, whose memory it gets."""

    def __init__(self, host: Host, memory: MemoryFile) -> None:
        self._host, self._memory = host, memory
        # The next three are keyed by the ID of a step and its action.
        self._due_since: dict[tuple[str, StepAction], float] = {}
        self._retry_at: dict[tuple[str, StepAction], float] = {}
        self._obstacles: dict[tuple[str, StepAction], FleetService] = {}
        self._failing_since: dict[str, float] = {}  # By the ID of a step.

    def facts(self) -> Mapping[str, bytes]:
        obstacles = {step_id: status for (step_id, _), status in self._obstacles.items()}
        return {name_fact(OBSTACLES_FACT, self._memory.owner): pack(obstacles)} if obstacles else {}

    async def run(self) -> None:
        host = self._host
        changes = ChangeWatch(host.sync.services_notified)
        while not host.shutdown_reason:
            changes.consume_if_due()
            facts = self.facts()
            if host.sync.is_initial_sync_complete and not host.sync.waiting_reason:
                await self._take_actions()
            if self.facts() != facts:
                host.ring.publish()
            await changes.wait_until_due(clock.now() + POLL_S if self._due_since else None)

    def _read_view(self) -> FleetView | None:
        """Return the view, unless this host has nothing to do for any change."""
        try:
            document = read_document(self._host.records, self._memory.owner)
        except InputError:
            return None
        content = document.content
        # The ancestry identifies a revision. The host must have processed this one before it acts.
        is_followed = content.ancestry == self._memory.current.ancestry
        if not content.changes or not is_followed or self._host.ring.departure_reason:
            return None
        return FleetView(self._host, document)

    async def _take_actions(self) -> None:
        """Try each due action of this host's groups, once the hosts ahead of it have had time."""
        view = self._read_view()
        due = {}
        for change in view.changes if view is not None else ():
            assert view is not None
            actions = self._list_actions(view, change)
            for progress in change.steps:
                action = actions.get(progress.step.group)
                if action is not None and self._belongs_to(view, progress):
                    due[progress.step.id, action] = change, progress
        self._forget_all_but(set(due))
        for key, (change, progress) in due.items():
            view = self._read_view()  # An earlier action may have taken a while.
            if view is None or view.find_step(progress.step.group) != (change, progress):
                continue  # The step has moved on since.
            turn_at = self._due_since.setdefault(key, clock.now())
            turn_at += TAKEOVER_S * self._count_hosts_ahead(view, progress)
            if clock.now() >= max(turn_at, self._retry_at.get(key, 0.0)):
                _, action = key
                await self._try_action(view, change, progress, action)

    def _list_actions(self, view: FleetView, change: ChangeProgress) -> dict[str, StepAction]:
        """Return the due actions that may need a write.

        A change that this host has seen succeed is never undone, whatever a mark says later. Only
        restored data can still take it along, if the restore's lead was cut off during the trial.
        """
        memory, change_id = self._memory.current, change.change.id
        if change.is_done and change_id not in memory.done_changes:
            with suppress(SteadError):
                self._memory.save(done_changes=(*memory.done_changes, change_id)[-DONE_KEPT:])
        if (
            change.has_failed
            and change_id in memory.done_changes
            and not change.restore_trial.failure
        ):
            return {}
        return {
            group: action
            for group, action in change.list_actions().items()
            if action is not StepAction.WATCH or self._list_lost(view, change)
        }

    def _forget_all_but(self, keys: set[tuple[str, StepAction]]) -> None:
        for table in (self._due_since, self._retry_at, self._obstacles):
            for key in table.keys() - keys:
                del table[key]
        for step_id in self._failing_since.keys() - {step_id for step_id, _ in keys}:
            del self._failing_since[step_id]

    def _list_lost(self, view: FleetView, change: ChangeProgress) -> dict[bytes, str]:
        """Return the hosts without which a rollout continues, each with the reason.

        A project's variables and rollbacks must work during an outage. A host that has seen the
        change is still awaited, because the change may be what has brought it down.
        """
        lost, revision = {}, change.change.revision
        if view.find_command(revision) in (Command.SET, Command.ROLLBACK):
            lost = {
                bytes.fromhex(host.member_id): "it was unreachable before the change"
                for host in view.hosts
                if not host.is_reachable and host.revision < revision
            }
        return lost | dict.fromkeys(self._memory.current.retired_hosts, "it has left the file")

    def _belongs_to(self, view: FleetView, progress: StepProgress) -> bool:
        host, group = self._host, progress.step.group
        if view.find_rival(progress.step.service) is not None or lacks_permit(host.ring, group):
            return False
        return host.sys.member_id in view.list_group_hosts(group)

    def _count_hosts_ahead(self, view: FleetView, progress: StepProgress) -> int:
        return sorted(view.list_group_hosts(progress.step.group)).index(self._host.sys.member_id)

    async def _try_action(
        self, view: FleetView, change: ChangeProgress, progress: StepProgress, action: StepAction
    ) -> None:
        key = progress.step.id, action
        obstacle = self._find_obstacle(view, progress, action)
        if obstacle is None:
            try:
                await self._take_action(view, change, progress, action)
            except DeniedError:  # A locked ring no longer accepts the step's advance signature.
                reason = "has changed since the operator signed this step, or the signer has left"
                hint = "revert the edit" if change.has_failed else "apply the file again"
                obstacle = build_blocked(reason, hint)
            except SteadError as error:
                # A stale write means that another host was faster, which is no obstacle.
                if not (isinstance(error, ConflictError) and "stale" in error.data):
                    obstacle = build_blocked(str(error), error.next)
            if obstacle is not None:
                self._retry_at[key] = clock.now() + RETRY_S
        if obstacle is None:
            self._obstacles.pop(key, None)
        else:
            self._obstacles[key] = obstacle

    def _find_obstacle(
        self, view: FleetView, progress: StepProgress, action: StepAction
    ) -> FleetService | None:
        """Return why an action must wait, or None. Only a *blocked* one needs an operator."""
        host, group = self._host, ServiceGroup.parse(progress.step.group)
        rollout = host.rollouts.get_rollout(group)
        if rollout and rollout.mark and rollout.mark.is_newer_than(view.document.revision):
            return build_pending("waiting for a newer revision of the fleet")
        if action is StepAction.WATCH:
            return self._find_starting_successors(view, progress)
        if action not in (StepAction.BEGIN, StepAction.RETURN):
            return None
        # This host ignores a stored rollout that is older than the state that it runs.
        if reason := host.rollouts.describe_outdated(group):
            return build_blocked(reason, f"stead rollout status {group}")
        if host.rollouts.must_queue_requests(group):
            return build_pending("waiting for an earlier rollout to roll back")
        if action is StepAction.RETURN:
            return None
        if view.is_overtaken(progress.step):
            return build_blocked("was configured by hand after the apply", "apply the file again")
        return self._find_unready_hosts(view, progress)

    def _find_starting_successors(
        self, view: FleetView, progress: StepProgress
    ) -> FleetService | None:
        """Return an obstacle while the service's new hosts are starting.

        A rollout that skipped a lost host before its replacement serves would reduce capacity.
        """
        group = ServiceGroup.parse(progress.step.group)
        rollout = self._host.rollouts.get_rollout(group)
        # The roster lists the members that the rollout updates.
        roster = {entry.id.hex() for entry in rollout.roster} if rollout is not None else set()
        starting = [
            member.name
            for member in view.list_assigned(group.service)
            if member.member_id not in roster
            and member.services[group.service].state is Convergence.PENDING
            and not member.services[group.service].is_blocked
        ]
        if starting and view.declaration.find_service(progress.step.group) is not None:
            return build_pending(f"waiting for {summarize_names(starting)} to start")
        return None

    def _find_unready_hosts(self, view: FleetView, progress: StepProgress) -> FleetService | None:
        """Return an obstacle if a host is too old, lacks the revision, or has yet to join."""
        group = ServiceGroup.parse(progress.step.group)
        member_ids = {member.sys.member_id for member in view.list_members(group)}
        members = [member for member in view.hosts if member.member_id in member_ids]
        if too_old := [member.name for member in members if not member.is_supported]:
            reason = f"waiting for an upgrade of Stead on {summarize_names(too_old)}"
            return build_blocked(reason, UPGRADE_THROUGH_OLDEST)
        late = [member.name for member in members if member.is_reachable and not member.is_current]
        if late:
            return build_pending(f"waiting for {summarize_names(late)} to follow the revision")
        # New hosts of a running group get JOIN_S to become members, so the rollout includes them.
        joining = [
            member.name
            for member in view.list_assigned(group.service)
            if member.member_id not in member_ids
            and member.services[group.service].state is Convergence.PENDING
            and not member.services[group.service].is_blocked
        ]
        waited_s = clock.now() - self._due_since[progress.step.id, StepAction.BEGIN]
        if members and joining and waited_s < JOIN_S and not progress.step.is_addition:
            return build_pending(f"waiting for {summarize_names(joining)} to join the group")
        return None

    async def _take_action(
        self, view: FleetView, change: ChangeProgress, progress: StepProgress, action: StepAction
    ) -> None:
        rollouts = StepRollouts(view, change.change, progress.step)
        match action:
            case StepAction.BEGIN:
                await rollouts.begin()
            case StepAction.WATCH:
                await rollouts.skip_lost(self._list_lost(view, change))
            case StepAction.CONFIRM:
                await self._confirm(view, change, progress, rollouts)
            case StepAction.CANCEL:
                await rollouts.cancel(change.describe_failure())
            case StepAction.RETURN:
                await rollouts.undo(change.describe_failure(), progress)
            case _:
                assert_never(action)

    async def _confirm(
        self,
        view: FleetView,
        change: ChangeProgress,
        progress: StepProgress,
        rollouts: StepRollouts,
    ) -> None:
        """Record that a group has started, or that it has kept failing to."""
        step, is_successor = progress.step, change.adds_successor(progress)
        verdict = judge_start(view.list_start_statuses(step.group), needs_all=is_successor)
        patience_s = 0.0 if is_successor else PATIENCE_S  # It does the former service's work.
        if verdict.start is Start.SUCCEEDED:
            await rollouts.record(StepState.DONE)
            return
        now = clock.now()
        if verdict.start is not Start.FAILING or verdict.may_recover:
            self._failing_since.pop(step.id, None)
        elif now - self._failing_since.setdefault(step.id, now) >= patience_s:
            await rollouts.record(StepState.FAILED, verdict.reason)
            return
        # Hosts that are still starting, or forming a cluster, have until the group's deadline.
        service = view.declaration.find_service(step.group)
        waited_s = now - self._due_since[step.id, StepAction.CONFIRM]
        is_overdue = service is not None and waited_s >= service.parse().policy.deadline_s
        if is_overdue and (reason := verdict.reason or self._describe_crashes(step.group)):
            await rollouts.record(StepState.FAILED, reason)

    def _describe_crashes(self, group: str) -> str:
        """Return the failure of one member, if no member of a group serves."""
        census = self._host.census
        for member in () if census.serving_members(group) else census.reachable_members(group):
            if member.failure is not None:
                return f"failed on {member.sys.hostname}: {member.failure.reason}"
        return ""


class ChangeDrivers(OwnerParts[ChangeDriver]):
    name = "fleet changes"

    def __init__(self, host: Host, memories: Memories) -> None:
        super().__init__(host, lambda owner: ChangeDriver(host, memories.get(owner)))
