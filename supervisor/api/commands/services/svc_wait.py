"""Wait for a service to start, restart or stop, and explain why it did not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from hart.ident import Ident
from hart.runtime.processes import SECOND_RUN_LOG, get_process_name
from hart.version import ident_key
from steadlib.errors import (
    ServiceError,
    SteadError,
    joined,
)
from supervisor.api.commands.services.svc_lookup import (
    build_row,
    build_unknown_service_error,
)
from supervisor.api.host import Host
from supervisor.api.waiter import QUIET_WAIT_S
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import quote_log_lines
from supervisor.model.groups.change_outcome import (
    ChangeOutcome,
    ChangeState,
)
from supervisor.model.groups.turns import HELD_STEPS
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceHealth, ServiceState
from supervisor.model.lifecycle.last_good import LocalRollback
from supervisor.model.messages.service import (
    AbsentService,
)
from supervisor.model.messages.service_status import ServiceRow
from supervisor.service.instance import Service
from supervisor.service.logs.query import suggest_log_command
from supervisor.service.quarantine import list_quarantines
from supervisor.service.status import describe_status

SETTLE_S = 1.0  # The time allowed for a service to process its events, which involves no slow work.
# The number of consecutive failed starts after which a command stops waiting.
MAX_FAILED_STARTS = 3
SLOW_START_S = 30.0  # A command reports the state of a start that takes this much longer.


def watch_restart(host: Host, service: Service, *, in_turn: bool) -> Callable[[], ChangeOutcome]:
    """Return a function that observes the outcome of the restart that is about to begin."""
    subject = f"service {service.name}"
    previous_rollback = service.state_trial.last_rollback

    def observe() -> ChangeOutcome:
        state = judge_restart(service, in_turn=in_turn)
        rollback = service.state_trial.last_rollback
        is_decided = state in (ChangeState.APPLIED, ChangeState.FAILED)
        if is_decided and rollback is not None and rollback is not previous_rollback:
            error = build_rollback_error(service, rollback)
            return ChangeOutcome(
                ChangeState.ROLLED_BACK, subject, error.cause, error.next, data=error.data
            )
        if service.is_idle and (reason := service.overlap.rollback_reason):
            cause = f"was not restarted: {reason}; the old instance is still serving"
            hint = suggest_log_command(service.name, service.overlap.failed_hook)
            return ChangeOutcome(ChangeState.ROLLED_BACK, subject, cause, hint)
        if (unready := find_readiness_error(host, service)) is not None:
            return ChangeOutcome(
                state, unready.thing, unready.cause, unready.next, data=unready.data
            )
        reason = explain_state(service)
        if service.overlap.is_restart_deferred:
            reason = f"has not been updated yet; the update continues in the background: {reason}"
        return ChangeOutcome(state, subject, reason, f"stead why {service.name}")

    return observe


def judge_restart(service: Service, *, in_turn: bool) -> ChangeState:
    """Return the state of a restart. One that took a turn is complete when the turn has ended."""
    if not service.is_idle:
        return ChangeState.PENDING
    processes = [service, *(service.starting_processes if has_started(service) else ())]
    is_in_turn = in_turn and service.turn.report.step in HELD_STEPS
    if service.turn.is_reserved and service.machine.passed_trial:
        is_in_turn = False  # A reboot is keeping the turn.
    is_unhealthy = service.machine.known_health is ServiceHealth.UNHEALTHY
    if any(map(is_unlikely_to_start, processes)):
        return ChangeState.FAILED
    if has_started(service) and is_unhealthy:
        return ChangeState.FAILED
    if has_started(service) and not service.starting_processes and not is_in_turn:
        return ChangeState.APPLIED
    has_failed = any(process.machine.outage is not None for process in processes)
    return ChangeState.FAILING if has_failed else ChangeState.PENDING


# Waiting for results


async def wait_all_ready(
    host: Host, names: Iterable[str], wait_s: float, say: ProgressCallback
) -> None:
    """Wait for all services to be ready, and raise one error for all that are not."""
    results = await asyncio.gather(
        *(wait_ready(host, name, wait_s, say) for name in names), return_exceptions=True
    )
    for result in results:
        if isinstance(result, BaseException) and not isinstance(result, SteadError):
            raise result
    if errors := [outcome for outcome in results if isinstance(outcome, SteadError)]:
        raise joined(errors)


async def wait_ready(host: Host, name: str, wait_s: float, say: ProgressCallback) -> ServiceRow:
    """Wait for a service to be ready and return its status row.

    Raise ServiceError if it is not ready in time or is unlikely to become ready.
    """
    service = host.services.get(name)
    if service is None:
        raise build_unknown_service_error(host, name)
    previous_rollback = service.state_trial.last_rollback
    await host.changed.wait_until(lambda: service.is_idle, SETTLE_S)
    if wait_s > 0 and service.job is None:  # A job counts as ready as soon as it is loaded.
        await _wait_for_start_result(host, service, wait_s, say)
        if service.overlap.is_restart_deferred:
            raise ServiceError(
                f"service {name}",
                "has not been updated yet; the update continues in the background: "
                f"{explain_state(service)}",
                next=f"stead svc status {name}",
            )
        rollback = service.state_trial.last_rollback
        if rollback is not None and rollback is not previous_rollback:
            raise build_rollback_error(service, rollback)
        machine = service.machine
        if machine.state is ServiceState.READY and service.starting_processes:
            await wait_processes_ready(host, service, wait_s)
        if (error := find_readiness_error(host, service)) is not None:
            raise error
    return build_row(service)


def find_readiness_error(host: Host, service: Service) -> ServiceError | None:
    """Return an error if the service or one of its additional processes is not ready."""
    unready, subject = service, f"service {service.name}"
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
        summary=f"is not ready ({state}): {explain_state(unready, brief=True)}",
    )


def has_started(service: Service) -> bool:
    """Return whether the service is ready, and has taken over from its old instance, if any."""
    return service.machine.state is ServiceState.READY and service.overlap.serving_old_run is None


def is_unlikely_to_start(service: Service) -> bool:
    machine = service.machine
    is_stopped = machine.state is ServiceState.DOWN and not service.spec.should_run
    # Below the limit, the next start may still succeed.
    keeps_failing = (
        machine.state in BACKOFF_STATES and machine.consecutive_failures >= MAX_FAILED_STARTS
    )
    is_blocked = service.records.not_started_reason != ""  # Only editing a file can resolve this.
    return is_stopped or keeps_failing or is_blocked


async def _wait_for_start_result(
    host: Host, service: Service, wait_s: float, say: ProgressCallback
) -> None:
    """Wait until a service is ready or is unlikely to become ready.

    After QUIET_WAIT_S seconds, report what the service is waiting for. The service's warm-up period
    does not count towards `wait_s`.
    """
    machine = service.machine

    def is_decided() -> bool:
        return service.is_idle and (has_started(service) or is_unlikely_to_start(service))

    is_decided_early = await host.changed.wait_until(is_decided, min(wait_s, QUIET_WAIT_S))
    if not is_decided_early and wait_s > QUIET_WAIT_S:
        if (
            machine.state is ServiceState.WAITING
            or machine.is_warming_up
            or service.overlap.is_restart_deferred
        ):
            say(f"{service.name} is waiting: {explain_state(service)}")
        remaining_s = wait_s - QUIET_WAIT_S + (service.spec.warm_up_s or 0.0)
        await host.changed.wait_until(is_decided, min(remaining_s, SLOW_START_S))
        if remaining_s > SLOW_START_S and not is_decided():
            parts = [
                explain_state(service, brief=True),
                *quote_log_lines(service.start_log.last_lines(1)),
            ]
            text = f"still waiting for {service.name}: {'; '.join(parts)}"
            say(progress.Progress(text, progress.WarningEvent(is_slow_start=True)))
            await host.changed.wait_until(is_decided, remaining_s - SLOW_START_S)


async def wait_processes_ready(host: Host, service: Service, wait_s: float) -> None:
    """Wait for a service's additional processes to start. Raise ServiceError after a rollback."""

    def is_decided() -> bool:
        return not service.starting_processes or any(
            child.machine.state in BACKOFF_STATES
            and child.machine.consecutive_failures >= MAX_FAILED_STARTS
            for child in service.starting_processes
        )

    previous_rollback = service.state_trial.last_rollback
    await host.changed.wait_until(
        lambda: is_decided() or service.state_trial.last_rollback is not previous_rollback, wait_s
    )
    if (
        rollback := service.state_trial.last_rollback
    ) is not None and rollback is not previous_rollback:
        raise build_rollback_error(service, rollback)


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


async def wait_down(host: Host, name: str, wait_s: float) -> ServiceRow | AbsentService:
    """Wait for a service to stop and return its row, or raise ServiceError on timeout."""
    service = host.services.get(name)
    if service is None:
        return AbsentService(name, ServiceState.DOWN)
    if wait_s > 0 and not await host.changed.wait_until(
        lambda: service.is_idle and service.is_down, wait_s
    ):
        raise ServiceError(
            f"service {name}",
            f"has not stopped ({service.machine.state}): {describe_status(service)}",
            next=f"stead why {name}",
        )
    return build_row(service)
