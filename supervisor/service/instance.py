"""The state and the event queue of one service on this host.

Other components read this state directly and change it through methods or events. driver.py handles
the events.

A service's spec holds its settings, and its record is its persistent state on this host. A new
release or configuration is on trial until the service has served with it for a while. A process is
adopted if a previous supervisor started it. See lifecycle/state.py for the state transitions,
template_rendering/core/restart_or_reload.py for what happens after files change, and
lifecycle/release_choice.py for how a release is chosen.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.linux.leftover_processes import Program, may_keep_running
from supervisor.base import clock
from supervisor.holder.client.connection import Exited
from supervisor.holder.protocol import CauseCode
from supervisor.model.aws_role import ROLE_VARIABLE
from supervisor.model.groups.census import Census
from supervisor.model.lifecycle import order
from supervisor.model.lifecycle.events import (
    BACKOFF_STATES,
    SELF_REPORTED_READY,
    UP_STATES,
    Event,
    QueuedEvent,
    ServiceEvent,
    ServiceHealth,
    ServiceState,
)
from supervisor.model.lifecycle.last_good import NO_GOOD_STATES
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.lifecycle.state import StateMachine
from supervisor.model.lifecycle.traffic import Traffic
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.spec.spec import UNLOADED_REASON, ServiceSpec, Topology
from supervisor.model.storage.record_store import RecordStore
from supervisor.model.template_rendering.other_version import get_stead_version
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    Rendering,
    balancer_plan,
    prepare_release,
    resolve_restart_after,
)
from supervisor.service.auto_rollback.configuration import ConfigTrial
from supervisor.service.auto_rollback.secrets import SecretTrial
from supervisor.service.auto_rollback.state import StateTrial
from supervisor.service.balancers.load_balancer import Registration
from supervisor.service.config_files.configuration import ServiceConfiguration
from supervisor.service.config_files.group_files import GroupFileWriter
from supervisor.service.config_files.reconfigure import Reconfiguration
from supervisor.service.config_files.secrets_in_use import SecretsInUse
from supervisor.service.data.notices import DataNotices
from supervisor.service.error_isolation import ErrorBoundary
from supervisor.service.handover import Handover
from supervisor.service.health_checks.health_monitor import ServiceMonitor
from supervisor.service.health_checks.unhealthy_restart import UnhealthyRestarter
from supervisor.service.jobs.job import Job
from supervisor.service.jobs.running import JobHold
from supervisor.service.last_failure import FailureReporter, StartLog
from supervisor.service.lifecycle_hooks.hooks import ServiceHooks
from supervisor.service.lifecycle_hooks.init_hook import InitHook
from supervisor.service.lifecycle_hooks.release_hook import ReleaseHook
from supervisor.service.part import ServicePart
from supervisor.service.port_conflict import PortConflict
from supervisor.service.preparation import Preparation
from supervisor.service.published_state import PublishedState
from supervisor.service.relays import Relays
from supervisor.service.role_credentials import RoleCredentials
from supervisor.service.run import hook_runner
from supervisor.service.run.run import ServiceRun
from supervisor.service.task import ServiceTask
from supervisor.service.turn import Turn
from supervisor.service.zero_downtime.overlap import Overlap

if TYPE_CHECKING:
    from supervisor.base.journal.writer import Level
    from supervisor.service.host_interfaces import HostPort


class Service:
    """A service that is loaded on this host.

    `processes` holds its additional processes, such as workers (see workers/process.py).
    """

    def __init__(
        self, host: HostPort, spec: ServiceSpec, *, name: str = "", records: Path | None = None
    ) -> None:
        self.host = host
        self.spec = spec
        self.name = name or spec.name
        self.processes: dict[str, Service] = {}
        now = clock.now()
        self.records = RecordStore(records or host.settings.records_dir, host.journal, self.name)
        self.machine = StateMachine(
            backoff=host.settings.backoff,
            random_source=host.random_source,
            now=now,
            state_since=now,
            restarts=self.records.current.all_restarts,
            restarts_after_failures=self.records.current.restarts,
        )
        # Whether the spec file was removed. If so, the service is unloaded once it is down.
        self.is_unloading = False
        self.is_awaiting_way = False  # Whether its start waits for a service that it replaces.
        self.queue: asyncio.Queue[QueuedEvent] = asyncio.Queue()
        self.is_handling_event = False  # Whether the driver is handling an event.

        self.run = ServiceRun(host, self.name)
        self.published = PublishedState(self)
        self.configuration = ServiceConfiguration(self)
        # The reason why the service gets no traffic even if it is able to serve. This is set when a
        # rollout has continued without it.
        self.out_of_rotation_reason = ""
        # The health-check period of the rollout that is monitoring the service.
        self.rollout_check_period_s: float | None = None
        # The number of `switch_for_rollout()` calls that are still waiting in the event queue.
        self._queued_switches = 0

        self.secrets = SecretsInUse(self)
        self.error_boundary = ErrorBoundary(host, self.name, self.secrets.redact_error)
        self.current_operation = ServiceTask(host.tasks, self.name)
        self.job: Job | None = None  # Set only if the service is a job.
        self._job_holds: frozenset[JobHold] = frozenset()
        self.are_workers_paused = False
        self.hooks = ServiceHooks(self)
        self.init_hook = InitHook(self)
        self.release_hook = ReleaseHook(self)
        self.registration = Registration(self)
        self.reconfiguration = Reconfiguration(self)
        self.turn = Turn(self)
        self.handover = Handover(self)
        self.state_trial = StateTrial(self)
        self.config_trial = ConfigTrial(self)
        self.secret_trial = SecretTrial(self)
        self.overlap = Overlap(self)  # Keeps the old instance running in a zero-downtime update.
        self.monitor = ServiceMonitor(self)
        self.port_conflict = PortConflict(self)
        self.unhealthy_restarter = UnhealthyRestarter(self)
        self.preparation = Preparation(self)
        self.files = GroupFileWriter(self)
        self.start_log = StartLog(self)
        self.failure_reporter = FailureReporter(self)
        self.data_notices = DataNotices(self)
        self.role = RoleCredentials(self)
        self.relays = Relays(self)
        # The components that receive the lifecycle callbacks, in this order.
        self.parts: tuple[ServicePart, ...] = (
            self.monitor, self.registration, self.hooks, self.files, self.reconfiguration,
            self.preparation, self.state_trial, self.config_trial, self.port_conflict,
            self.unhealthy_restarter, self.start_log, self.turn,
        )  # fmt: skip

    def use_run(self, run: ServiceRun) -> None:
        """Make `run` the service's current run."""
        self.run = run

    def notify_parts(self, callback: Callable[[ServicePart], None], operation: str) -> None:
        """Invoke a lifecycle callback on every part, even if one of them fails."""
        for part in self.parts:
            with self.error_boundary.guard(f"{type(part).__name__}, {operation}"):
                callback(part)

    def apply_spec(self, spec: ServiceSpec) -> None:
        """Apply a new spec to the service.

        A copy is saved in the service's record, in case a later supervisor cannot read the spec
        file.
        """
        self.state_trial.record_rollback_target()
        old_spec, self.spec = self.spec, spec
        if self.run.prepared is not None:
            balancers = balancer_plan(spec, self.run.prepared.templates.hooks)
            restart_threshold = resolve_restart_after(spec, self.run.prepared.probes)
            self.machine.change_plan(
                replace(self.machine.plan, restart_after=restart_threshold, **balancers)
            )
        # A configuration version that a rollout has selected means nothing in another group.
        is_same_group = old_spec.service_group == spec.service_group
        self.records.save(
            spec=spec.render(), pin=self.records.current.pin if is_same_group else None
        )
        self.role.on_spec_changed()
        if self.job is not None and not spec.is_job:
            self.job.stop_scheduler()
            self.job = None
        if spec.is_job:
            self.job = self.job or Job(self)
            self.job.on_spec_changed()
        if old_spec.load_balancers != spec.load_balancers:
            self.registration.on_balancers_changed(old_spec.load_balancers)
        # Publish the new strategy, policy and channel to the other members.
        self.published.update()

    def unload(self) -> None:
        """Stop the service and unload it once it is down, after its spec file was removed."""
        self.is_unloading = True
        self.send(Event.WANTED_DOWN, UNLOADED_REASON)

    def set_awaiting_way(self, is_awaiting: bool) -> None:
        self.is_awaiting_way = is_awaiting

    @property
    def job_holds(self) -> frozenset[JobHold]:
        return self._job_holds

    @property
    def can_begin_run(self) -> bool:
        """Whether a run of this job would begin now, instead of waiting for another process."""
        return True

    def set_job_hold(self, hold: JobHold, *, is_held: bool) -> None:
        """Begin or end a period in which the service and its processes start no scheduled run."""
        if is_held == (hold in self._job_holds):
            return
        self._job_holds ^= {hold}
        for process in (self, *self.processes.values()):
            if process.job is not None:
                process.job.on_holds_changed()

    def set_workers_paused(self, is_paused: bool) -> None:
        """Stop or start the additional long-running processes, while the main one keeps serving."""
        if is_paused != self.are_workers_paused:
            self.are_workers_paused = is_paused
            self.queue_rerender()

    def set_loaded(self, loaded: bool) -> None:
        """Set whether the service remains loaded when it is down.

        A service remains loaded as long as its spec file exists, even if the file is unreadable.
        """
        self.is_unloading = not loaded

    # --- Events

    @contextmanager
    def event_in_progress(self) -> Iterator[None]:
        """Keep `is_idle` false for the duration of the `with` block."""
        self.is_handling_event = True
        try:
            yield
        finally:
            self.is_handling_event = False

    def request_start(self, reason: str) -> None:
        """Request that the service start. A job waits until its next run is due."""
        if self.job is not None:
            self.job.enable(reason)
        else:
            self.send(Event.WANTED_UP, reason)

    def restart_for_new_spec(self, reason: str) -> None:
        """Restart the service after its spec has changed.

        A running process is not stopped until the new release has been installed.
        """
        if self.machine.state in UP_STATES and self.preparation.is_release_missing:
            self.preparation.install_in_background(
                on_done=lambda: self._restart_or_stop_job(reason)
            )
        else:
            self._restart_or_stop_job(reason)

    def _restart_or_stop_job(self, reason: str) -> None:
        """Restart the service or, if it has become a job, stop it until a run is due."""
        self.send(Event.RESTART if self.job is None else Event.WANTED_DOWN, reason, hands_over=True)
        self.request_start(reason)

    def send(self, event: Event, because: str = "", *, hands_over: bool = False) -> None:
        """Queue an event with its reason."""
        if event is Event.RESTART and self.job is not None:
            return  # The job's next run picks up the change.
        self.post(ServiceEvent(event=event, reason=because, hands_over=hands_over))

    def post(self, event: ServiceEvent) -> None:
        """Queue an event that has further details."""
        self.queue.put_nowait(QueuedEvent(event))

    def set_state_reason(self, reason: str, *, level: Level | None = None) -> None:
        """Update and log the reason for the service's state without changing the state."""
        if reason != self.machine.reason:
            self.machine.set_reason(reason)
            self.host.journal.write("service", self.name, reason, level=level)
            self.host.changed.notify_all()

    def inputs_changed(self, census: Census) -> None:
        """Recheck the rendered files if a census or document change affects this service."""
        self.relays.follow_leaders()
        self.turn.on_census(census)
        self.preparation.retry_if_permitted()
        previous, current = self.configuration.take_snapshot(census)
        if previous == current:
            return
        if (
            previous is not None
            and previous.config_marker != current.config_marker
            and self.machine.state in BACKOFF_STATES
        ):
            version = self.host.group_configs.current_version(self.spec.service_group)
            self.send(Event.RESTART, f"retrying now with configuration version {version}")
        self.retry_or_rerender()

    def on_secret_changed(self) -> None:
        """Apply a secret's new value, without waiting for the end of a backoff."""
        stamps = self.secrets.stamps
        self.secrets.update_stamps()
        is_new = self.secrets.has_changed_secrets or self.secrets.stamps != stamps
        if is_new and self.machine.state in BACKOFF_STATES:
            self.send(Event.RESTART, "retrying now with a changed secret")
        self.retry_or_rerender()
        self.published.update()

    def retry_or_rerender(self) -> None:
        """Retry a blocked start, or rerender the files if the service is running."""
        self.relays.follow_leaders()
        self.preparation.retry()
        if self.machine.state in UP_STATES:
            self.queue_rerender()

    def update_file_digests(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        """Update the recorded digests of files that this Stead version renders differently.

        `before` holds the digests of the files that the running processes were given.
        """
        self.records.save(applied=after)
        for process in self.processes.values():
            process.update_file_digests(before, after)

    def end_warm_up(self) -> None:
        """End the warm-up period because the old instance is no longer serving."""
        self.machine.end_warm_up(clock.now())
        self.queue_rerender()  # Wake the driver so that it sees the new deadline.

    def queue_rerender(self) -> None:
        """Queue a check for changes in the rendered files, behind any pending events."""
        self.queue.put_nowait(QueuedEvent(event=None))

    @property
    def is_unloaded(self) -> bool:
        """Whether the service has finished unloading."""
        has_stopped = self.machine.state is ServiceState.DOWN and not self.processes
        return (
            self.is_unloading
            and has_stopped
            and self.queue.empty()
            and self.run.unadopted_process is None
            and not self.overlap.has_old_instance
        )

    @property
    def is_down(self) -> bool:
        """Whether none of the service's processes is running."""
        return (
            self.machine.state is ServiceState.DOWN
            and not self.overlap.has_old_instance
            and self.are_extra_processes_down
        )

    @property
    def is_standby(self) -> bool:
        """Whether the service has the leader topology, and this member does not lead."""
        return self.spec.topology is Topology.LEADER and not self.handover.is_leader

    @property
    def is_idle(self) -> bool:
        """Whether all events have been handled."""
        return (
            self.queue.empty()
            and not self.is_handling_event
            and not self.preparation.is_fetching
            and not self.overlap.is_restart_deferred
            and not self.handover.has_postponed_event
        )

    @property
    def is_running_or_starting(self) -> bool:
        """Whether the service is running or about to start, possibly after a failure.

        This is false if the service is down or its start is blocked.
        """
        is_blocked = (
            self.machine.state is ServiceState.WAITING and self.preparation.blocked_reason != ""
        )
        return self.machine.state is not ServiceState.DOWN and not is_blocked

    @property
    def is_up_to_date(self) -> bool:
        """Whether the process has the latest files and no reconfiguration is in progress."""
        is_applied_and_idle = (
            self.machine.state in UP_STATES
            and self.configuration.is_applied
            and not self.reconfiguration.is_hook_running
        )
        return is_applied_and_idle and self.overlap.serving_old_run is None

    def post_result(
        self,
        work_number: int,
        event: Event,
        because: str = "",
        prepared: PreparedRelease | None = None,
        *,
        broken: bool = False,
        out_of_memory: bool = False,
    ) -> None:
        """Queue the result of a background operation, identified by `work_number`.

        The driver discards the result if that operation has been cancelled in the meantime.
        `prepared` is the result of a successful preparation. `broken` is true if the start is
        blocked by a persistent error rather than by another service.
        """
        plan = prepared.plan if prepared is not None else None
        if plan is not None and self.host.init_hooks.has_unclaimed(self.name):
            # Hooks of another release are still running, so this start must wait for them.
            plan = replace(plan, init=True)
        result = ServiceEvent(
            event=event,
            reason=because,
            plan=plan,
            is_persistent_error=broken,
            out_of_memory=out_of_memory,
        )
        self.queue.put_nowait(QueuedEvent(result, work_number))

    # --- Process

    def record_start(self) -> tuple[PreparedRelease, Rendering]:
        """Record the release and its files just before the process is started."""
        prepared, rendering = self.run.reset_for_start()
        self.notify_parts(lambda part: part.before_start(), "start preparation")
        # See `RunRecord` in storage/record.py for the meaning of these fields.
        self.records.save(
            release=prepared.package.ident,
            applied=rendering.digests,
            by=get_stead_version(),
            basis=rendering.inputs,
            revision=self.configuration.state.effective_version,
            revision_hash=self.configuration.state.effective_hash,
            second=self.run.is_second_instance,
            isolated=prepared.private_view is not None,
            aws_role=prepared.env.get(ROLE_VARIABLE, ""),
            term=rendering.term,
            bound_leaders=rendering.bound_leaders,
            restarts=self.machine.restarts_after_failures,
            all_restarts=self.machine.restarts,
        )
        return prepared, rendering

    async def on_exit(self, event: Exited) -> None:
        """Handle the holder's notification that a process has exited."""
        if self.overlap.is_old_instance(event.start_id):
            await self.overlap.on_old_exit(event)
            return
        if self.job is not None:
            with self.error_boundary.guard("recording the job run"):
                self.job.on_exited(event)
        machine = self.machine
        # If a restart follows immediately, there is no need to wait here, because the start does
        # its own waiting.
        will_restart = (
            machine.should_run
            and machine.state in (ServiceState.STARTING, ServiceState.READY)
            and not machine.plan.post_stop
        )
        program = Program.JOB if self.job is not None else Program.SERVICE
        keep_leftovers = may_keep_running(
            program,
            exited_by_itself=machine.state not in (ServiceState.DRAINING, ServiceState.STOPPING),
        )
        is_current_process = await self.run.process.handle_exit(
            event, wait=not will_restart, keep_leftovers=keep_leftovers
        )
        if is_current_process:
            exit_description = hook_runner.describe_exit(event.code, event.signal, event.cause)
            reason = f"the process {exit_description}"
            self.post(
                ServiceEvent(
                    event=Event.EXITED,
                    reason=reason,
                    out_of_memory=event.was_caused_by(CauseCode.OUT_OF_MEMORY),
                )
            )

    def on_ready(self, start_id: str) -> None:
        """Handle the holder's notification that a process is ready."""
        if self.run.process.record_ready(start_id):
            self.send(Event.READY_OK, SELF_REPORTED_READY)

    def on_status(self, start_id: str, text: str) -> None:
        """Handle a status message from a process that is not ready yet."""
        if start_id == self.run.process.start_id:
            self.run.set_not_ready_reason(self.secrets.redact(text))

    def mark_good(self) -> None:
        """Record that the process has served for its entire trial period.

        The service passes the trial only when its additional processes have done so too.
        """
        self.records.save(has_served=True)
        if all(
            process.machine.passed_trial
            for process in self.processes.values()
            if process.job is None
        ):
            self.notify_parts(lambda part: part.on_trial_passed(), "marking the release as good")

    def on_failure(self, reason: str, *, starting: bool) -> None:
        """Roll back any change on trial after a failed start, a crash or a health failure."""
        self.overlap.record_new_failure(reason)
        # If a rollout's switch is still waiting in the queue, the failure belongs to the release or
        # configuration that is being replaced. It must not count against the rollout.
        if not self._queued_switches:
            has_failed_log = starting or not self.machine.passed_trial
            log_command = f"stead logs {self.name}" + (" --failed" if has_failed_log else "")
            self.host.rollout_driver.on_failure(self, reason, log_command=log_command)
        if self.state_trial.on_failure(reason):
            self.send(Event.RESTART, self.records.update_message)
        else:
            self.config_trial.on_failure(reason, starting=starting, hook=self.start_log.failed_hook)
            self.secret_trial.on_failure(reason)
            self.files.trial.on_failure(reason)

    def forget_rollbacks(self) -> None:
        """Keep earlier rollbacks from counting against the load or start that follows."""
        self.state_trial.forget_rollback()
        self.config_trial.forget_rollback()

    # --- Releases

    def prepare_package(self, package: InstalledPackage) -> PreparedRelease:
        """Prepare a release to run as this service. Raise SteadError if it is unreadable."""
        return prepare_release(self.host, self.spec, package)

    @property
    def release(self) -> Ident | None:
        """The release that is running or would be started next."""
        if self.run.prepared is not None:
            return self.run.prepared.package.ident
        choice = self.records.current.choice
        return choice.release if choice is not None else None

    def switch_for_rollout(
        self, release: Ident | None, pin: int | None, pin_hash: str, reason: str
    ) -> None:
        """Switch to the release and the configuration version that a rollout requests.

        `pin` and `pin_hash` name that configuration. The selection remains in use after a crash.
        """
        record = self.records.current
        choice = record.choice if release is None else ReleaseChoice(release=release)
        old_release = record.choice.release if record.choice is not None else None
        rollback_release = (
            old_release if old_release is not None and old_release != release else record.previous
        )
        # No known-good state is kept, because the rollout is responsible for rolling back.
        if not self.records.try_save(
            choice=choice,
            pin=pin,
            pin_hash=pin_hash,
            previous=rollback_release,
            good=NO_GOOD_STATES,
        ):
            return  # Leave the service unchanged. The rollout will repeat its request.
        self.reconfiguration.clear_error()
        if choice != record.choice or self.machine.state not in UP_STATES:
            self.send(Event.RESTART, reason)
        self.preparation.retry()
        self._queued_switches += 1
        self.queue.put_nowait(QueuedEvent(None, completes_switch=True))

    def complete_switch(self) -> None:
        """Record that the driver has handled every event that preceded a rollout's switch."""
        self._queued_switches -= 1
        if self.machine.state in BACKOFF_STATES:
            # The old process crashed in the meantime. Its backoff must not delay the new state.
            self.send(Event.RESTART, "a rollout has replaced the state that failed")

    def switch_to(self, target: Ident, reason: str) -> None:
        """Begin an update by restarting the service with `target` on trial."""
        self.state_trial.select_release(target)
        self.send(Event.RESTART, reason)

    def take_out_of_rotation(self, reason: str) -> None:
        """Stop sending traffic to the service because a rollout is continuing without it.

        An empty reason puts the service back into rotation.
        """
        self.out_of_rotation_reason = reason
        self.retry_or_rerender()

    def set_rollout_check_period(self, period_s: float | None) -> None:
        """Set the health-check period of the rollout that is monitoring this service.

        Pass None if no rollout is monitoring it.
        """
        is_beginning = period_s is not None and self.rollout_check_period_s is None
        self.rollout_check_period_s = period_s
        if is_beginning:
            self.monitor.check_health_now()

    # --- State read by other components

    @property
    def serving(self) -> bool:
        """Whether other services may bind to this one.

        An adopted process keeps its published state until its health checks reach a verdict.
        """
        machine = self.machine
        if self.out_of_rotation_reason or self.host.traffic is Traffic.NONE:
            return False
        if self.overlap.serving_old_run is not None:
            return True
        if self._is_adopted_unchecked:
            # If the package has no health check, being ready is enough. No event or file change may
            # be pending, because the service may have been adopted in the middle of a stop.
            is_stable = not machine.plan.health_check and self.is_up_to_date and self.queue.empty()
            return self.records.current.run.serving or is_stable
        return machine.serving

    @property
    def has_served(self) -> bool:
        """Whether the service ever passed a trial on this host or is serving without failures."""
        return self.records.current.has_served or (
            self.serving and not self.machine.consecutive_failures
        )

    @property
    def _is_adopted_unchecked(self) -> bool:
        return (
            self.run.is_adopted
            and self.machine.state is ServiceState.READY
            and self.machine.health is ServiceHealth.UNKNOWN
        )

    @property
    def may_get_requests(self) -> bool:
        """Whether other hosts might still be sending requests to the service.

        The previous supervisor may have exited before it announced that the service stopped
        serving.
        """
        return self.serving or bool(self.out_of_rotation_reason) or self._is_adopted_unchecked

    @property
    def failing_processes(self) -> list[Service]:
        """The additional processes that have failed and not recovered yet."""
        return [
            process
            for process in self.processes.values()
            if process.machine.outage is not None
            and process.machine.should_run
            and not process.machine.serving
        ]

    @property
    def starting_processes(self) -> list[Service]:
        """The additional long-running processes that are not serving yet."""
        return [
            process
            for process in self.processes.values()
            if process.job is None and not process.machine.serving and not process.is_unloading
        ]

    @property
    def are_all_processes_working(self) -> bool:
        """Whether all long-running processes serve, and none is merely between two crashes."""
        workers = [process.machine for process in self.processes.values() if process.job is None]
        return all(
            machine.serving and (machine.passed_trial or not machine.consecutive_failures)
            for machine in (self.machine, *workers)
        )

    @property
    def are_extra_processes_down(self) -> bool:
        return all(process.is_down for process in self.processes.values())

    @property
    def has_workers(self) -> bool:
        """Whether the service has additional long-running processes."""
        return any(process.job is None for process in self.processes.values())

    @property
    def health(self) -> ServiceHealth:
        """The overall health, which is unhealthy if any additional process is failing.

        Binds consider only the main process.
        """
        if self.serving and self.failing_processes:
            return ServiceHealth.UNHEALTHY
        return self.machine.known_health

    @property
    def dependency_states(self) -> dict[str, order.DependencyState]:
        """The states of the local services that this service's start depends on."""
        names = [*self.spec.after, *self.spec.requires_ready]
        if order.uses_tunnel(self.spec, self.host.census.network):
            names.append(NETWORK_SERVICE)
        dependencies = ((name, self.host.services.get(name)) for name in names)
        return {name: service.start_status for name, service in dependencies if service is not None}

    @property
    def start_status(self) -> order.DependencyState:
        """The state that other services check if their start depends on this one."""
        return order.DependencyState(
            state=self.machine.state,
            should_run=self.spec.should_run and not self.is_unloading,
            serving=self.serving,
            is_job=self.job is not None,
            last_run_succeeded=self.job is not None and self.job.last_run_succeeded,
        )
