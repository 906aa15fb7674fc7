"""Wait for a service to start, restart or stop, and explain why it did not."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf

from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.processes import SECOND_RUN_LOG, get_process_name
from hart.version import ident_key
from steadlib.errors import ErrorCode, ServiceError, SteadError
from supervisor.api.commands.services.svc_lookup import build_row, build_unknown_service_error
from supervisor.api.host import Host
from supervisor.api.waiter import QUIET_WAIT_S, wait_for_all, wait_for_change
from supervisor.base import clock
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import quote_log_lines
from supervisor.model.groups.change_outcome import ChangeCodes, ChangeOutcome, ChangeState
from supervisor.model.groups.turns import HELD_STEPS
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceHealth, ServiceState
from supervisor.model.lifecycle.last_good import GoodState, LocalRollback
from supervisor.model.messages.service import AbsentService, StateChange
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec.spec import Topology
from supervisor.service.instance import Service
from supervisor.service.logs.query import suggest_log_command
from supervisor.service.quarantine import list_quarantines
from supervisor.service.status import describe_status

SETTLE_S = 1.0  # The time allowed for a service to process its events, which involves no slow work.
# The number of consecutive failed starts after which a command stops waiting.
MAX_FAILED_STARTS = 3
SLOW_START_S = 30.0  # A command reports the state of a start that takes this much longer.


class StartWatch:
    """The observer of a service's start or restart.

    Args:
        awaits_outcome: Whether the service must stay healthy, instead of being ready once.
        period_s: How long it must stay healthy, if not for its own health-check period.
        in_turn: Whether the restart has taken a turn, and is complete only when that has ended.
        is_loaded: Whether a rollback since the service was last loaded counts too.
    """

    def __init__(
        self,
        host: Host,
        name: str,
        *,
        awaits_outcome: bool = True,
        period_s: float | None = None,
        in_turn: bool = False,
        is_loaded: bool = False,
    ) -> None:
        if (service := host.services.get(name)) is None:
            raise build_unknown_service_error(host, name)
        self._host, self._service = host, service
        self._awaits_outcome, self._period_s, self._in_turn = awaits_outcome, period_s, in_turn
        self._earlier_rollback = None if is_loaded else service.state_trial.last_rollback
        self._earlier_config_failure = "" if is_loaded else service.config_trial.rollback_reason
        self._earlier_overlap_failure = service.overlap.rollback_reason

    async def wait(self, wait_s: float, say: ProgressCallback) -> ServiceRow:
        """Return the service's row once it has started. Its warm-up extends `wait_s`."""
        host, service = self._host, self._service
        await host.changed.wait_until(lambda: service.is_idle, SETTLE_S)
        if wait_s <= 0 or service.job is not None:  # A job is ready as soon as it is loaded.
            return build_row(service)
        wait_s += service.spec.warm_up_s or 0.0
        if self._in_turn:
            wait_s += service.spec.policy.min_healthy_s
        started_at = clock.now()
        reported: set[str] = set()

        def observe() -> ChangeOutcome:
            outcome = self.observe()
            if outcome.state in (ChangeState.PENDING, ChangeState.FAILING):
                kind, text = describe_wait(service, outcome, clock.now() - started_at)
                if text and kind not in reported:
                    reported.add(kind)
                    say(text)
            return outcome

        await wait_for_service(host, observe, wait_s, say, awaits_outcome=self._awaits_outcome)
        row = build_row(service)
        # Scripts may read this key, which a start had while it ended before the first health check.
        return replace(row, awaits=row.awaits or "")

    def observe(self) -> ChangeOutcome:
        service = self._service
        subject, hint = f"service {service.name}", f"stead why {service.name}"
        state = self._judge()
        is_over = state in (ChangeState.APPLIED, ChangeState.FAILED)
        rollback_state = ChangeState.ROLLED_BACK if is_over else ChangeState.FAILING
        rollback = service.state_trial.last_rollback
        if rollback is not None and rollback is not self._earlier_rollback:
            outcome = build_outcome(rollback_state, build_rollback_error(service, rollback))
            return replace(outcome, codes=ChangeCodes(failed=ErrorCode.CHANGE_ROLLED_BACK))
        reason = service.config_trial.rollback_reason
        if self._awaits_outcome and reason not in ("", self._earlier_config_failure):
            cause = f"has rolled back its configuration: {reason}"
            code = ErrorCode.CONFIG_ROLLED_BACK
            codes = ChangeCodes(failed=code, rolled_back=code)
            return ChangeOutcome(rollback_state, subject, cause, hint, codes=codes)
        reason = service.overlap.rollback_reason
        is_new_failure = reason and reason != self._earlier_overlap_failure
        if self._awaits_outcome and service.is_idle and is_new_failure:
            cause = f"was not restarted: {reason}; the old instance is still serving"
            hint = suggest_log_command(service.name, service.overlap.failed_hook)
            return ChangeOutcome(ChangeState.ROLLED_BACK, subject, cause, hint)
        reason = explain_state(service)
        if service.overlap.is_restart_deferred:
            reason = f"has not been updated yet; the update continues in the background: {reason}"
            return ChangeOutcome(ChangeState.PENDING, subject, reason, hint)
        if (unready := find_readiness_error(self._host, service)) is not None:
            return build_outcome(state, unready)
        outcome = ChangeOutcome(state, subject, reason, hint)
        if state is ChangeState.APPLIED and self._awaits_outcome:
            return self._include_trial(outcome)
        return outcome

    def _judge(self) -> ChangeState:
        """Return the state of the start, apart from rollbacks and the health-check period."""
        service = self._service
        if not service.is_idle:
            return ChangeState.PENDING
        processes = [service, *(service.starting_processes if has_started(service) else ())]
        is_in_turn = self._in_turn and service.turn.report.step in HELD_STEPS
        if service.turn.is_reserved and service.machine.passed_trial:
            is_in_turn = False  # A reboot is keeping the turn.
        is_unhealthy = (
            self._awaits_outcome and service.machine.known_health is ServiceHealth.UNHEALTHY
        )
        if any(map(cannot_start, processes)):
            return ChangeState.FAILED
        if has_started(service) and not (service.starting_processes or is_in_turn or is_unhealthy):
            return ChangeState.APPLIED
        if is_joining(service):
            if is_group_forming(self._host, service):
                return ChangeState.PENDING
        elif any(map(keeps_failing, processes)):
            return ChangeState.FAILED
        has_failed = any(process.machine.outage is not None for process in processes)
        return ChangeState.FAILING if has_failed else ChangeState.PENDING

    def _include_trial(self, outcome: ChangeOutcome) -> ChangeOutcome:
        """Keep a start pending until all processes have served for the health-check period."""
        service = self._service
        period_s = choose_period(service) if self._period_s is None else self._period_s
        processes = [service, *(item for item in service.processes.values() if item.job is None)]
        if not period_s or all(has_served_for(process, period_s) for process in processes):
            return outcome
        reason = f"is ready; watching for failures for {period_s:g} s"
        return replace(outcome, state=ChangeState.PENDING, reason=reason, trial_s=period_s)


async def wait_for_starts(
    host: Host, names: Iterable[str], wait_s: float, say: ProgressCallback, *, awaits_outcome: bool
) -> None:
    watches = [StartWatch(host, name, awaits_outcome=awaits_outcome) for name in names]
    await wait_for_all(watch.wait(wait_s, say) for watch in watches)


async def wait_for_service(
    host: Host,
    observe: Callable[[], ChangeOutcome],
    wait_s: float,
    say: ProgressCallback,
    *,
    awaits_outcome: bool,
) -> None:
    """Wait for a service, which may be retried until the time is up."""
    try:
        await wait_for_change(host, observe, wait_s, say, reports_progress=False, recovery_s=inf)
    except SteadError as error:
        if awaits_outcome:
            raise
        failure = ServiceError(error.thing, observe().reason, next=error.next)
        failure.data = error.data
        raise failure from None


def build_outcome(state: ChangeState, error: ServiceError) -> ChangeOutcome:
    return ChangeOutcome(state, error.thing, error.cause, error.next, data=error.data)


def choose_period(service: Service) -> float:
    """Return the health-check period of a start, which lasts while a crash would roll it back."""
    trial_s = service.machine.plan.trial_s
    if service.release is not None:
        current = GoodState(service.release, service.spec.render())
        if service.records.current.good.get_rollback_target(current) is not None:
            return trial_s
    return min(trial_s, service.spec.policy.min_healthy_s)


def has_served_for(process: Service, period_s: float) -> bool:
    machine, now = process.machine, clock.now()
    trial_s = machine.plan.trial_s
    if machine.passed_trial:
        return period_s <= max(trial_s, machine.get_uptime_s(now))
    if machine.trial_ends_at is None or period_s >= trial_s:
        return False
    return now >= machine.trial_ends_at - trial_s + period_s


def is_joining(service: Service) -> bool:
    """Return whether this is the first start of a member that depends on its group's leader."""
    return service.spec.topology is Topology.LEADER and not service.records.current.has_served


def is_group_forming(host: Host, service: Service) -> bool:
    """Return whether a member's failures may only mean that it is waiting for the others."""
    leader = host.census.leader(service.spec.service_group)
    if leader is not None and leader.sys.member_id == host.sys.member_id:
        return service.start_log.failed_hook == "init"
    return leader is None or not leader.serving


def describe_wait(service: Service, outcome: ChangeOutcome, waited_s: float) -> tuple[str, str]:
    """Return the kind and the text of the progress message that is due, or empty strings."""
    machine = service.machine
    if outcome.trial_s:
        return "trial", f"{service.name} {outcome.reason}"
    if waited_s >= QUIET_WAIT_S + SLOW_START_S:
        last_line = quote_log_lines(service.start_log.last_lines(1))
        details = "; ".join([explain_state(service, brief=True), *last_line])
        text = f"still waiting for {service.name}: {details}"
        return "slow", progress.Progress(text, progress.WarningEvent(is_slow_start=True))
    is_held_back = machine.is_warming_up or service.overlap.is_restart_deferred
    if waited_s >= QUIET_WAIT_S and (machine.state is ServiceState.WAITING or is_held_back):
        return "waiting", f"{service.name} is waiting: {explain_state(service)}"
    return "", ""


def find_readiness_error(host: Host, service: Service) -> ServiceError | None:
    """Return an error if the service or one of its additional processes is not ready."""
    unready, subject = service, f"service {service.name}"
    process = None
    if service.machine.state is not ServiceState.READY:
        hint = suggest_next_command(host, service)
    elif service.starting_processes:
        unready = service.starting_processes[0]
        process = get_process_name(unready.name)
        subject = f"process {process} of {subject}"
        hint = f"stead svc logs {service.name} --process {process}"
    else:
        return None
    state = unready.machine.state
    return ServiceError(
        subject,
        f"is not ready ({state}): {explain_state(unready)}",
        next=hint,
        state=str(state),
        process=process,
        summary=f"is not ready ({state}): {explain_state(unready, brief=True)}",
        failure=describe_failure(unready, process),
    )


def describe_failure(service: Service, process: str | None) -> str | None:
    """Return why a process keeps failing, in words that stay the same during its retries."""
    machine = service.machine
    is_waiting = machine.state is ServiceState.WAITING  # Then the reason for the wait matters more.
    if machine.outage is None or not machine.consecutive_failures or is_waiting:
        return None
    cause = service.start_log.failure_cause or machine.outage.reason
    return f"process {process} fails to start: {cause}" if process else f"fails to start: {cause}"


def has_started(service: Service) -> bool:
    """Return whether the service is ready, and has taken over from its old instance, if any."""
    return service.machine.state is ServiceState.READY and service.overlap.serving_old_run is None


def cannot_start(service: Service) -> bool:
    is_stopped = service.machine.state is ServiceState.DOWN and not service.spec.should_run
    is_blocked = service.records.not_started_reason != ""  # Only editing a file can resolve this.
    return is_stopped or is_blocked or service.is_unloading


def keeps_failing(service: Service) -> bool:
    """Return whether a retry is unlikely to help. A first start may need time to become healthy."""
    machine = service.machine
    if has_started(service) and machine.known_health is ServiceHealth.UNHEALTHY:
        return service.has_served
    return machine.state in BACKOFF_STATES and machine.consecutive_failures >= MAX_FAILED_STARTS


def build_rollback_error(service: Service, rollback: LocalRollback) -> ServiceError:
    """Build the error for a new release or new settings that failed and were rolled back."""
    failed = str(rollback.release) if rollback.release is not None else "the new settings"
    state_note = ""
    if service.machine.state is not ServiceState.READY:
        state_note = (
            f"; the service is {service.machine.state} after the rollback: {explain_state(service)}"
        )
    return ServiceError(
        f"service {service.name}",
        f"rolled back to {rollback.target_release}{state_note}: {failed} failed: {rollback.reason}",
        next=suggest_log_command(service.name, rollback.hook),
        state=str(service.machine.state),
    )


def explain_state(service: Service, *, brief: bool = False) -> str:
    """Explain a service's current state, including its last failure if it is restarting."""
    machine = service.machine
    failure_note = ""
    if machine.recent_failures and machine.state not in (*BACKOFF_STATES, ServiceState.READY):
        failure_note = f"; the previous start failed: {machine.recent_failures[-1].reason}"
    return f"{describe_status(service, brief=brief)}{failure_note}"


def suggest_next_command(host: Host, service: Service) -> str:
    """Suggest the command to run when a service is not ready.

    If its port is in use, suggest another port. Otherwise suggest reading the log of its last
    process.
    """
    name = service.name
    logs = host.root.service(name) / "logs"
    if not service.spec.should_run:
        return f"stead svc start {name}"
    if command := service.port_conflict.suggested_command:
        return command
    if (hook := service.start_log.failed_hook) and (logs / f"{hook}.log").exists():
        return f"stead svc logs {name} --hook {hook}"
    if (logs / "run.log").exists() or (logs / f"{SECOND_RUN_LOG}.log").exists():
        alternative = find_alternative_release(host, service)
        if alternative is None:
            return f"stead svc logs {name}"
        return (
            f"stead svc logs {name}; or start another release: stead svc load {alternative} --force"
        )
    return f"stead why {name}"


def find_alternative_release(host: Host, service: Service) -> Ident | None:
    """Return an installed release that could replace one that keeps failing.

    Prefer the preceding release, and fall back to the newest.
    """
    choice = service.records.current.choice
    if choice is None or service.machine.state not in BACKOFF_STATES:
        return None
    quarantined = [quarantine.release for quarantine in list_quarantines(service)]
    candidates = [
        package.ident
        for package in host.installed_packages.list(choice.release.family)
        if package.ident not in (choice.release, *quarantined)
    ]
    older = [ident for ident in candidates if ident_key(ident) < ident_key(choice.release)]
    return max(older or candidates, key=ident_key, default=None)


async def wait_down(
    host: Host, name: str, request: StateChange, say: ProgressCallback
) -> ServiceRow | AbsentService:
    """Wait for a service to stop, and return its row."""
    service = host.services.get(name)
    if service is None:
        return AbsentService(name, ServiceState.DOWN)

    def observe() -> ChangeOutcome:
        if service.is_idle and service.is_down:
            return ChangeOutcome(ChangeState.APPLIED)
        reason = f"has not stopped ({service.machine.state}): {describe_status(service)}"
        return ChangeOutcome(ChangeState.PENDING, f"service {name}", reason, f"stead why {name}")

    if request.wait_s > 0:
        await wait_for_service(
            host, observe, request.wait_s, say, awaits_outcome=request.awaits_outcome
        )
    return build_row(service)
