"""Track this host's state in a rollout and observe its service.

A rollout moves a service group from its base (the last good state) to a target. This module only
gathers the input for decisions. core/decide.py makes them, and the class MemberInputs explains each
input.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from steadlib.errors import SteadError
from steadlib.limits import (
    ROLLOUT_MIN_PASSED_CHECKS,
    ROLLOUT_POLL_S,
    ROLLOUT_REASON_MAX,
    ROLLOUT_WRITE_RETRY_S,
    STALL_GRACE_S,
)
from supervisor.base import clock
from supervisor.base.condition import IDLE_POLL_S
from supervisor.base.text import shorten_line
from supervisor.cluster.rollout import member_store
from supervisor.cluster.rollout.core.alarms import find_alarm_blocker
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import ROLLBACK_MODES, Rollout
from supervisor.cluster.rollout.core.proposal import (
    explain_fleet_opt_out,
    explain_opt_out,
    explain_spec_mismatch,
)
from supervisor.cluster.rollout.core.steps import (
    ACTIVE_STEPS,
    LocalState,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import differs_only_in_reason
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.cluster.rollout.left_out import PermitWatch
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.port_gate import PortGate
from supervisor.cluster.rollout.preparation import RolloutPreparation
from supervisor.cluster.rollout.traffic_watch import TrafficWatch
from supervisor.gossip.messages import MemberId
from supervisor.model.groups.census import TurnStep
from supervisor.model.groups.config import NO_REVISION
from supervisor.model.lifecycle.events import UP_STATES, ServiceState
from supervisor.model.lifecycle.health_counter import PASSING_RESULTS
from supervisor.model.lifecycle.stalls import StallAllowance, measure_stall
from supervisor.model.spec.spec import (
    ReconcileAction,
    ServiceGroup,
    ServiceSpec,
    Strategy,
    reconcile,
)
from supervisor.model.spec.update_policy import TrafficCheck
from supervisor.model.spec.windows import explain_closed_windows
from supervisor.model.template_rendering.core.restart_or_reload import (
    FileAction,
    choose_file_action,
)

if TYPE_CHECKING:
    from supervisor.cluster.rollout.traffic_gate import TrafficGate
    from supervisor.model.cloud import InstanceLifecycle
    from supervisor.service.host import HostResources
    from supervisor.service.host_interfaces import CensusSyncPort
    from supervisor.service.instance import Service


# The delay before a switching member publishes a new reason for waiting. Most states during a
# restart are shorter than this.
REASON_DEBOUNCE_S: Final = 0.5
MIGRATION_HOOKS = ("hooks/init", "hooks/release")
HANDOVER_S: Final = 3.0  # The time for the handover and the health checks after a traffic check.


class LocalMember:
    """The local host's persistent state and in-memory observations for one group's rollout."""

    def __init__(
        self,
        host: HostResources,
        sync: CensusSyncPort,
        group: ServiceGroup,
        observed: ObservedRollouts,
        lifecycle: InstanceLifecycle,
    ) -> None:
        self.host = host
        self._sync = sync
        self.group = group
        self._observed = observed
        self._lifecycle = lifecycle
        self.local_state = member_store.read(host.settings.rollouts_dir, group)
        self.step_started_at = clock.now()  # The time at which the current step began.
        self._observed_at = self.step_started_at
        # The time at which the supervisor's last stall ended.
        self._resumed_at: float | None = None
        self._stalls = StallAllowance()
        self._postponed_s = 0.0  # How far stalls have extended the step's deadline.
        # The time since which the service has served in exactly the desired state.
        self.serving_since: float | None = None
        self._checks_at_start = 0  # The health check count at `serving_since`.
        self.failure_reason = ""
        self.preparation: RolloutPreparation | None = None
        self.decision = RolloutDecision(RolloutAction.WAIT, "the supervisor has just started")
        # Whether the rollout's own rules allow this member to begin switching.
        self.is_due = False
        self.last_error = ""  # The reason why the last step could not be saved or carried out.
        self._is_resting = False  # Whether only a change can lead to another decision.
        self._clients_awaited_since = inf
        self._can_overlap = False
        self._next_write_at = 0.0
        self._reason_due_at = 0.0  # When to publish a pending new reason, or 0 if there is none.
        self._restarts_base = self._has_lost_overlap()
        self._gate: TrafficGate | None = None
        self._port_gate: PortGate | None = None
        self._has_stepped_down = False  # Whether it gave up the leadership for the current step.
        self._watch: TrafficWatch | None = None
        self.permit_watch = PermitWatch()
        self.step_down = LeaderStepDown()

    def _has_lost_overlap(self) -> bool:
        """Return whether both processes were lost during a zero-downtime update.

        In such an update, the old instance (the base) serves while the new one starts beside it.
        If the host reboots at that point, the base is started first, and the update begins again.
        """
        service = self.service
        if service is None or self.local_state.report.step is not RolloutStep.SWITCHING:
            return False
        record = service.records.current
        base = self.local_state.base
        has_process = (
            service.run.process.pid is not None or service.run.unadopted_process is not None
        )
        # `record.beside` is set while the old and the new instance run side by side.
        if has_process or record.beside is None:
            return False
        if base.release is None or not self.host.root.package(base.release).is_dir():
            return False
        served = RolloutTarget(record.run.release, record.run.revision, record.run.revision_hash)
        return base.matches(served) and not self.local_state.target.matches(served)

    def _watch_base_restart(self, now: float) -> None:
        """Restart the update once the old instance serves, fails or times out."""
        is_base_serving = (
            self.local_state.base.matches(self.get_running_state())
            and self.is_serving_desired_state()
        )
        if (
            is_base_serving
            or self.failure_reason
            or self._measure_step(now) >= self.local_state.policy.deadline_s
        ):
            self._restarts_base = False
            self._restart_deadline(now)

    def _restart_deadline(self, now: float) -> None:
        self.step_started_at = self._observed_at = now
        self._stalls = StallAllowance()
        self._postponed_s = 0.0

    def _measure_step(self, now: float) -> float:
        """Return the seconds that count towards the deadline of the step."""
        return now - self.step_started_at - self._postponed_s

    def _discount_stall(self, now: float) -> None:
        """Exclude a supervisor stall from the deadline and the health-check period.

        The service must also pass a new health check.
        """
        # A rest counts as a stall, because it may have hidden one.
        stalled_s = measure_stall(now - self._observed_at)
        self._observed_at, self._is_resting = now, False
        if not stalled_s:
            return
        self._resumed_at = now
        deadline = self.step_started_at + self._postponed_s + self.local_state.policy.deadline_s
        self._postponed_s += self._stalls.postpone(deadline, stalled_s, now) - deadline
        service = self.service
        step = self.local_state.report.step
        if service is None or step not in (*ACTIVE_STEPS, RolloutStep.PREPARED):
            return
        service.monitor.check_health_now()
        if self.serving_since is not None:
            self.serving_since = max(self.serving_since, self.step_started_at) + stalled_s
            # Leave one of the required checks outstanding.
            self._checks_at_start = max(
                self._checks_at_start,
                service.machine.checks.count - (ROLLOUT_MIN_PASSED_CHECKS - 1),
            )

    def _measure_warm_up(self, now: float) -> float:
        service = self.service
        if service is None:
            return 0.0
        return service.machine.measure_warm_up(self.step_started_at, now)

    def _measure_remaining_period(self, now: float) -> float:
        """Return how long the new instance must be healthy once it has all the requests."""
        held_s = self._gate.held_s if self._gate is not None else 0.0
        period_s = self.local_state.policy.subtract_warm_up(self._measure_warm_up(now))
        return max(0.0, period_s - held_s)

    def _open_watch(self, service: Service, rollout: Rollout) -> None:
        """Begin to count the responses for a rollout, or resume after a restart."""
        report, member = self.local_state.report, service.published.last_member
        if self._watch is not None and self._watch.service is not service:
            self._close_watch()  # The service has been unloaded and loaded again.
        if self._watch is not None or not rollout.is_same_attempt(report):
            return
        if report.traffic is not None:
            is_needed = not report.traffic.is_final
        else:
            is_routed = member is not None and member.web is not None
            is_update = not self.local_state.target.matches(self.local_state.base)
            is_needed = rollout.open and is_routed and is_update
        if is_needed:
            self._watch = TrafficWatch(
                self.host, service, self._observed, lambda: self.local_state.report
            )

    def _close_watch(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _get_traffic_failure(self) -> str:
        """Return why the responses of all hosts fail this member's update, even after its turn."""
        state = self.local_state
        is_updated = state.report.step in (RolloutStep.SWITCHING, RolloutStep.DONE)
        is_checked = state.policy.traffic_check is not TrafficCheck.OFF
        return self._watch.failure if self._watch and is_updated and is_checked else ""

    def _open_gate(self, service: Service) -> None:
        """Begin the traffic checks of this member's turn if its policy has any."""
        policy = self.local_state.policy
        is_checked = policy.traffic_check is not TrafficCheck.OFF or policy.error_counter
        if is_checked and self._gate is None and not self._restarts_base:
            # Imported lazily because it loads aiohttp.
            from supervisor.cluster.rollout.traffic_gate import TrafficGate

            self._gate = TrafficGate(
                self.host,
                service,
                policy,
                self._watch,
                is_update_running=self._is_update_running,
                get_remaining_period_s=lambda: self._measure_remaining_period(clock.now()),
                list_base_members=self._list_base_members,
            )

    def _open_port_gate(self, service: Service) -> None:
        """Begin to check the service's port, as long as the old instance can be inspected."""
        is_updated = self.local_state.target.matches(self.get_running_state())
        if self._port_gate is None and not is_updated and not self._restarts_base:
            self._port_gate = PortGate(
                self.host,
                service,
                self.local_state.policy,
                is_update_running=self._is_update_running,
                list_removed_services=self._observed.declared.list_removed_services,
                has_stepped_down=self._has_stepped_down,
            )

    def _list_gates(self) -> list[PortGate | TrafficGate]:
        return [gate for gate in (self._port_gate, self._gate) if gate is not None]

    def _get_gate_failure(self) -> str:
        """Return why a gate fails the update. A wrong port is the cause of failed requests."""
        failure = next((gate.failure for gate in self._list_gates() if gate.failure), "")
        if failure and self._port_gate is not None:
            return self._port_gate.problem or failure
        return failure

    def _describe_gate_wait(self) -> str:
        return next((gate.wait_reason for gate in self._list_gates() if gate.wait_reason), "")

    def _list_base_members(self) -> list[str]:
        return [
            member.hex()
            for member, report in self._observed.view(self.group).reports.items()
            if report.running_state is RunningState.BASE and report.step not in ACTIVE_STEPS
        ]

    def _limit_gate(self, gate: TrafficGate, now: float) -> None:
        """End the traffic checks in time for the rest of the turn to meet its deadline."""
        policy = self.local_state.policy
        needed_s = HANDOVER_S
        if not gate.is_checking:  # The new instance has yet to start, or to pass its period.
            needed_s += self._measure_remaining_period(now)
        is_late = self._measure_step(now) + needed_s >= policy.deadline_s
        if gate.wait_reason and is_late:
            gate.give_up()

    def _is_update_running(self) -> bool:
        """Return whether an instance of the target is able to serve requests."""
        service, target = self.service, self.local_state.target
        if service is None or not target.matches(self.get_running_state()):
            return False
        if service.overlap.awaits_handover:
            return service.is_idle and target.release in (None, self.get_started_release())
        return self.is_serving_desired_state()

    @property
    def service(self) -> Service | None:
        service = self.host.services.get(self.group.service)
        if service is None or service.spec.service_group == self.group:
            return service
        is_arriving = self._observed.declared.find_destination(service) == self.group
        return service if is_arriving else None

    def find_spec(self, state: RolloutTarget) -> ServiceSpec | None:
        """Return the spec that the service has in a state, or None if that is not known."""
        service = self.service
        if service is None:
            return None
        return self._observed.declared.find_spec(service, self.group, state)

    @property
    def should_run(self) -> bool:
        """Whether the service should be running on this host."""
        service = self.service
        return (
            service is not None
            and service.spec.should_run
            and not service.is_unloading
            and service.job is None
        )

    def set_decision(self, decision: RolloutDecision) -> None:
        self.decision = decision

    def set_due(self, is_due: bool) -> None:
        self.is_due = is_due

    def set_error(self, error: str) -> None:
        """Record why the last step failed. An empty string clears the error."""
        self.last_error = error

    def record_failure(self, reason: str) -> bool:
        """Record a service failure, and return whether it is the first one."""
        is_first = not self.failure_reason
        self.failure_reason = self.failure_reason or shorten_line(reason, ROLLOUT_REASON_MAX)
        return is_first

    def forget_observations(self) -> None:
        """Reset the observations because the service is moving to another state."""
        self.failure_reason = ""
        self.serving_since = None

    def refresh(self, local_state: LocalState, now: float) -> bool:
        """Update the in-memory state, and return whether to publish it.

        Only a new traffic verdict is saved, because a new supervisor derives the rest. Every host
        reads each report, so a change that affects only the reason is briefly delayed. This avoids
        publishing each transient state of a restart.
        """
        if local_state != self.local_state and differs_only_in_reason(
            self.local_state, local_state
        ):
            self._reason_due_at = self._reason_due_at or now + REASON_DEBOUNCE_S
            if now < self._reason_due_at:
                return False
        changed = local_state != self.local_state
        old, new = self.local_state.report.traffic, local_state.report.traffic
        if old and new and (old.level, old.is_final) != (new.level, new.is_final):
            self.save(local_state)
        if old != new:
            self.host.changed.notify_all()
        self.local_state = local_state
        self._reason_due_at = 0.0
        return changed

    def claim_write(self, now: float) -> bool:
        """Return whether this member may write a revision now, at most once per interval."""
        if now < self._next_write_at:
            return False
        self._next_write_at = now + ROLLOUT_WRITE_RETRY_S
        return True

    def get_running_state(self) -> RolloutTarget:
        """Return the state that the service runs or is being switched to."""
        service = self.service
        if service is None:
            return RolloutTarget()
        record = service.records.current
        release = record.choice.release if record.choice is not None else None
        if service.spec.service_group != self.group:  # It has none of this group's versions yet.
            return RolloutTarget(release, NO_REVISION)
        if record.pin is not None:  # A rollout has selected the configuration.
            return RolloutTarget(release, record.pin, record.pin_hash)
        is_rolling = service.spec.strategy is Strategy.ROLLING
        if not is_rolling and not self._observed.is_fleet_group(self.group):
            return RolloutTarget(release)
        state = service.configuration.state
        return RolloutTarget(release, state.effective_version, state.effective_hash)

    def get_started_release(self) -> Ident | None:
        """Return the release of the service's newest process, or None if it is not running."""
        service = self.service
        if (
            service is None
            or service.run.prepared is None
            or service.machine.state not in UP_STATES
        ):
            return None
        return service.run.prepared.package.ident

    def is_serving_desired_state(self) -> bool:
        """Return whether the service is serving in exactly its desired state."""
        service = self.service
        if (
            service is None
            or not service.serving
            or not service.is_up_to_date
            or service.reconfiguration.last_error
        ):
            return False
        if service.registration.wait_reason or service.starting_processes:
            return False
        if self.local_state.report.step in ACTIVE_STEPS and service.handover.has_postponed_event:
            return False  # The process has yet to restart with a new spec.
        if service.machine.plan.health_check and service.machine.last_check not in PASSING_RESULTS:
            # One failed check does not make the service unhealthy, but it restarts the health-check
            # period.
            return False
        record = service.records.current
        if (
            record.choice is None
            or service.run.prepared is None
            or service.run.prepared.package.ident != record.choice.release
        ):
            return False
        return record.pin is None or service.configuration.state.effective_version >= record.pin

    async def measure_overlap(self) -> None:
        """Find out whether this member could skip its turn. Call this just before a decision."""
        rollout, service = self._observed.get_rollout(self.group), self.service
        is_prepared = self.local_state.report.step is RolloutStep.PREPARED
        self._can_overlap = False
        if is_prepared and service is not None and rollout is not None and rollout.is_overlapping:
            self._can_overlap = rollout.open and await service.overlap.can_update_without_downtime()

    def collect_inputs(self, rollout: Rollout | None, now: float) -> MemberInputs:
        """Observe the service, update the timers and return the input for the next decision."""
        self._discount_stall(now)
        if self._restarts_base:
            self._watch_base_restart(now)
        service = self.service
        is_serving = self.is_serving_desired_state()
        warmed_s = self._measure_warm_up(now)
        is_switching = self.local_state.report.step is RolloutStep.SWITCHING
        if service is not None and rollout is not None:
            self._open_watch(service, rollout)
        if service is not None and is_switching:
            self._open_port_gate(service)
            self._open_gate(service)
        if self._gate is not None:
            self._limit_gate(self._gate, now)
        if service is not None:
            self._inform_service(service, now)
        self._update_serving_timer(service, now, is_serving_now=is_serving)
        preparation = self._get_preparation_for(rollout)
        failure, gate = self.failure_reason, self._gate
        if not failure and service is not None and is_switching:
            failure = service.reconfiguration.last_error or self._get_gate_failure()
        if service is not None and service.release_hook.is_in_progress:
            # A migration may outlast the deadline and must not be killed for doing so.
            self._restart_deadline(now)
        served_s = 0.0
        if self.serving_since is not None:
            served_s = now - max(self.serving_since, self.step_started_at)
        has_just_resumed = self._resumed_at is not None and now < self._resumed_at + STALL_GRACE_S
        spec_mismatch, opt_out_reason = self._explain_spec_conflicts(rollout)
        has_served = service is None or service.has_served or _has_recovered(service, now)
        is_leader = service is not None and service.handover.is_leader
        # In a major upgrade of a database, no member can start before the leader has stopped too.
        must_stop_with_group = service is not None and _must_stop_with_group(service)
        if is_leader and must_stop_with_group:
            is_leader = bool(self._find_serving_peers())
        return MemberInputs(
            id=bytes.fromhex(self.host.sys.member_id),
            local_state=self.local_state,
            running_state=self.get_running_state(),
            serving=service is not None and service.serving,
            served_s=served_s,
            warmed_s=warmed_s,
            held_s=gate.held_s if gate is not None else 0.0,
            lacks_baseline=not all(item.has_baseline for item in self._list_gates()),
            is_checking_traffic=gate is not None and gate.is_checking,
            traffic_wait=self._describe_gate_wait(),
            has_served=has_served,
            is_failing=service is not None and service.machine.is_failing,
            is_leader=is_leader,
            can_overlap=self._can_overlap,
            has_old_instance=service is not None and service.overlap.is_old_available,
            is_waiting_for_data=bool(service and service.preparation.data_obstacle),
            serving_peers=frozenset() if has_served else self._find_serving_peers(),
            is_restarting_base=self._restarts_base,
            passed_checks=self.count_passed_checks(),
            active_s=self._measure_step(now),
            has_just_resumed=has_just_resumed,
            failure_reason=failure or self._get_traffic_failure(),
            traffic=self._watch.published if self._watch else self.local_state.report.traffic,
            requested_preparation=preparation.state if preparation is not None else None,
            is_preparation_done=preparation is not None and preparation.ready,
            preparation_error=preparation.permanent_error if preparation is not None else "",
            wait_reason=self.describe_wait(preparation),
            disk_error=self.last_error
            or (service.records.write_error if service is not None else ""),
            membership_epoch=self.host.ring.membership_epoch,
            should_run=self.should_run,
            needs_no_turn=self._needs_no_turn(rollout),
            out_of_rotation=service is not None and bool(service.out_of_rotation_reason),
            is_base_installed=self._is_base_installed(),
            spec_mismatch_reason=spec_mismatch,
            opt_out_reason=opt_out_reason,
            turn_blocked_reason=self.explain_blocked_turn(rollout),
            client_wait_reason=self._explain_client_wait(rollout, now),
            balancer_error=self._describe_unreachable_balancers(rollout),
            is_rejected_by_balancer=service is not None and service.registration.is_rejected,
            has_migration_hooks=not must_stop_with_group and self._has_migration_hooks(rollout),
            started_release=self.get_started_release(),
            wall_s=clock.wall(),
        )

    def _explain_client_wait(self, rollout: Rollout | None, now: float) -> str:
        """Name the clients that still wait for their turn to restart with this group's addresses.

        Only a fleet's groups wait for them, and not for so long that the rollout counts as halted.
        """
        is_prepared = self.local_state.report.step is RolloutStep.PREPARED
        names: set[str] = set()
        if is_prepared and rollout is not None and rollout.mark is not None:
            names = {
                str(client.group)
                for client in self._sync.census.list_clients(str(self.group))
                if client.serving and client.turn and client.turn.step is TurnStep.WAITING
            }
        if not names or rollout is None:
            self._clients_awaited_since = inf
            return ""
        self._clients_awaited_since = min(self._clients_awaited_since, now)
        if now - self._clients_awaited_since >= rollout.policy.progress_s / 2:
            return ""
        return f"waiting for {', '.join(sorted(names))} to restart with the new addresses"

    def _explain_spec_conflicts(self, rollout: Rollout | None) -> tuple[str, str]:
        """Return why the service's spec rejects the target, and why it opts out of the base.

        Each reason is empty if it does not apply.
        """
        service = self.service
        if service is None or rollout is None:
            return "", ""
        mismatch_reason = ""
        if rollout.open and (target_spec := self.find_spec(rollout.target)) is not None:
            mismatch_reason = explain_spec_mismatch(target_spec, rollout.target.release)
        if rollout.mark is None:
            is_first_start = service.records.current.run.release is None
            return mismatch_reason, explain_opt_out(
                service.spec, rollout.desired, is_first_start=is_first_start
            )
        is_behind = not rollout.desired.matches(self.get_running_state())
        if is_behind and self.host.sys.member_id in self._observed.declared.list_leaving(
            self.group
        ):
            return mismatch_reason, "the fleet's declaration removes the service from this host"
        if (desired_spec := self.find_spec(rollout.desired)) is None:
            return mismatch_reason, ""
        running = self.get_running_state()
        return mismatch_reason, explain_fleet_opt_out(desired_spec, rollout.desired, running)

    def _needs_no_turn(self, rollout: Rollout | None) -> bool:
        service = self.service
        if service is None or service.is_unloading or rollout is None or rollout.mark is None:
            return False
        spec = self.find_spec(rollout.desired) or service.spec
        return not self.should_run or spec.is_job or not spec.should_run

    def _find_serving_peers(self) -> frozenset[MemberId]:
        return frozenset(
            bytes.fromhex(member.sys.member_id)
            for member in self._sync.census.serving_members(self.group)
            if member.sys.member_id != self.host.sys.member_id
        )

    def _inform_service(self, service: Service, now: float) -> None:
        """Tell the service which rollout is updating it, and how long it must stay healthy."""
        report = self.local_state.report
        service.published.attribute_to(report.rollout_id if report.step in ACTIVE_STEPS else "")
        is_switching = report.step is RolloutStep.SWITCHING
        period_s = self._measure_remaining_period(now) if is_switching else None
        service.set_rollout_check_period(period_s)

    def _update_serving_timer(
        self, service: Service | None, now: float, *, is_serving_now: bool
    ) -> None:
        """Start the timer when the service begins serving, and clear it when the service stops."""
        if not is_serving_now:
            self.serving_since = None
        elif self.serving_since is None:
            checks = service.machine.checks.count if service is not None else 0
            # Include the check that marked the service as serving.
            self._checks_at_start = max(0, checks - 1)
            self.serving_since = now

    def _get_preparation_for(self, rollout: Rollout | None) -> RolloutPreparation | None:
        """Return the current preparation if it belongs to this revision of the rollout."""
        if (
            self.preparation is None
            or rollout is None
            or self.preparation.revision_id != rollout.revision_id
        ):
            return None
        return self.preparation

    def _is_base_installed(self) -> bool:
        release = self.local_state.base.release
        return release is None or self.host.root.package(release).is_dir()

    def _has_migration_hooks(self, rollout: Rollout | None) -> bool:
        """Return whether the rollout introduces a release that has an init or release hook."""
        if rollout is None or not rollout.open:
            return False
        release = rollout.target.release
        if release is None or release == rollout.base.release:
            return False
        return any((self.host.root.package(release) / hook).is_file() for hook in MIGRATION_HOOKS)

    def rest_if_finished(self) -> None:
        """Stop polling if the rollout has ended and has left this member nothing to do."""
        rollout, report = self._observed.get_rollout(self.group), self.local_state.report
        self._is_resting = (
            (rollout is None or not rollout.open)
            and report.step not in ACTIVE_STEPS
            and self.decision.action is RolloutAction.WAIT
            and not self.last_error
        )

    def next_check_s(self, now: float) -> float:
        """Return the maximum seconds until the next check.

        One check is timed for the end of the health-check period.
        """
        active_s, idle_s = ROLLOUT_POLL_S
        if self.local_state.report.step not in ACTIVE_STEPS:
            return IDLE_POLL_S if self._is_resting else idle_s
        period_s = self._measure_remaining_period(now)
        if self.serving_since is None:
            return active_s
        remaining_s = max(self.serving_since, self.step_started_at) + period_s - now
        return min(active_s, remaining_s) if remaining_s > 0 else active_s

    def count_passed_checks(self) -> int | None:
        """Return the number of health checks passed while serving in the desired state.

        Return None if the service has no health check or is not serving in that state.
        """
        service = self.service
        if service is None or self.serving_since is None or not service.machine.plan.health_check:
            return None
        checks = service.machine.checks
        return min(checks.consecutive_passes, checks.count - self._checks_at_start)

    def describe_wait(self, preparation: RolloutPreparation | None) -> str:
        """Describe what the service is waiting for."""
        service = self.service
        if self.local_state.report.step not in ACTIVE_STEPS:
            return preparation.waiting_for if preparation is not None else ""
        if service is None:
            return ""
        if self._port_gate is not None and self._port_gate.problem:
            return self._port_gate.problem
        if (gate_wait := self._describe_gate_wait()) and service.overlap.awaits_handover:
            return gate_wait
        if service.serving and service.overlap.serving_old_run is None:
            starting = ", ".join(
                f"process {process.name} is {process.machine.state}"
                for process in service.starting_processes
            )
            return service.registration.wait_reason or starting
        if (
            service.machine.state in (ServiceState.STARTING, ServiceState.READY)
            and service.run.not_ready_reason
        ):
            return service.run.not_ready_reason
        return f"{service.machine.state}: {service.machine.reason}"

    def explain_blocked_turn(self, rollout: Rollout | None) -> str:
        """Return why this host may not begin its update now, or "" if it may."""
        if rollout is None or not rollout.open:
            return ""
        now = clock.wall()
        blocker = (
            describe_freeze(self.host.records, self.group, now)
            or self._lifecycle.rollout_hold_reason
            or explain_closed_windows(rollout.policy.windows, now)
            or find_alarm_blocker(rollout.policy.alarms, self._observed.get_alarm_reading(rollout))
        )
        if blocker:
            return f"{blocker}; a rollout that is started with --now overrides that"
        return self._describe_unreachable_balancers(rollout)

    def _describe_unreachable_balancers(self, rollout: Rollout | None) -> str:
        """Return the errors of the load balancers, except for those that a rollout removes."""
        if (service := self.service) is None:
            return ""
        next_spec = None
        if rollout is not None:
            is_advancing = rollout.open and rollout.mode not in ROLLBACK_MODES
            next_spec = self.find_spec(rollout.target if is_advancing else rollout.desired)
        return service.registration.describe_unreachable(next_spec or service.spec)

    def prepare(self, service: Service, state: RolloutTarget, rollout: Rollout) -> None:
        """Start preparing a state, unless that preparation has already started."""
        current = self._get_preparation_for(rollout)
        if current is not None and current.state == state:
            return
        if self.preparation is not None:
            self.preparation.cancel()
        self.preparation = RolloutPreparation(
            self.host,
            service,
            state,
            group=self.group,
            declared=self._observed.declared,
            revision_id=rollout.revision_id,
            member_count=len(rollout.roster),
            may_refuse=rollout.open
            and state == rollout.target
            and rollout.position_of(self._observed.own_member_id) is not None,
        )

    def cancel_preparation(self) -> None:
        """Cancel the preparation if it is still running."""
        if self.preparation is not None and not self.preparation.is_done:
            self.preparation.cancel()
            self.preparation = None

    def save(self, local_state: LocalState) -> bool:
        """Write the new state to disk, and return whether the write succeeded."""
        try:
            member_store.write(self.host.settings.rollouts_dir, self.group, local_state)
        except (SteadError, OSError) as error:
            message = f"cannot save this host's rollout step: {error}"
            if message != self.last_error:
                self.host.journal.write(
                    "change", self.group.service, message, level="warning", group=str(self.group)
                )
            self.last_error = message
            return False
        if local_state.report.step is not self.local_state.report.step:
            self._restart_deadline(clock.now())
            self.forget_observations()
            self._has_stepped_down = self.step_down.has_begun
            self.step_down.reset()
            self._restarts_base = False
            is_rolling_back = local_state.report.step in ACTIVE_STEPS
            for gate in self._list_gates():
                gate.close(is_approved=not is_rolling_back)
            self._gate = self._port_gate = None
        old, new = self.local_state.report, local_state.report
        if (old.rollout_id, old.attempt) != (new.rollout_id, new.attempt):
            self._close_watch()
        self.local_state = local_state
        self.last_error = ""
        return True


def _has_recovered(service: Service, now: float) -> bool:
    """Return whether a service has served for a health-check period since its last crash.

    One that has served without any crash counts at once, even if it now waits for a bind.
    """
    if service.published.was_serving and not service.machine.consecutive_failures:
        return True
    ready_s = now - service.machine.state_since
    return service.serving and ready_s >= service.spec.policy.min_healthy_s


class LeaderStepDown:
    """One attempt to hand over before a switch. A failed election only delays the switch."""

    def __init__(self) -> None:
        self.has_begun = False

    def reset(self) -> None:
        self.has_begun = False

    def advance(self, service: Service, destination: RolloutTarget, spec: ServiceSpec) -> str:
        """Step down if the switch will stop a leader, and return why the switch must wait."""
        handover = service.handover
        if not self.has_begun and handover.is_leader and _restarts(service, destination, spec):
            self.has_begun = handover.begin("a rollout restarts the service")
        return "handing over the leadership" if self.has_begun and handover.is_in_progress else ""


def await_clients(service: Service, destination: RolloutTarget, spec: ServiceSpec) -> str:
    """Return why a switch must wait for the work of the service's clients, or ""."""
    if not _restarts(service, destination, spec):
        return ""
    return service.host.data_guard.prepare_restart(service)


def _must_stop_with_group(service: Service) -> bool:
    return service.host.data_guard.must_stop_with_group(service)


def _restarts(service: Service, destination: RolloutTarget, spec: ServiceSpec) -> bool:
    """Return whether switching to a state and its spec is known to stop the service's process."""
    prepared, run = service.run.prepared, service.records.current.run
    if prepared is None or destination.release not in (None, service.release):
        return True
    step = reconcile(service.spec, spec, prepared.declared_binds, service.release)
    if step.action is ReconcileAction.REPLACE:
        return True
    try:
        document, *_ = service.host.group_configs.candidates(
            service.spec.service_group,
            pinned_version=destination.config,
            pinned_hash=destination.config_hash,
        )
        rendering = service.configuration.render_dry_run(prepared, document, spec=spec)
    except SteadError:  # A new secret may be unread. A restart for it hands over by itself.
        return False
    verdict = choose_file_action(run.applied, rendering.digests, run.basis, rendering.inputs)
    return verdict.action is FileAction.RESTART
