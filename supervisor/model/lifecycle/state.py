"""The state machine of a service, defined as a table of states and events.

The census lists the serving members of each service group, and a bind is a service's dependency on
another group. events.py defines the states, events and effects. A service's plan (`ServicePlan`)
lists its hooks, probes and timeouts.

A service is ready once its readiness probe passes or it reports readiness itself. Without either,
it is ready after a short minimum uptime and, if it has a health check, the first passed check.
While an old instance is serving, the new one can have a warm-up period, during which it stays in
`starting` and after which it is probed again.

Health is separate from readiness. A ready service is healthy, unhealthy or unknown (see
health_counter.py). An unhealthy service is removed from the binds of other services. It is
restarted only if its plan or the operator asks for that, because a faulty check must not take down
a working service (see unhealthy_restart.py). During startup, failed checks are ignored and only the
readiness deadline applies.

A release passes its trial once it has served without interruption for the trial period. An update
that becomes unhealthy during its trial is rolled back (see release_choice.py).

To stop, a service leaves the census and binds, drains (see drain.py) and is sent the shutdown
signal, followed by SIGKILL after a timeout. The post-stop hook runs after the process has exited.
If the process exits while draining, the rest of the drain is skipped.

A restart with a new release may keep the old instance serving while the release's hooks run. If two
instances cannot run side by side, the old one then stops as described above, and the start repeats.

A failed service is restarted after a backoff (see restart_backoff.py), or immediately if it
had been up for a while before its first failure. A service that missed its readiness deadline gets
twice as long on its next start. After several consecutive failures, the service enters the crash
loop state, which reports their common cause.

A job is `running` until its process exits, and then `down`. It is neither probed nor restarted, but
it may have a time limit.

Each step finishes or is cancelled before the next begins. Requests to start or stop set the desired
state and are never queued. Every decision is reported with its reason, and `svc status` shows the
most recent ones.

This module takes time and randomness as arguments and returns effects, which service/driver.py
carries out. Restarts for configuration changes are decided in core/restart_or_reload.py.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from random import Random
from types import MappingProxyType
from typing import Final, NamedTuple, assert_never

from msgspec.structs import replace

from steadlib.cli.duration import describe_duration
from steadlib.limits import CRASH_LOOP_FAILURES, KILL_RETRY_S
from supervisor.model.lifecycle.drain import Drain, DrainStep, plan_drain
from supervisor.model.lifecycle.events import (
    AwaitRequests,
    BecameReady,
    Cancel,
    Check,
    Decision,
    Deregister,
    Effect,
    Event,
    Failed,
    KeepAsOldInstance,
    KillProcess,
    Prepare,
    Register,
    RequestRestart,
    RunHook,
    ServiceEvent,
    ServiceHealth,
    ServicePlan,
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
from supervisor.model.lifecycle.health_counter import NO_CHECKS, PASSING_RESULTS, HealthCounters
from supervisor.model.lifecycle.restart_backoff import (
    Failure,
    RestartBackoff,
    get_restart_delay,
    summarize_failures,
)
from supervisor.model.lifecycle.stalls import StallAllowance, measure_stall

# A process that ran this long did not fail on startup, so its first failure is followed by an
# immediate restart.
STABLE_UPTIME_S: Final = 10.0
# The number of consecutive failures kept in order to report their common cause and when they began.
FAILURES_KEPT: Final = 10
# How many times the readiness deadline can double. A host that is eight times slower has a
# different problem.
READY_DEADLINE_DOUBLINGS_MAX: Final = 3
# The number of decisions kept for `svc status`. This covers a start, a stop and the failures in
# between.
MAX_DECISIONS: Final = 20


class Outage(NamedTuple):
    """The time at which a service stopped working, and the reason for its latest failure."""

    since: float
    reason: str
    out_of_memory: bool = False


@dataclass(slots=True)
class StateMachine:
    """The state machine of one service.

    Callers drive it with `handle()` and `tick()` and never call the transition methods directly.
    """

    backoff: RestartBackoff
    random_source: Random  # The source of jitter for restart delays.
    now: float
    state: ServiceState = ServiceState.DOWN
    should_run: bool = False  # Whether the service should be running.
    plan: ServicePlan = field(default_factory=ServicePlan)
    state_since: float = 0.0  # The time at which the current state was entered.
    # The time at which the ready service last became unhealthy or recovered, if it has.
    health_changed_at: float | None = None
    up_since: float | None = None  # The start time of the process.
    deadline: float | None = None  # The time at which `tick()` next acts.
    stopped_by_failure: bool = False  # Whether a failure caused the current stop.
    consecutive_failures: int = 0  # The number of consecutive failures.
    # The most recent consecutive failures.
    recent_failures: deque[Failure] = field(default_factory=lambda: deque(maxlen=FAILURES_KEPT))
    # The number of consecutive starts that missed the readiness deadline.
    missed_deadlines: int = 0
    # Whether this is the first failure of a process that had been up for a while.
    was_stable: bool = False
    restarts: int = 0  # The number of starts after the first.
    restarts_after_failures: int = 0
    restart_pending: bool = False  # Whether a restart was requested during a start or stop.
    timed_out: bool = False  # Whether the current or last stop was caused by a job's time limit.
    checks: HealthCounters = NO_CHECKS  # The health check results of the running process.
    warm_up_s: float = 0.0  # The length of the warm-up that has yet to begin for this start.
    is_warming_up: bool = False  # Whether a warm-up is in progress. It lasts until `deadline`.
    warm_up_span: tuple[float, float] | None = None  # The start and end of this process's warm-up.
    passed_trial: bool = False
    # The end of the trial period. It is set while the service is serving.
    trial_ends_at: float | None = None
    # The time at which the consecutive failure count is reset.
    reset_failures_at: float | None = None
    reason: str = "not started yet"  # The reason for the current state, as shown to users.
    # When and why the service stopped working, or None if it has recovered.
    outage: Outage | None = None
    drain: Drain | None = None  # The drain in progress, if any.
    stop_reason: str = ""  # The reason for the current stop.
    decisions: deque[Decision] = field(default_factory=lambda: deque(maxlen=MAX_DECISIONS))
    # The extra time granted to the current state's deadline because the supervisor itself stalled.
    stall_allowance: StallAllowance = field(default_factory=StallAllowance)
    _effects: list[Effect] = field(default_factory=list)

    def handle(self, event: ServiceEvent, now: float) -> list[Effect]:
        """Handle an event and return the effects to carry out, in order.

        Raise LookupError if the table has no such transition, which indicates a bug.
        """
        try:
            transition = TRANSITIONS[self.state][event.event]
        except KeyError:
            raise LookupError(f"no transition for {event.event} in state {self.state}") from None
        self.now = now
        transition(self, event)
        effects, self._effects = self._effects, []
        return effects

    def tick(self, now: float, awaited: str = "") -> list[Effect]:
        """Handle the deadline if it has passed, and return the effects.

        `awaited` describes what a starting service is still waiting for.
        """
        if self.deadline is None or now < self.deadline:
            return []
        reason = awaited if self.state is ServiceState.STARTING else ""
        return self.handle(ServiceEvent(event=Event.DEADLINE, reason=reason), now)

    @property
    def has_readiness_or_trial_deadline(self) -> bool:
        """Whether the readiness deadline or the end of the trial period is pending."""
        if self.state is ServiceState.STARTING:
            return not self.is_warming_up
        return self.state is ServiceState.READY and self.trial_ends_at is not None

    def discount_stall(self, now: float) -> bool:
        """Postpone the pending deadline after a supervisor stall. Return True if it moved.

        A stall is a period in which the supervisor did not run, so the service is not to blame for
        it. Call this before each event, and every STALL_POLL_S while
        `has_readiness_or_trial_deadline` is true.
        """
        stalled_s = measure_stall(now - self.now)
        self.now = now
        if not stalled_s or not self.has_readiness_or_trial_deadline:
            return False
        if self.state is ServiceState.READY and self.trial_ends_at is not None:
            self.trial_ends_at = self.stall_allowance.postpone(self.trial_ends_at, stalled_s, now)
            self.update_trial_deadline()
        elif self.deadline is not None:
            self.deadline = self.stall_allowance.postpone(self.deadline, stalled_s, now)
        return True

    def set_reason(self, reason: str) -> None:
        """Update the displayed reason without changing the state."""
        self.reason = reason

    def change_plan(self, plan: ServicePlan) -> None:
        """Replace the settings for the running process."""
        self.plan = plan

    def wait_until(self, deadline: float) -> None:
        """Set the time at which to retry after an unexpected failure."""
        self.deadline = deadline

    def end_warm_up(self, now: float) -> None:
        """End the warm-up early because no other instance is serving anymore."""
        self.warm_up_s = 0.0
        if self.is_warming_up and self.warm_up_span is not None:
            started_at, _ = self.warm_up_span
            self.deadline = now
            self.warm_up_span = (started_at, now)

    def measure_warm_up(self, since: float, now: float) -> float:
        """Return the seconds that this process has spent in a warm-up that began after `since`."""
        if self.warm_up_span is None:
            return 0.0
        started_at, ends_at = self.warm_up_span
        if started_at < since:
            return 0.0
        return min(now, ends_at) - started_at

    @property
    def health(self) -> ServiceHealth:
        return self.checks.health

    @property
    def last_check(self) -> Check | None:
        return self.checks.last_result

    @property
    def serving(self) -> bool:
        """Whether binds may use the service, which must be both ready and healthy."""
        return self.state is ServiceState.READY and self.known_health is ServiceHealth.HEALTHY

    @property
    def is_failing(self) -> bool:
        """Whether the service has a lasting failure, or serves only between crashes."""
        if self.consecutive_failures == 1 and self.is_expected_to_serve:
            return False
        is_unstable = self.consecutive_failures >= CRASH_LOOP_FAILURES and not self.passed_trial
        return self.outage is not None and (not self.serving or is_unstable)

    @property
    def is_expected_to_serve(self) -> bool:
        """Whether the service is on its way to serving, and nothing suggests that it will fail."""
        return (
            self.should_run
            and not self.serving
            and (self.state is not ServiceState.READY or self.health is ServiceHealth.UNKNOWN)
            and self.consecutive_failures < CRASH_LOOP_FAILURES
            and not self.missed_deadlines
        )

    @property
    def is_starting_up(self) -> bool:
        """Whether the process runs but has not been ready yet, so that a signal might kill it."""
        return self.state is ServiceState.STARTING and self.warm_up_span is None

    @property
    def known_health(self) -> ServiceHealth:
        """The service's health. A ready service without a health check counts as healthy."""
        if self.plan.health_check:
            return self.health
        return ServiceHealth.HEALTHY if self.state is ServiceState.READY else ServiceHealth.UNKNOWN

    @property
    def is_unresponsive(self) -> bool:
        """Whether the service was healthy and has since failed enough checks for a restart."""
        limit_reached = 0 < self.plan.restart_after <= self.checks.consecutive_failures
        return limit_reached and self.checks.has_passed and self.state is ServiceState.READY

    def get_uptime_s(self, now: float) -> float:
        """Return the uptime of the process, or 0 if it is not running."""
        return now - self.up_since if self.up_since is not None else 0.0

    def has_min_uptime(self, now: float) -> bool:
        """Return whether the process has been running for at least `plan.settle_s`."""
        return self.up_since is not None and self.get_uptime_s(now) >= self.plan.settle_s

    # Transitions.

    def ignore(self, _: ServiceEvent) -> None:
        """Ignore an event that arrived late or that requests the current state."""

    def on_start_requested(self, _: ServiceEvent) -> None:
        self.should_run = True

    def defer_stop(self, event: ServiceEvent) -> None:
        if self.should_run:
            self.should_run = False
            self.restart_pending = False
            self.report(self.state, event.reason)

    def defer_restart(self, event: ServiceEvent) -> None:
        """Schedule a restart for when the current start or stop has finished."""
        self.stopped_by_failure = False
        self.restart_pending = True
        self.report(self.state, event.reason)

    def on_start_while_down(self, event: ServiceEvent) -> None:
        self.should_run = True
        self.reset_failures()
        self.begin_waiting(event.reason)

    def begin_waiting(self, reason: str) -> None:
        self.stopped_by_failure = False
        self.restart_pending = False
        self.enter_state(ServiceState.WAITING, reason)
        self.emit(Prepare())

    def restart_waiting(self, event: ServiceEvent) -> None:
        """Handle a restart request while no process is running."""
        self.reset_failures()
        self.emit(Cancel())
        self.begin_waiting(event.reason)

    def on_blocked(self, event: ServiceEvent) -> None:
        if event.is_persistent_error:
            self.record_outage(event.reason)
        if event.reason != self.reason:
            self.report(ServiceState.WAITING, event.reason)

    def begin_init(self, event: ServiceEvent) -> None:
        assert event.plan is not None
        self.plan = event.plan
        if self.plan.init:
            self.enter_state(
                ServiceState.INITIALIZING,
                event.reason or "package, binds and configuration are ready",
            )
            self.emit(RunHook("init"))
        else:
            self.begin_spawn(event)

    def end_init(self, event: ServiceEvent) -> None:
        """Continue after the init hook has finished or has been stopped."""
        if self.stop_reason:
            self.begin_finish(event.reason)
        else:
            self.begin_spawn(event)

    def fail_init(self, event: ServiceEvent) -> None:
        if self.stop_reason:
            self.begin_finish(event.reason)
        else:
            self.fail(event)

    def stop_init(self, event: ServiceEvent) -> None:
        """Stop the init hook gracefully, because it may be running a migration."""
        self.should_run = False
        self.begin_init_stop(event.reason)

    def restart_init(self, event: ServiceEvent) -> None:
        self.reset_failures()
        self.restart_pending = True
        self.begin_init_stop(event.reason)

    def begin_init_stop(self, reason: str) -> None:
        is_stopping = bool(self.stop_reason)
        self.stop_reason = reason
        self.report(self.state, f"{reason}; waiting for the hook to exit")
        if not is_stopping:
            self.deadline = self.now + self.plan.stop_timeout_s
            self.emit(StopInit())

    def on_init_deadline(self, _: ServiceEvent) -> None:
        if self.stop_reason:
            self.deadline = self.now + KILL_RETRY_S
            self.report(
                self.state,
                f"{self.stop_reason}; the hook did not exit within {self.plan.stop_timeout_s:g} "
                "s, sending SIGKILL",
            )
            self.emit(StopInit(kill=True))

    def begin_spawn(self, event: ServiceEvent) -> None:
        self.enter_state(
            ServiceState.SPAWNING, event.reason or "no init hook: starting the process"
        )
        self.emit(StartProcess())

    def begin_starting(self, event: ServiceEvent) -> None:
        self.up_since = self.now
        self.passed_trial = False
        self.timed_out = False
        self.checks = NO_CHECKS
        self.warm_up_s = event.warm_up_s
        self.warm_up_span = None
        if self.plan.job:
            self.begin_running(event)
        else:
            self.enter_state(ServiceState.STARTING, event.reason)
        if not self.should_run or self.restart_pending:
            if self.should_run:
                reason = "a restart was requested during startup"
            else:
                reason = "a stop was requested during startup"
            self.begin_drain(replace(event, reason=reason))
            return
        if self.plan.job:
            return
        self.watch_start()
        if self.plan.post_run:
            self.emit(RunHook("post-run"))

    def begin_running(self, event: ServiceEvent) -> None:
        self.enter_state(ServiceState.RUNNING, event.reason)
        if self.plan.run_timeout_s:  # A timeout of 0 means no limit.
            assert self.up_since is not None
            self.deadline = self.up_since + self.plan.run_timeout_s

    @property
    def ready_deadline_s(self) -> float:
        """The time allowed for this start, which doubles after each missed deadline.

        Otherwise a program that is slowed down by a busy host would be stopped at the same point
        every time.
        """
        doublings = min(self.missed_deadlines, READY_DEADLINE_DOUBLINGS_MAX)
        return self.plan.ready_deadline_s * (1 << doublings)

    def watch_start(self) -> None:
        """Set the startup deadline and begin the probe that detects readiness, if any."""
        self.deadline = self.now + self.ready_deadline_s
        if self.plan.notifies_ready:
            return
        if self.plan.ready_probe:
            self.emit(WatchReady())
        elif self.plan.health_check:
            self.emit(WatchHealth())
        else:
            self.deadline = self.now + self.plan.settle_s

    def attach(self, event: ServiceEvent) -> None:
        """Take over a process that a previous supervisor started."""
        assert event.plan is not None
        self.plan = event.plan
        self.should_run = True
        self.warm_up_s = 0.0
        self.warm_up_span = None
        self.up_since = self.now - event.uptime_s
        self.checks = HealthCounters(has_passed=event.was_healthy)
        self.emit(Cancel())
        if self.plan.job:
            self.begin_running(event)
        elif event.was_ready:
            self.enter_ready(event.reason)
        else:
            self.enter_state(ServiceState.STARTING, event.reason)
            self.watch_start()
        self.state_since = self.now - event.time_in_state_s
        if self.plan.post_run and event.is_post_run_pending:
            self.emit(RunHook("post-run"))

    def on_start_deadline(self, event: ServiceEvent) -> None:
        """Handle the end of the warm-up, of the minimum uptime or of the readiness deadline."""
        if self.is_warming_up:
            self.probe_after_warm_up()
        elif (
            not self.plan.ready_probe
            and not self.plan.notifies_ready
            and not self.plan.health_check
        ):
            self.complete_startup("running; no readiness probe configured")
        else:
            reason = f"not ready within {self.ready_deadline_s:g} s"
            if event.reason:
                reason += f": {event.reason}"
            self.count_failure(reason)
            self.missed_deadlines += 1
            self.begin_drain(ServiceEvent(event=Event.DEADLINE, reason=reason))

    def become_ready(self, event: ServiceEvent) -> None:
        self.complete_startup(event.reason or "readiness probe passed")

    def complete_startup(self, reason: str) -> None:
        """Mark the service as ready, or begin its warm-up if one is pending."""
        if self.warm_up_s:
            self.report(
                self.state,
                f"{reason}; warm-up: the old instance keeps serving requests for "
                f"{describe_duration(self.warm_up_s)}",
            )
            self.deadline = self.now + self.warm_up_s
            self.warm_up_s = 0.0
            self.is_warming_up = True
            self.warm_up_span = self.now, self.deadline
        elif not self.is_warming_up:
            self.enter_ready(reason)

    def probe_after_warm_up(self) -> None:
        self.is_warming_up = False
        self.checks = NO_CHECKS
        if self.plan.notifies_ready or not (self.plan.ready_probe or self.plan.health_check):
            self.enter_ready("warm-up finished")
        else:
            self.deadline = self.now + self.ready_deadline_s
            self.emit(WatchReady() if self.plan.ready_probe else WatchHealth(at_once=True))

    def enter_ready(self, reason: str) -> None:
        self.enter_state(ServiceState.READY, reason)
        self.trial_ends_at = None
        self.reset_failures_at = self.now + self.backoff.cooldown_s
        self.emit(BecameReady())
        if self.plan.balancer:
            self.emit(Register())
        if self.plan.health_check:
            self.emit(WatchHealth())
        self.update_trial_deadline()

    def on_health(self, event: ServiceEvent) -> None:
        """Handle a health check result while the service is ready."""
        self.count_check(event)
        self.update_trial_deadline()

    def on_startup_health(self, event: ServiceEvent) -> None:
        """Handle a health check result while the service is starting.

        If there is no readiness probe, the first passed check makes the service ready.
        """
        self.count_check(event)
        if (
            event.check in PASSING_RESULTS
            and not self.plan.ready_probe
            and not self.plan.notifies_ready
            and self.has_min_uptime(self.now)
        ):
            self.complete_startup(f"first health check passed: {event.reason}")

    def count_check(self, event: ServiceEvent) -> None:
        assert event.check is not None
        previous_health = self.health
        successes = self.plan.health_successes if self.state is ServiceState.READY else 1
        self.checks = self.checks.add_result(
            event.check, failures=self.plan.health_failures, successes=successes
        )
        is_unhealthy = self.health is ServiceHealth.UNHEALTHY
        if self.state is ServiceState.READY and is_unhealthy and event.check not in PASSING_RESULTS:
            self.record_outage(event.reason)
            self.set_reason(f"{self.health}: {event.reason}")
        if self.health is not previous_health and self.state is ServiceState.READY:
            self.report(self.state, f"{self.health}: {event.reason}")
            if ServiceHealth.UNHEALTHY in (previous_health, self.health):
                self.health_changed_at = self.now
            if self.serving:
                self.outage = None
            if is_unhealthy:
                self.emit(Failed(f"unhealthy: {event.reason}"))
        if self.is_unresponsive:
            self.emit(
                RequestRestart(
                    f"{self.checks.consecutive_failures} failed health checks in a row: "
                    f"{event.reason}"
                )
            )

    def update_trial_deadline(self) -> None:
        """Update the end of the trial, which runs only while the service is serving."""
        if self.passed_trial or not self.serving:
            self.trial_ends_at = None
        elif self.trial_ends_at is None:
            self.trial_ends_at = self.now + self.plan.trial_s
        self.deadline = min(
            (at for at in (self.trial_ends_at, self.reset_failures_at) if at is not None),
            default=None,
        )

    def restart_unresponsive(self, event: ServiceEvent) -> None:
        """Restart a service that keeps failing its check, now that its group can spare it."""
        self.count_failure(event.reason)
        self.begin_drain(event)

    def on_ready_deadline(self, _: ServiceEvent) -> None:
        if self.trial_ends_at is not None and self.now >= self.trial_ends_at:
            self.passed_trial = True
            self.emit(TrialPassed())
        if self.reset_failures_at is not None and self.now >= self.reset_failures_at:
            self.reset_failures_at = None
            self.reset_failures()
        self.update_trial_deadline()

    def reconfigure(self, event: ServiceEvent) -> None:
        self.report(self.state, event.reason)
        self.emit(RunHook("reconfigure"))
        if self.state is ServiceState.READY:
            # The new configuration starts a new trial.
            self.passed_trial = False
            self.trial_ends_at = None
            self.update_trial_deadline()

    def fail(self, event: ServiceEvent) -> None:
        """Handle a failed init hook, a failure to spawn, or a process exiting on its own."""
        self.emit(StopWatching())
        if self.plan.job:
            # A job is not retried. It starts again only if a restart was already requested.
            self.should_run = self.restart_pending
        else:
            self.count_failure(event.reason, out_of_memory=event.out_of_memory)
        self.begin_finish(event.reason)

    def on_job_deadline(self, _: ServiceEvent) -> None:
        """Stop a job that has exceeded its time limit."""
        self.should_run = False
        self.timed_out = True
        self.begin_drain(
            ServiceEvent(
                event=Event.DEADLINE, reason=f"timed out after {self.plan.run_timeout_s:g} s"
            )
        )

    def begin_restart(self, event: ServiceEvent) -> None:
        self.stopped_by_failure = False
        self.reset_failures()
        self.outage = None
        if event.old_instance_serves:
            # This instance gets no requests, so it needs no drain.
            self.emit(StopWatching())
            self.stop_reason = event.reason
            self.begin_stop(event)
        elif event.side_by_side and self.state is ServiceState.READY:
            self.start_side_by_side(event)
        else:
            self.begin_drain(event)

    def start_side_by_side(self, event: ServiceEvent) -> None:
        self.emit(StopWatching())
        self.emit(KeepAsOldInstance(event.only_for_hooks))
        self.restarts += 1
        self.up_since = None
        self.checks = NO_CHECKS
        self.begin_waiting(event.reason)

    def stop_old_instance(self, event: ServiceEvent) -> None:
        """Drain the old instance, which the driver has made the current process again."""
        assert event.plan is not None
        self.plan = event.plan
        self.restarts -= 1  # The end of the stop counts this restart again.
        self.begin_drain(event)

    def on_stop_requested(self, event: ServiceEvent) -> None:
        self.should_run = False
        self.begin_drain(event)

    def begin_drain(self, event: ServiceEvent) -> None:
        self.stop_reason = event.reason
        self.emit(StopWatching())
        self.drain = plan_drain(
            self.plan,
            was_ready=self.state is ServiceState.READY or event.was_ready,
            propagation_s=event.propagation_s,
            is_fencing=event.is_fencing,
            is_behind_proxy=event.is_behind_proxy,
            now=self.now,
        )
        if self.drain is None:
            self.begin_stop(event)
            return
        self.enter_state(
            ServiceState.DRAINING,
            f"{event.reason}; waiting before the stop signal: {self.drain.remaining_description}",
        )
        self.begin_drain_step(reason="")

    def begin_drain_step(self, reason: str) -> None:
        """Begin the next drain step, or stop the service if none is left.

        `reason` describes how the previous step ended.
        """
        assert self.drain is not None
        if self.drain.is_at(DrainStep.PROPAGATE) and self.now >= self.drain.propagated_at:
            self.drain = self.drain.complete_step()
        if not self.drain.remaining_steps:
            self.begin_stop(ServiceEvent(event=Event.DRAINED, reason=reason))
            return
        if reason:
            self.report(
                self.state,
                f"{reason}; still waiting before the stop signal: "
                f"{self.drain.remaining_description}",
            )
        self.emit_drain_step()
        self.deadline = self.drain.next_deadline

    def emit_drain_step(self) -> None:
        assert self.drain is not None
        match self.drain.remaining_steps[0]:
            case DrainStep.DEREGISTER:
                self.emit(Deregister())
            case DrainStep.PRE_STOP:
                self.emit(RunHook("pre-stop"))
            case DrainStep.REQUESTS:
                self.emit(AwaitRequests(self.plan.drain_timeout_s / 2))
            case DrainStep.DRAINED:
                self.emit(RunHook("drained"))
            case DrainStep.PROPAGATE:
                pass  # This step only waits for its deadline.
            case step:
                assert_never(step)

    def end_drain_step(self, event: ServiceEvent) -> None:
        """Handle the result of a drain step, ignoring late results of earlier steps."""
        assert self.drain is not None
        if self.drain.is_at(DRAIN_STEP_BY_EVENT[event.event]):
            self.drain = self.drain.complete_step()
            self.begin_drain_step(event.reason)

    def on_not_drained(self, event: ServiceEvent) -> None:
        """Handle a report that clients are still connected.

        Only the first report is logged, because the number of clients may change every second.
        """
        assert self.drain is not None
        if not self.drain.is_at(DrainStep.DRAINED):
            return
        is_first_report = not self.drain.last_result
        self.drain = self.drain.schedule_retry(event.reason, self.now)
        self.deadline = self.drain.next_deadline
        self.reason = (
            f"{self.stop_reason}; waiting before the stop signal: "
            f"{self.drain.remaining_description}"
        )
        if is_first_report:
            self.report(self.state, self.reason)

    def on_drain_deadline(self, _: ServiceEvent) -> None:
        assert self.drain is not None
        if self.now >= self.drain.timeout_at:
            self.emit(Cancel())
            self.begin_stop(
                ServiceEvent(
                    event=Event.DEADLINE,
                    reason=(
                        f"drain timed out after {self.drain.timeout_s:g} s, sending the stop "
                        f"signal; unfinished steps: {self.drain.remaining_description}"
                    ),
                )
            )
        elif self.drain.is_at(DrainStep.PROPAGATE):
            self.begin_drain_step(
                f"waited {describe_duration(self.drain.wait_s)} for other hosts to be notified"
            )
        elif self.drain.retry_at is not None:
            self.drain = self.drain.start_retry()
            self.emit_drain_step()
            self.deadline = self.drain.next_deadline

    def begin_stop(self, event: ServiceEvent) -> None:
        self.drain = None
        self.enter_state(ServiceState.STOPPING, event.reason or self.reason)
        self.deadline = self.now + self.plan.stop_timeout_s
        self.emit(SignalProcess())

    def kill(self, _: ServiceEvent) -> None:
        self.deadline = self.now + KILL_RETRY_S
        self.report(
            self.state,
            f"still running {self.plan.stop_timeout_s:g} s after the stop signal, sending SIGKILL",
        )
        self.emit(KillProcess())

    def end_stop(self, event: ServiceEvent) -> None:
        """Handle a requested exit of the process, and cancel any hook that is still running."""
        self.drain = None
        self.emit(Cancel())
        self.begin_finish(event.reason)

    def cancel_start(self, event: ServiceEvent) -> None:
        """Move straight to DOWN, since nothing has been started."""
        self.should_run = False
        self.emit(Cancel())
        self.enter_state(ServiceState.DOWN, event.reason)

    def begin_finish(self, reason: str) -> None:
        """Run the post-stop hook, if there is one, now that the process has exited."""
        self.up_since = None
        self.checks = NO_CHECKS
        if self.stop_reason:
            reason = f"{self.stop_reason}; {reason}"
            self.stop_reason = ""
        if self.plan.post_stop:
            self.enter_state(ServiceState.FINISHING, reason)
            self.emit(RunHook("post-stop"))
        else:
            self.choose_state_after_exit(reason)

    def on_post_stop_ended(self, event: ServiceEvent) -> None:
        self.choose_state_after_exit(
            f"{self.reason}; {event.reason}" if event.reason else self.reason
        )

    def choose_state_after_exit(self, reason: str) -> None:
        """Choose the next state after the process and its post-stop hook have exited."""
        if not self.should_run:
            self.enter_state(ServiceState.DOWN, reason)
            return
        self.restarts += 1
        if self.stopped_by_failure:
            self.restarts_after_failures += 1
        if not self.stopped_by_failure or self.restart_pending:
            self.begin_waiting(reason)
            return
        self.restart_after_failure(reason)

    def restart_after_failure(self, reason: str) -> None:
        """Restart a service that had been stable immediately, and any other after a backoff."""
        if self.was_stable:
            self.begin_waiting(
                f"{reason}; restarting immediately because the service had been running for a while"
            )
            return
        delay = get_restart_delay(
            self.backoff, self.consecutive_failures, self.random_source.random()
        )
        if self.consecutive_failures < CRASH_LOOP_FAILURES:
            self.enter_state(
                ServiceState.BACKOFF,
                f"{reason}; failure {self.consecutive_failures} in a row, next start in "
                f"{describe_duration(delay)}",
            )
        else:
            self.enter_state(
                ServiceState.CRASH_LOOPING,
                f"{summarize_failures(self.consecutive_failures, self.recent_failures)}; "
                f"next start in {describe_duration(delay)}",
            )
        self.deadline = self.now + delay

    def retry(self, _: ServiceEvent) -> None:
        self.begin_waiting(f"retrying after failure {self.consecutive_failures}")

    # Failures and reports.

    def count_failure(self, reason: str, *, out_of_memory: bool = False) -> None:
        self.was_stable = (
            self.state is ServiceState.READY
            and self.consecutive_failures == 0
            and self.get_uptime_s(self.now) >= min(STABLE_UPTIME_S, self.backoff.cooldown_s)
        )
        self.stopped_by_failure = True
        self.consecutive_failures += 1
        self.recent_failures.append(Failure(self.now, reason))
        self.record_outage(reason, out_of_memory=out_of_memory)
        self.emit(
            Failed(
                reason,
                during_startup=self.state is not ServiceState.READY,
                out_of_memory=out_of_memory,
            )
        )

    def record_outage(self, reason: str, *, out_of_memory: bool = False) -> None:
        """Begin an outage, or give the one in progress its present reason."""
        since = self.now if self.outage is None else self.outage.since
        self.outage = Outage(since, reason, out_of_memory)

    def reset_failures(self) -> None:
        """Reset the count of consecutive failures."""
        if self.health is not ServiceHealth.UNHEALTHY:
            self.outage = None
        self.consecutive_failures = 0
        self.missed_deadlines = 0
        self.recent_failures.clear()

    def enter_state(self, state: ServiceState, reason: str) -> None:
        """Enter a state and clear the previous state's deadline."""
        self.state = state
        self.state_since = self.now
        self.health_changed_at = None
        self.deadline = None
        self.is_warming_up = False
        self.stall_allowance = StallAllowance()
        self.report(state, reason)

    def report(self, state: ServiceState, because: str) -> None:
        self.reason = because
        self.decisions.append(Decision(self.now, state, because))
        self.emit(ServiceReport(state, because))

    def emit(self, effect: Effect) -> None:
        self._effects.append(effect)


DRAIN_STEP_BY_EVENT: Mapping[Event, DrainStep] = MappingProxyType(
    {
        Event.DEREGISTERED: DrainStep.DEREGISTER,
        Event.PRE_STOP_ENDED: DrainStep.PRE_STOP,
        Event.REQUESTS_ENDED: DrainStep.REQUESTS,
        Event.DRAINED: DrainStep.DRAINED,
    }
)

Transition = Callable[[StateMachine, ServiceEvent], None]


def ignore_events(*events: Event) -> dict[Event, Transition]:
    return dict.fromkeys(events, StateMachine.ignore)


# These events can arrive after the state that expected them. They are listed explicitly so that a
# test can detect a new event that has no transition.
_LATE_PREPARATION = (
    Event.PREPARED,
    Event.BLOCKED,
    Event.INIT_OK,
    Event.INIT_FAILED,
    Event.OLD_INSTANCE_MUST_STOP,
)
_LATE_DRAIN = (
    Event.DEREGISTERED,
    Event.PRE_STOP_ENDED,
    Event.REQUESTS_ENDED,
    Event.DRAINED,
    Event.NOT_DRAINED,
)
_LATE_HOOKS = (*_LATE_DRAIN, Event.POST_STOP_ENDED)
_LATE_PROCESS = (Event.STARTED, Event.START_REFUSED, Event.EXITED)
_LATE_MONITORING = (Event.READY_OK, Event.HEALTH, Event.UNRESPONSIVE, Event.RECONFIGURE)
_WHILE_STARTING_OR_STOPPING: dict[Event, Transition] = {
    Event.WANTED_UP: StateMachine.on_start_requested,
    Event.WANTED_DOWN: StateMachine.defer_stop,
    Event.RESTART: StateMachine.defer_restart,
    Event.ATTACHED: StateMachine.ignore,
}

_WHILE_BACKING_OFF: dict[Event, Transition] = {
    Event.WANTED_DOWN: StateMachine.cancel_start,
    Event.DEADLINE: StateMachine.retry,
    Event.RESTART: StateMachine.restart_waiting,
} | ignore_events(
    *_LATE_PREPARATION,
    *_LATE_HOOKS,
    *_LATE_PROCESS,
    *_LATE_MONITORING,
    Event.WANTED_UP,
    Event.ATTACHED,
)

TRANSITIONS: Mapping[ServiceState, Mapping[Event, Transition]] = MappingProxyType(
    {
        ServiceState.DOWN: {
            Event.WANTED_UP: StateMachine.on_start_while_down,
            Event.ATTACHED: StateMachine.attach,
        }
        | ignore_events(
            *_LATE_PREPARATION,
            *_LATE_HOOKS,
            *_LATE_PROCESS,
            *_LATE_MONITORING,
            Event.WANTED_DOWN,
            Event.DEADLINE,
            Event.RESTART,
        ),
        ServiceState.WAITING: {
            Event.WANTED_DOWN: StateMachine.cancel_start,
            Event.PREPARED: StateMachine.begin_init,
            Event.OLD_INSTANCE_MUST_STOP: StateMachine.stop_old_instance,
            Event.BLOCKED: StateMachine.on_blocked,
            Event.ATTACHED: StateMachine.attach,
            Event.RESTART: StateMachine.restart_waiting,
        }
        | ignore_events(
            *_LATE_HOOKS,
            *_LATE_PROCESS,
            *_LATE_MONITORING,
            Event.WANTED_UP,
            Event.INIT_OK,
            Event.INIT_FAILED,
            Event.DEADLINE,
        ),
        ServiceState.INITIALIZING: {
            Event.WANTED_UP: StateMachine.on_start_requested,
            Event.WANTED_DOWN: StateMachine.stop_init,
            Event.INIT_OK: StateMachine.end_init,
            Event.INIT_FAILED: StateMachine.fail_init,
            Event.OLD_INSTANCE_MUST_STOP: StateMachine.stop_old_instance,
            Event.DEADLINE: StateMachine.on_init_deadline,
            Event.RESTART: StateMachine.restart_init,
        }
        | ignore_events(
            *_LATE_HOOKS,
            *_LATE_PROCESS,
            *_LATE_MONITORING,
            Event.ATTACHED,
            Event.PREPARED,
            Event.BLOCKED,
        ),
        ServiceState.SPAWNING: _WHILE_STARTING_OR_STOPPING
        | {
            Event.STARTED: StateMachine.begin_starting,
            Event.START_REFUSED: StateMachine.fail,
            Event.EXITED: StateMachine.fail,
        }
        | ignore_events(*_LATE_PREPARATION, *_LATE_HOOKS, *_LATE_MONITORING, Event.DEADLINE),
        ServiceState.STARTING: {
            Event.WANTED_UP: StateMachine.on_start_requested,
            Event.WANTED_DOWN: StateMachine.on_stop_requested,
            Event.EXITED: StateMachine.fail,
            Event.READY_OK: StateMachine.become_ready,
            Event.HEALTH: StateMachine.on_startup_health,
            Event.DEADLINE: StateMachine.on_start_deadline,
            Event.RESTART: StateMachine.begin_restart,
            Event.RECONFIGURE: StateMachine.reconfigure,
        }
        | ignore_events(
            *_LATE_PREPARATION,
            *_LATE_HOOKS,
            Event.ATTACHED,
            Event.STARTED,
            Event.START_REFUSED,
            Event.UNRESPONSIVE,
        ),
        ServiceState.READY: {
            Event.WANTED_UP: StateMachine.on_start_requested,
            Event.WANTED_DOWN: StateMachine.on_stop_requested,
            Event.EXITED: StateMachine.fail,
            Event.HEALTH: StateMachine.on_health,
            Event.UNRESPONSIVE: StateMachine.restart_unresponsive,
            Event.DEADLINE: StateMachine.on_ready_deadline,
            Event.RESTART: StateMachine.begin_restart,
            Event.RECONFIGURE: StateMachine.reconfigure,
        }
        | ignore_events(
            *_LATE_PREPARATION,
            *_LATE_HOOKS,
            Event.ATTACHED,
            Event.STARTED,
            Event.START_REFUSED,
            Event.READY_OK,
        ),
        ServiceState.RUNNING: {
            Event.WANTED_UP: StateMachine.on_start_requested,
            Event.WANTED_DOWN: StateMachine.on_stop_requested,
            Event.EXITED: StateMachine.fail,
            Event.DEADLINE: StateMachine.on_job_deadline,
            Event.RESTART: StateMachine.begin_restart,
        }
        | ignore_events(
            *_LATE_PREPARATION,
            *_LATE_HOOKS,
            *_LATE_MONITORING,
            Event.ATTACHED,
            Event.STARTED,
            Event.START_REFUSED,
        ),
        ServiceState.DRAINING: _WHILE_STARTING_OR_STOPPING
        | {
            Event.EXITED: StateMachine.end_stop,
            Event.DEREGISTERED: StateMachine.end_drain_step,
            Event.PRE_STOP_ENDED: StateMachine.end_drain_step,
            Event.REQUESTS_ENDED: StateMachine.end_drain_step,
            Event.DRAINED: StateMachine.end_drain_step,
            Event.NOT_DRAINED: StateMachine.on_not_drained,
            Event.DEADLINE: StateMachine.on_drain_deadline,
        }
        | ignore_events(
            *_LATE_PREPARATION,
            *_LATE_MONITORING,
            Event.POST_STOP_ENDED,
            Event.STARTED,
            Event.START_REFUSED,
        ),
        ServiceState.STOPPING: _WHILE_STARTING_OR_STOPPING
        | {Event.EXITED: StateMachine.end_stop, Event.DEADLINE: StateMachine.kill}
        | ignore_events(
            *_LATE_PREPARATION, *_LATE_HOOKS, *_LATE_MONITORING, Event.STARTED, Event.START_REFUSED
        ),
        ServiceState.FINISHING: _WHILE_STARTING_OR_STOPPING
        | {Event.POST_STOP_ENDED: StateMachine.on_post_stop_ended}
        | ignore_events(
            *_LATE_PREPARATION, *_LATE_PROCESS, *_LATE_MONITORING, *_LATE_DRAIN, Event.DEADLINE
        ),
        ServiceState.BACKOFF: _WHILE_BACKING_OFF,
        ServiceState.CRASH_LOOPING: _WHILE_BACKING_OFF,
    }
)
