"""The event loop of a service, which feeds its state machine and executes the effects.

- A single consumer handles the events in order. Slow operations run in tasks that post their
  results to the queue. The results of cancelled operations are discarded.
- Only the holder starts processes. The service's record, its state file, is written before and
  after each start, so that the next supervisor can find the process (see storage/record.py).
- `service.error_boundary.guard()` reports and suppresses unexpected errors (error_isolation.py).
- `service.overlap` keeps the old instance serving during a zero-downtime update.
- A new release or configuration is on trial until the service has served with it for a while.

The service's state is in instance.py, and the transitions are in lifecycle/state.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, assert_never

from msgspec.structs import replace

from steadlib.errors import SteadError, UnavailableError
from steadlib.limits import CRASH_LOOP_FAILURES, STALL_POLL_S
from supervisor.base import clock
from supervisor.base.text import quote_log_lines
from supervisor.model.lifecycle.events import (
    BACKOFF_STATES,
    SELF_REPORTED_READY,
    AwaitRequests,
    BecameReady,
    Cancel,
    Deregister,
    Effect,
    Event,
    Failed,
    KeepAsOldInstance,
    KillProcess,
    Prepare,
    QueuedEvent,
    Register,
    RequestRestart,
    RunHook,
    ServiceEvent,
    ServiceReport,
    ServiceState,
    SignalProcess,
    StartProcess,
    StopInit,
    StopWatching,
    TrialPassed,
    WatchHealth,
    WatchReady,
)
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.instance import Service
from supervisor.service.last_failure import CAUSE_LINES, append_failure_cause
from supervisor.service.run.process import KILL, TERM
from supervisor.service.run.requests import wait_for_requests
from supervisor.service.status import list_conflicts
from supervisor.service.workers.sync import sync_processes
from supervisor.service.zero_downtime.making_way import wait_for_way

# The time that the reverse proxy on this host needs to learn that a service is about to stop.
ROUTE_UPDATE_S: Final = 0.25


async def run_until_unloaded(service: Service) -> None:
    """Handle the events of a service or an additional process until it is unloaded."""
    await ServiceDriver(service).run()


class ServiceDriver:
    """The single consumer of one service's event queue."""

    def __init__(self, service: Service) -> None:
        self._service, self._host = service, service.host

    async def run(self) -> None:
        """Handle events and deadlines until the service is unloaded."""
        service = self._service
        while not service.is_unloaded:
            if service.job is not None:
                with service.error_boundary.guard("job run handling"):
                    service.job.close_unstarted_runs()
            with service.error_boundary.guard("worker process management"):
                sync_processes(service, run_until_unloaded)
            self._host.changed.notify_all()
            entry = await self._next_entry()
            with service.event_in_progress():
                try:
                    await self._process_entry(entry)
                except Exception as error:  # noqa: BLE001  Other services must keep running.
                    service.error_boundary.report("event handling", error)
                    # Postpone the deadline, or it would immediately raise the same error again.
                    if entry is None:
                        service.machine.wait_until(clock.now() + self._host.settings.backoff.max_s)
        service.current_operation.cancel()
        if service.job is not None:
            service.job.on_unloaded()

    async def _next_entry(self) -> QueuedEvent | None:
        """Return the next queued event, or None if the state machine's deadline passes."""
        machine = self._service.machine
        while True:
            now = self._read_clock()
            remaining_s = None if machine.deadline is None else max(0.0, machine.deadline - now)
            # While the readiness deadline or the end of a trial is pending, wake up regularly to
            # detect stalls of the supervisor, which must not count against the service.
            is_polling = (
                machine.has_readiness_or_trial_deadline
                and remaining_s is not None
                and remaining_s > STALL_POLL_S
            )
            try:
                async with asyncio.timeout(STALL_POLL_S if is_polling else remaining_s):
                    return await self._service.queue.get()
            except TimeoutError:
                if not is_polling:
                    return None

    def _read_clock(self) -> float:
        """Return the time for the state machine, and request a health check after a stall."""
        now = clock.now()
        if self._service.machine.discount_stall(now):
            self._service.monitor.check_health_now()
        return now

    async def _process_entry(self, entry: QueuedEvent | None) -> None:
        """Handle a deadline (None), an event, or a request to rerender (an empty entry)."""
        service = self._service
        if entry is None:
            await self._execute_effects(
                service.machine.tick(self._read_clock(), service.run.not_ready_reason)
            )
        elif (
            entry.step_number is not None and entry.step_number != service.current_operation.number
        ):
            return  # Discard the result of a cancelled operation.
        elif entry.event is not None:
            await self._handle(entry.event)
        else:
            if entry.completes_switch:
                service.complete_switch()
            if (event := await service.reconfiguration.rerender()) is not None:
                await self._handle(event)
        if (event := service.handover.take_due_event()) is not None:
            await self._handle(event)

    async def _handle(self, requested: ServiceEvent) -> None:
        service = self._service
        if (event := service.handover.screen(requested)) is None:
            return
        if event.event is Event.RESTART and service.overlap.try_postpone(event):
            return
        if event.event is Event.RESTART:
            restart_event = await self._plan_restart(event)
            if restart_event is None:
                return
            event = restart_event
        if (
            event.event in (Event.WANTED_DOWN, Event.RESTART)
            and service.may_get_requests
            and not event.old_instance_serves
        ):
            await self._host.ring.wait_for_contact()
            event = self._add_clients(event)
        if event.event in (Event.PREPARED, Event.INIT_OK) and service.overlap.is_old_in_the_way:
            event = self._add_clients(service.overlap.take_back_for_stop())
        if event.event is Event.EXITED:
            self._host.data_guard.after_exit(service)
        effects = service.machine.handle(event, self._read_clock())
        service.notify_parts(lambda part: part.after_event(), "post-event processing")
        await self._execute_effects(effects)

    def _add_clients(self, event: ServiceEvent) -> ServiceEvent:
        """Add to a stop who sends requests, and how long they need to learn that they must not."""
        member = self._service.published.last_member
        is_behind_proxy = member is not None and member.web is not None
        routes_s = ROUTE_UPDATE_S if is_behind_proxy else 0.0
        propagation_s = max(self._host.ring.propagation_s, routes_s)
        return replace(event, propagation_s=propagation_s, is_behind_proxy=is_behind_proxy)

    async def _plan_restart(self, event: ServiceEvent) -> ServiceEvent | None:
        """Add to a restart event whether the old and the new instance can run side by side.

        Return None if the restart is postponed until there is enough memory for both.
        """
        service = self._service
        await service.overlap.route_back_to_old()
        memory_shortage = (
            await service.overlap.describe_memory_shortage()
            if service.overlap.can_start_alongside
            else ""
        )
        if memory_shortage and service.spec.wait_for_memory:
            service.overlap.wait_for_memory(event, memory_shortage)
            return None
        can_start_alongside = service.overlap.can_start_alongside and not memory_shortage
        only_for_hooks = not can_start_alongside and service.overlap.can_run_hooks_alongside
        return replace(
            event,
            reason="; ".join(filter(None, [event.reason, memory_shortage])),
            side_by_side=can_start_alongside or only_for_hooks,
            only_for_hooks=only_for_hooks,
            old_instance_serves=service.overlap.is_old_available,
        )

    async def _execute_effects(self, effects: Sequence[Effect]) -> None:
        # Publish first, because other hosts must stop using the service before it stops.
        self._service.published.update()
        down_states = (ServiceState.DOWN, ServiceState.CRASH_LOOPING)
        # Return early if there is nothing to do, as after most health checks.
        if not effects and self._service.machine.state not in down_states:
            return
        for effect in effects:
            # A failed effect must not prevent the remaining ones.
            with self._service.error_boundary.guard(f"effect {type(effect).__name__}"):
                await self._execute_effect(effect)
        if self._service.machine.state in down_states:
            await self._service.overlap.close_listening_sockets()
        self._service.published.update()

    # This method is only a dispatcher, with one case for each effect.
    async def _execute_effect(self, effect: Effect) -> None:  # noqa: C901
        service = self._service
        match effect:
            case Prepare():
                service.current_operation.begin(service.preparation.run())
            case RunHook(name="reconfigure"):
                service.reconfiguration.run_hook()
            case RunHook(name="post-run"):
                service.monitor.start_post_run(service.hooks.retry_post_run)
            case RunHook(name="post-stop") if service.overlap.is_old_available:
                service.send(Event.POST_STOP_ENDED)  # It would clean up after a running instance.
            case RunHook(name=name):
                if name == "init":
                    service.start_log.begin(name)
                service.current_operation.begin(service.hooks.run_and_post_result(name))
            case StopInit(kill):
                hook = (
                    service.release_hook
                    if service.release_hook.is_in_progress
                    else service.init_hook
                )
                await hook.signal(KILL if kill else TERM)
            case Cancel():
                service.current_operation.cancel()
                if not service.machine.should_run:
                    self._host.init_hooks.abandon(service.name)
            case Register():
                service.registration.reconcile()
            case Deregister():
                service.current_operation.begin(service.registration.deregister())
            case AwaitRequests(timeout_s):
                service.current_operation.begin(self._await_requests(timeout_s))
            case StartProcess():
                self._host.tasks.create_task(self._start(), name=f"{service.name} start")
            case SignalProcess():
                prepared = service.run.prepared
                stop_signal = prepared.stop_signal if prepared is not None else TERM
                self._host.data_guard.before_stop(service)
                await service.overlap.refuse_connections_before_stop()
                await service.run.process.signal(stop_signal)
            case KillProcess():
                await service.run.process.signal(KILL)
            case WatchReady():
                service.monitor.start_readiness_probe()
            case WatchHealth(at_once):
                service.monitor.start_health_check()
                if at_once:
                    service.monitor.check_health_now()
            case StopWatching():
                service.notify_parts(lambda part: part.before_stop(), "stop preparation")
            case KeepAsOldInstance(only_for_hooks):
                service.overlap.begin(only_for_hooks=only_for_hooks)
            case Failed(reason, starting, out_of_memory):
                await self._on_failure(reason, starting=starting, out_of_memory=out_of_memory)
            case RequestRestart(reason):
                service.unhealthy_restarter.request_restart(reason)
            case BecameReady():
                self._on_ready()
            case TrialPassed():
                service.mark_good()
            case ServiceReport(state, reason):
                await self._log_state(state, reason)
            case _:
                assert_never(effect)

    async def _await_requests(self, timeout_s: float) -> None:
        service = self._service
        work_number = service.current_operation.number
        if await wait_for_requests(service.run, timeout_s):
            reason = "no request is running"
        else:
            reason = f"requests are still running after {timeout_s:g} s"
        service.post_result(work_number, Event.REQUESTS_ENDED, reason)

    def _on_ready(self) -> None:
        service = self._service
        ready_at = service.records.current.run.ready_at
        if not ready_at:  # Convert the time of the state change to a Unix time.
            ready_at = clock.wall() - (clock.now() - service.machine.state_since)
        service.records.save(was_ready=True, ready_at=ready_at)
        if service.records.current.targets and not service.machine.plan.balancer:
            # Deregister from load balancers that are no longer configured.
            service.registration.reconcile()
        if service.reconfiguration.is_hook_postponed or service.files.is_hook_postponed:
            service.queue_rerender()

    async def _log_state(self, state: ServiceState, reason: str) -> None:
        """Write a state to the journal, with the last output and any conflict after a failure."""
        service = self._service
        is_waiting_to_restart = state in BACKOFF_STATES
        lines = service.start_log.select_displayed_lines(waits=is_waiting_to_restart)
        if is_waiting_to_restart:
            await service.port_conflict.find_owner(service.start_log.read_output())
        message = "; ".join([reason, *list_conflicts(service), *quote_log_lines(lines)])
        release = str(service.release or "")
        self._host.journal.write(
            "service", service.name, message, state=str(state), release=release
        )

    async def _on_failure(self, reason: str, *, starting: bool, out_of_memory: bool) -> None:
        """Diagnose and record a failure, and roll back the change that is on trial, if any."""
        service = self._service
        if starting:
            await service.port_conflict.find_owner(service.start_log.read_output())
        service.records.save_later(
            restarts=service.machine.restarts_after_failures, all_restarts=service.machine.restarts
        )
        # This includes a process that had already become ready, because its failure rolls back the
        # change that is on trial.
        if starting or not service.machine.passed_trial:
            service.start_log.save(reason)
        cause = append_failure_cause(
            reason,
            service.port_conflict.reason if starting else "",
            service.start_log.last_lines(CAUSE_LINES),
            out_of_memory=out_of_memory,
        )
        service.start_log.record_failure(cause)
        # A crash loop and an unhealthy service get their own timeline events.
        if (
            service.machine.consecutive_failures <= CRASH_LOOP_FAILURES
            and service.machine.state is not ServiceState.READY
        ):
            text = service.secrets.redact(cause)
            group = str(service.spec.service_group)
            code = EntryCode.OUT_OF_MEMORY if out_of_memory else EntryCode.INFO
            self._host.local_timeline.record(
                clock.wall(),
                EntryKind.CRASH,
                text,
                group=group,
                rollout=service.published.rollout_id,
                code=code,
            )
        service.on_failure(cause, starting=starting)

    async def _start(self) -> None:
        """Start the process in the holder, and post the result as an event."""
        service = self._service
        try:
            try:
                await self._start_process()
            finally:
                await service.overlap.finish_start()
        except Exception as error:  # noqa: BLE001  Other services must keep running.
            reason = service.error_boundary.report("service startup", error)
            # If the process is running, it must be supervised despite the error.
            service.send(
                Event.START_REFUSED if service.run.process.pid is None else Event.STARTED, reason
            )

    async def _start_process(self) -> None:
        service = self._service
        if not await wait_for_way(service):
            service.send(Event.START_REFUSED, "the start was cancelled")
            return
        service.run.process.set_holder_name(await service.overlap.reserve_holder_name())
        prepared, rendering = service.record_start()
        # Without a record, the next supervisor would not know what is running.
        if service.records.write_error:
            service.send(
                Event.START_REFUSED, f"cannot start the process: {service.records.write_error}"
            )
            return
        try:
            if prepared.listen or prepared.opens_own_ports:
                await service.overlap.set_up_sockets(
                    service.run.process.holder_name,
                    prepared.render_listen_addresses(rendering.context),
                )
            job_arguments = service.job.mark_run_started() if service.job is not None else ()
            pid = await service.run.process.start(
                prepared,
                job_arguments,
                term=rendering.term,
                trusts_proxy=service.host.firewall.hides_behind_proxy(service.spec),
            )
        except UnavailableError:
            # The connection to the holder is lost. This supervisor will exit, and the next one will
            # find out whether the process was started.
            return
        except SteadError as error:
            service.send(Event.START_REFUSED, f"the process could not be started: {error.cause}")
            return
        service.records.save(start_id=service.run.process.start_id, was_ready=False, ready_at=0.0)
        if service.job is not None:
            service.job.record_start_id(service.run.process.start_id)
        reason = f"process {pid} of {prepared.package.ident} is up"
        service.post(
            ServiceEvent(event=Event.STARTED, reason=reason, warm_up_s=service.overlap.warm_up_s)
        )
        if service.run.process.has_reported_ready:
            service.send(Event.READY_OK, SELF_REPORTED_READY)
        service.queue_rerender()  # The inputs of the templates may have changed during the start.
