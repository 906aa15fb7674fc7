"""Carry out this host's part in the rollouts of its service groups.

A rollout moves a service group from its base (the last good state) to a target. The driver calls
`decide` (see core/decide.py), and then persists, publishes and executes each step. Steps are
published as facts, which are ring records that only this host writes. Journal entries about
rollouts keep the older kind "change".

- A step is written to disk before it is published or executed. After a restart, its action is
  repeated until it succeeds.
- Any member may close a rollout or skip a member. Compare-and-set accepts one such write, and the
  other members retry later.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from steadlib.errors import ConflictError, LimitError, SteadError, with_next
from steadlib.limits import ROLLOUT_OBSERVER_POLL_S, ROLLOUT_POLL_S
from supervisor.base import clock
from supervisor.base.condition import IDLE_POLL_S, ChangeWatch, wait_for_event
from supervisor.base.part import HostPart
from supervisor.cluster.rollout import member_store
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.closing import build_handover_revision, build_revision
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.joining import choose_first_state
from supervisor.cluster.rollout.core.outdated import StoredState
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.proposal import (
    MemberTooOldError,
    find_common_state,
    find_desired_state,
    is_follow_up_urgent,
)
from supervisor.cluster.rollout.core.status import assess_rollout
from supervisor.cluster.rollout.core.steps import ACTIVE_STEPS
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.cluster.rollout.core.transitions import (
    apply_decision,
    mark_withdrawn,
    refresh_report,
)
from supervisor.cluster.rollout.left_out import NO_PERMIT, list_left_out
from supervisor.cluster.rollout.member import LocalMember, await_clients
from supervisor.cluster.rollout.observed import EMPTY_VIEW, REPORT_FACT_PREFIX, ObservedRollouts
from supervisor.cluster.rollout.proposer import Proposer
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, ServiceState
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.ring import permits
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.model.cloud import InstanceLifecycle
    from supervisor.service.host import HostResources
    from supervisor.service.host_interfaces import CensusSyncPort
    from supervisor.service.instance import Service

# The maximum number of decisions per pass. A rollout has fewer steps than this.
DECISIONS_PER_PASS = 12
INITIAL_SYNC_TIMEOUT_S = 60.0  # How long to wait for the ring's records before the first decision.

AFTERMATH_S: Final = 60.0  # The time in which the clients of an updated group follow it.


class RolloutDriver(HostPart):
    """The background task that drives this host through its groups' rollouts."""

    name = "rollouts"

    def __init__(
        self,
        host: HostResources,
        sync: CensusSyncPort,
        observed: ObservedRollouts,
        proposer: Proposer,
        lifecycle: InstanceLifecycle,
    ) -> None:
        self.host = host
        self.observed = observed
        self.proposer = proposer
        self.own_member_id = observed.own_member_id
        self._sync = sync
        self._lifecycle = lifecycle
        self.local_members: dict[ServiceGroup, LocalMember] = {}  # This host's state in each group.
        self.last_errors: dict[ServiceGroup, str] = {}  # The last error reported for each group.
        self._error_boundary = LoopErrorBoundary(host, "running the rollout")
        self._wakeup = host.rollout_wakeup

    # Methods called by other components

    def facts(self) -> dict[str, bytes]:
        """Return this member's reports as ring facts."""
        return {
            f"{REPORT_FACT_PREFIX}{group}": member.local_state.report.body()
            for group, member in self.local_members.items()
            if member.local_state.report.rollout_id
        }

    def get_role(self, group: ServiceGroup) -> RolloutRole:
        """Return this host's part in a group's rollout."""
        member = self.local_members.get(group)
        if member is not None and member.local_state.report.step in ACTIVE_STEPS:
            return RolloutRole.SWITCHING
        rollout = self.observed.get_rollout(group)
        if rollout is None or not rollout.open:
            return RolloutRole.NONE
        return RolloutRole.DUE if member is not None and member.is_due else RolloutRole.IDLE

    def follows_rollouts(self, spec: ServiceSpec) -> bool:
        """Return whether rollouts select the configuration of a service."""
        return spec.strategy is Strategy.ROLLING or self.observed.is_fleet_group(spec.service_group)

    def is_fleet_group(self, group: ServiceGroup) -> bool:
        return self.observed.is_fleet_group(group)

    def is_changed_by_fleet(self, group: ServiceGroup) -> bool:
        """Return whether a fleet's group is in a rollout, or has only just finished one."""
        rollout = self.observed.get_rollout(group)
        if rollout is None or rollout.mark is None or rollout.target == rollout.base:
            return False
        return rollout.open or clock.wall() - rollout.ended_at < AFTERMATH_S

    def list_quarantined(self, group: ServiceGroup) -> list[tuple[Ident, str, bool]]:
        """Return each quarantined release, its reason and whether it has failed, oldest first."""
        rollout = self.observed.get_rollout(group)
        entries = rollout.quarantine if rollout else ()
        return [(entry.release, entry.reason, entry.has_failed) for entry in entries]

    def describe_outdated(self, group: ServiceGroup) -> str:
        return self.observed.describe_outdated(group)

    def on_failure(self, service: Service, reason: str, *, log_command: str = "") -> None:
        """Record that a local service has crashed or become unhealthy.

        `log_command` shows the failure's output. It is added to the reason if the group belongs to
        a fleet, because only this host knows which log has that output.
        """
        member = self.local_members.get(service.spec.service_group)
        rollout = self.observed.get_rollout(service.spec.service_group)
        if log_command and rollout is not None and rollout.mark is not None:
            reason += f"; for its output, run {log_command}"
        if member is not None and member.record_failure(reason):
            self._wakeup.set()

    def find_first_state(self, spec: ServiceSpec) -> RolloutTarget:
        """Return the state in which a new service joins its group, based on known members."""
        group = spec.service_group
        others = [
            member
            for member in self.proposer.candidates(group)
            if member.id != self.own_member_id and member.health <= MemberHealth.SUSPECT
        ]
        has_predecessors = bool(self.observed.declared.list_leaving(group))
        rollout = self.observed.get_rollout(group)
        return choose_first_state(spec, rollout, others, has_predecessors=has_predecessors)

    def check_stored_rollouts(self) -> None:
        """Compare each service with its stored rollout. Call this before the ring starts."""
        for service in self.host.services.values():
            group = service.spec.service_group
            if (rollout := self.observed.get_rollout(group)) is None:
                continue
            with self._error_boundary.guard(group.service):
                stored = StoredState(
                    member=self.own_member_id,
                    local_state=member_store.read(self.host.settings.rollouts_dir, group),
                    rollout_id=rollout.id,
                    config=service.records.current.pin,
                )
                self.observed.ignore_if_outdated(group, stored)

    def before_start(self, service: Service) -> None:
        """Give a service its group's last good state just before it starts.

        This applies even if a newer release is installed on this host.
        """
        self.observed.declared.before_start(service)
        group = service.spec.service_group
        is_new = service.spec.should_run and service.records.current.choice is None
        state = self.find_first_state(service.spec) if is_new else ANY_STATE
        # A pinned service stays new until its release is installed, and each switch repeats this.
        if state.release is not None or state.config not in (None, service.records.current.pin):
            self._apply_desired_state(service, group, state)
        kept = self.observed.find_kept_state(group)
        if kept is not None and kept.config != service.records.current.pin:
            self._apply_desired_state(service, group, kept)  # It has been in another group.
        # Decide once before the start, so that the service does not start in an outdated state.
        rollout, read_error = self.observed.read(group)
        if rollout is not None and not read_error:
            member = self.get_local_member(group)
            view = self.observed.view(group)
            inputs = member.collect_inputs(rollout, clock.now())
            decision = decide(rollout, inputs, view)
            if decision.action is RolloutAction.WITHDRAW_AFTER_ABSENCE:
                new_state = apply_decision(decision, rollout, inputs)
                if new_state is not None and member.save(new_state):
                    decision = decide(rollout, member.collect_inputs(rollout, clock.now()), view)
            if decision.action is RolloutAction.CATCH_UP:
                self._catch_up(member, rollout)
            elif decision.action is RolloutAction.SWITCH_BACK and inputs.is_restarting_base:
                self._switch(member, service, decision)

    async def forget(self, group: ServiceGroup) -> None:
        """Delete a group's last rollout, so that its result no longer applies."""
        member_store.forget(self.host.settings.rollouts_dir, group)
        self.local_members.pop(group, None)
        if self.observed.get_rollout(group) is not None:
            await self.host.ring.put(document.key_of(group), body=None, expect=None)

    def get_local_member(self, group: ServiceGroup) -> LocalMember:
        if group not in self.local_members:
            member = LocalMember(self.host, self._sync, group, self.observed, self._lifecycle)
            self.local_members[group] = member
            if (step := member.local_state.report.step) in ACTIVE_STEPS:
                self._write_journal(
                    member,
                    f"resuming the rollout to {member.local_state.target}, which was interrupted "
                    f"while this host was {step}",
                )
        return self.local_members[group]

    # The main loop

    async def run(self) -> None:
        """Restore the saved state, then process rollouts until cancelled."""
        with suppress(SteadError, OSError):
            for group in member_store.list_groups(self.host.settings.rollouts_dir):
                self.get_local_member(group)
        await self._sync.wait_for_initial_sync(INITIAL_SYNC_TIMEOUT_S)
        changes = ChangeWatch(self._sync.services_notified)
        while True:
            has_changes = changes.consume_if_due() or self._wakeup.is_set()
            self._wakeup.clear()
            await self._decide_all(find_new=has_changes)
            now = clock.now()
            if self.proposer.has_requests:
                _, idle_s = ROLLOUT_POLL_S
            elif self.observed.needs_polling:
                idle_s = ROLLOUT_OBSERVER_POLL_S / 2
            else:
                idle_s = IDLE_POLL_S
            delays_s = (member.next_check_s(now) for member in self.local_members.values())
            await wait_for_event(self._wakeup, min([idle_s, *delays_s]))

    async def _decide_all(self, *, find_new: bool) -> None:
        """Make and execute the decisions for every group.

        A disk error is reported once and retried, and never stops the supervisor. A host that is
        shutting down keeps its step and resumes it after the restart. If `find_new` is true,
        include groups whose rollouts this host has not joined yet.
        """
        if self.host.shutdown_reason:
            return
        # A rollout that becomes trusted below is new to this host.
        find_new = find_new or bool(self.observed.distrusted)
        with self._error_boundary.guard("rollouts"):
            for group in list(self.observed.distrusted):
                self.observed.trust_if_served(group, self.proposer.candidates(group))
            await self.proposer.process_requests()
            self.observed.track_progress()
        groups = list(self.local_members)
        if find_new:
            services = self.host.services.values()
            loaded = [service.spec.service_group for service in services]
            loaded += filter(None, map(self.observed.declared.find_destination, services))
            groups += [group for group in loaded if self.observed.get_rollout(group) is not None]
        for group in dict.fromkeys(groups):
            with self._error_boundary.guard(group.service):
                await self._decide_group(group)

    async def _decide_group(self, group: ServiceGroup) -> None:
        try:
            await self._skip_unpermitted(self.get_local_member(group))
            await self._decide(self.get_local_member(group))
            member = self.local_members[group]
            self._forget_if_finished(member)
            member.rest_if_finished()
        except (SteadError, OSError) as error:
            if self.last_errors.get(group) != str(error):
                self.host.journal.write(
                    "change",
                    group.service,
                    f"cannot perform this host's rollout step: {error}",
                    group=str(group),
                )
            self.last_errors[group] = str(error)

    async def _skip_unpermitted(self, member: LocalMember) -> None:
        """Continue without the members of the roster that have no permit."""
        ring, group, now = self.host.ring, str(member.group), clock.now()
        rollout = self.observed.get_rollout(member.group) if ring.lock.is_locked else None
        if rollout is None or not rollout.open or permits.lacks_permit(ring, group):
            member.permit_watch.reset()
            return
        reports = self.observed.view(member.group).reports
        silent_ids = (entry.id for entry in rollout.roster if entry.id not in reports)
        overdue = member.permit_watch.list_overdue(ring, group, silent_ids, now)
        if overdue and member.claim_write(now):
            revision = rollout
            for member_id in overdue:
                revision = revision.with_member_skipped(member_id, NO_PERMIT, absent=False)
            with suppress(ConflictError):  # Another member wrote first.
                await self.proposer.write(revision, over=rollout)

    def _forget_if_finished(self, member: LocalMember) -> None:
        """Delete the local state of a finished rollout if its service has been unloaded."""
        rollout = self.observed.get_rollout(member.group)
        if (
            member.service is None
            and rollout is not None
            and not rollout.open
            and member.local_state.report.step not in ACTIVE_STEPS
        ):
            member_store.forget(self.host.settings.rollouts_dir, member.group)
            del self.local_members[member.group]
            self._sync.publish()

    async def _decide(self, member: LocalMember) -> None:
        """Make and carry out decisions for one group until there is nothing more to do."""
        member.set_due(False)
        if self.host.ring.departure_reason:
            self._withdraw(member)
            return
        # The input to the last decision, if that decision changed nothing.
        unchanged_inputs: MemberInputs | None = None
        for _ in range(DECISIONS_PER_PASS):
            await member.measure_overlap()
            rollout = self.observed.get_rollout(member.group)
            now = clock.now()
            # Other members are irrelevant once the rollout has ended.
            is_open = rollout is not None and rollout.open
            view = self.observed.view(member.group) if is_open else EMPTY_VIEW
            inputs = member.collect_inputs(rollout, now)
            if read_error := self.observed.get_read_error(member.group):
                member.set_decision(
                    RolloutDecision(
                        RolloutAction.WAIT,
                        f"this host cannot read the rollout of {member.group}: {read_error}",
                    )
                )
                return
            decision = self._delay_turn_if_needed(member, rollout, decide(rollout, inputs, view))
            # Log once why this host does not follow its group.
            is_new_reason = decision.reason != member.decision.reason
            if inputs.opt_out_reason and decision.reason == inputs.opt_out_reason and is_new_reason:
                self._write_journal(member, inputs.opt_out_reason)
            member.set_decision(decision)
            new_state = apply_decision(decision, rollout, inputs)
            if new_state is not None:
                if not member.save(new_state):
                    break
                self._sync.publish()
                if decision.action is not RolloutAction.ACKNOWLEDGE:
                    self._write_journal(member, decision.reason, state=str(new_state.report.step))
                self.host.changed.notify_all()
                continue
            unchanged_inputs = inputs if decision.action is RolloutAction.WAIT else None
            if not await self._execute(member, rollout, decision, view, now):
                break
        if member.decision.action is not RolloutAction.PREPARE:
            member.cancel_preparation()
        removal_reason = member.decision.reason if member.decision.out_of_rotation else ""
        has_rotation_changed = self._set_rotation(member, removal_reason)
        self._refresh_report(member, None if has_rotation_changed else unchanged_inputs)

    def _delay_turn_if_needed(
        self, member: LocalMember, rollout: Rollout | None, decision: RolloutDecision
    ) -> RolloutDecision:
        """Replace a decision to switch with WAIT if other work, such as a handover, comes first."""
        is_due = (
            decision.action in (RolloutAction.BEGIN, RolloutAction.REVERT)
            and member.local_state.report.step not in ACTIVE_STEPS
        )
        member.set_due(is_due)
        if is_due and member.service and (blocker := member.service.turn.find_rollout_blocker()):
            return RolloutDecision(RolloutAction.WAIT, blocker)
        is_urgent = rollout is not None and rollout.urgent
        may_delay = decision.action is RolloutAction.BEGIN and not is_urgent
        if may_delay and (delay_reason := self._lifecycle.get_rollout_wait_reason(member.group)):
            return RolloutDecision(RolloutAction.WAIT, delay_reason)
        if is_due and member.service:
            state = member.local_state
            destination = state.target if decision.action is RolloutAction.BEGIN else state.base
            spec = member.find_spec(destination) or member.service.spec
            if may_delay and (wait_reason := await_clients(member.service, destination, spec)):
                return RolloutDecision(RolloutAction.WAIT, wait_reason)
            if wait_reason := member.step_down.advance(member.service, destination, spec):
                return RolloutDecision(RolloutAction.WAIT, wait_reason)
        return decision

    def _withdraw(self, member: LocalMember) -> None:
        withdrawn = mark_withdrawn(member.local_state, "the host has left the ring")
        if withdrawn != member.local_state:
            member.save(withdrawn)

    def _set_rotation(self, member: LocalMember, reason: str) -> bool:
        """Take the service out of rotation, or put it back if the given reason is empty.

        Return whether anything changed.
        """
        service = member.service
        if service is None or bool(reason) is bool(service.out_of_rotation_reason):
            return False
        self._write_journal(member, f"out of rotation: {reason}" if reason else "back in rotation")
        service.take_out_of_rotation(reason)
        self._sync.publish()
        return True

    def _write_journal(self, member: LocalMember, reason: str, state: str = "") -> None:
        fields = {"state": state} if state else {}
        self.host.journal.write(
            "change", member.group.service, reason, level=None, group=str(member.group), **fields
        )

    def _refresh_report(self, member: LocalMember, inputs: MemberInputs | None) -> None:
        """Publish changes to the report other than its step.

        `inputs` is this member's current state, if the caller already has it.
        """
        if not member.local_state.report.rollout_id:
            return
        rollout = self.observed.get_rollout(member.group)
        now = clock.now()
        local_state = member.local_state
        if inputs is None:
            inputs = member.collect_inputs(rollout, now)
        if member.refresh(refresh_report(local_state, inputs, rollout), now):
            self._sync.publish()

    async def _execute(
        self,
        member: LocalMember,
        rollout: Rollout | None,
        decision: RolloutDecision,
        view: View,
        now: float,
    ) -> bool:
        """Execute an action that is not a step, and return whether to decide again now."""
        service = member.service
        match decision.action:
            case RolloutAction.PREPARE if (
                rollout is not None and service is not None and decision.state is not None
            ):
                member.prepare(service, decision.state, rollout)
                return False
            case RolloutAction.SWITCH | RolloutAction.SWITCH_BACK if service is not None:
                return self._switch(member, service, decision)
            case RolloutAction.CATCH_UP if rollout is not None and service is not None:
                state = service.machine.state
                if (
                    state not in UP_STATES
                    and state not in BACKOFF_STATES
                    and state is not ServiceState.DOWN
                ):
                    return False  # The service is starting with the state from `before_start`.
                return self._catch_up(member, rollout)
            case RolloutAction.FOLLOW_UP if rollout is not None and member.claim_write(now):
                try:
                    await self._follow_up(member, rollout, decision.reason)
                except (MemberTooOldError, LimitError) as error:
                    member.set_error(with_next(error))
                except SteadError:
                    # Another member is proposing the same change, or a later attempt will succeed.
                    pass
                return True
            case (
                RolloutAction.CLOSE
                | RolloutAction.SKIP
                | RolloutAction.ALARM
                | RolloutAction.PAUSE
                | RolloutAction.REORDER
                | RolloutAction.HAND_OVER
            ) if rollout is not None and member.claim_write(now):
                await self._write_group_revision(member, rollout, decision, view)
                return True
            case _:
                return False

    def _switch(self, member: LocalMember, service: Service, decision: RolloutDecision) -> bool:
        """Switch to the target or back to the base, and return whether the switch was saved."""
        if decision.action is RolloutAction.SWITCH:
            destination = member.local_state.target
        else:
            destination = member.local_state.base
        state = destination.with_defaults(member.get_running_state())
        member.forget_observations()
        return self.observed.declared.switch(service, member.group, state, decision.reason)

    async def _follow_up(self, member: LocalMember, rollout: Rollout, reason: str) -> None:
        """Propose a rollout that brings this member to the desired state.

        If all members have moved to the same different state, record that state instead.
        """
        group = member.group
        candidates = self.proposer.candidates(group)
        view = self.observed.view(group)
        common_state = find_common_state(
            rollout, candidates, [entry.id for entry in rollout.roster if view.has_departed(entry)]
        )
        if common_state is None:
            urgent = is_follow_up_urgent(rollout, member.get_running_state())
            await self.proposer.propose(
                group,
                find_desired_state(rollout, candidates),
                by="stead",
                requested=False,
                why=reason,
                head=rollout.handled_head,
                urgent=urgent,
            )
        else:
            proposal_reason = f"all members run {common_state}, which was not deployed by a rollout"
            await self.proposer.propose(
                group,
                common_state,
                by="stead",
                requested=False,
                why=proposal_reason,
                despite=True,
                settled=True,
                head=rollout.handled_head,
            )

    def _catch_up(self, member: LocalMember, rollout: Rollout) -> bool:
        """Switch to the group's desired state, and return whether the switch was saved."""
        service = member.service
        assert service is not None
        member.set_error("")
        desired = find_desired_state(rollout, self.proposer.candidates(member.group))
        state = desired.with_defaults(member.get_running_state())
        return self._apply_desired_state(service, member.group, state)

    def _apply_desired_state(
        self, service: Service, group: ServiceGroup, state: RolloutTarget
    ) -> bool:
        if self.observed.declared.find_spec(service, group, state) is None:
            return False
        self.host.journal.write(
            "change",
            group.service,
            f"switching to {state}, the last good state of {group}",
            level=None,
            group=str(group),
        )
        reason = f"{state} is the last good state of {group}"
        return self.observed.declared.switch(service, group, state, reason)

    async def _write_group_revision(
        self, member: LocalMember, rollout: Rollout, decision: RolloutDecision, view: View
    ) -> None:
        if decision.action is RolloutAction.HAND_OVER:
            progress = RolloutProgress(rollout, self.own_member_id, member.local_state, view)
            # A service that waits for another one would miss its deadline with any target.
            candidates = self.proposer.candidates(member.group, include_waiting=rollout.urgent)
            revision = build_handover_revision(progress, decision, candidates, wall_s=clock.wall())
        else:
            revision = build_revision(
                rollout, decision, self.own_member_id, member.local_state, view, wall_s=clock.wall()
            )
        if revision is None:
            return
        reason = decision.reason
        if revision.result is document.Result.DONE:
            candidates = self.proposer.candidates(member.group)
            left_out = list_left_out(revision, self.host.ring, self._sync.census, candidates)
            revision = replace(revision, left_out=left_out)
            reason = assess_rollout(revision, view, stalled_s=0.0).reason or reason
        try:
            await self.proposer.write(revision, over=rollout)
        except ConflictError:
            pass  # Another member wrote first, so decide again.
        except (SteadError, OSError) as error:
            member.set_error(f"cannot save the rollout decision: {error}")
        else:
            self._write_journal(member, f"{revision.result or decision.action}: {reason}")
