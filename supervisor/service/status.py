"""Build the status of a service for both text and JSON output."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import UNSET, structs

from hart.runtime.processes import SECOND_RUN_LOG, get_log_name, get_process_name
from hart.runtime.resource_limits import DEFAULTS, format_amount
from supervisor.base import clock
from supervisor.base.text import quote_log_lines
from supervisor.holder.cgroup import is_pids_warning
from supervisor.model.lifecycle import release_choice
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceHealth, ServiceState
from supervisor.model.lifecycle.overlap import STATE_DESCRIPTIONS
from supervisor.model.messages.service_status import (
    DecisionRow,
    InstanceRow,
    IsolationNotice,
    ProcessRow,
    RunRow,
    ServiceRow,
)
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts
from supervisor.ring import lock_notices
from supervisor.ring.conflict_notices import list_conflict_notices
from supervisor.service.isolation.notices import list_isolation_notices
from supervisor.service.quarantine import find_current_quarantine

if TYPE_CHECKING:
    from supervisor.model.lifecycle.job_runs import Run
    from supervisor.service.instance import Service


def build_service_row(service: Service, to_wall_time: Callable[[float], float]) -> ServiceRow:
    """Build a service's status as shown by `svc status --json`.

    `to_wall_time` converts a time on the monotonic clock to a Unix time.
    """
    machine, spec, choice = service.machine, service.spec, service.records.current.choice
    account = service.run.prepared.account if service.run.prepared is not None else None
    state_since = machine.health_changed_at or machine.state_since
    if machine.outage and machine.state is ServiceState.CRASH_LOOPING:
        state_since = machine.outage.since  # The time at which the failures began.
    quarantine = find_current_quarantine(service)
    process_rows = [
        build_process_row(process, to_wall_time) for _, process in sorted(service.processes.items())
    ]
    row = ServiceRow(
        service=service.name,
        group=str(spec.service_group),
        ident=str(spec.ident),
        release=str(service.release) if service.release is not None else None,
        desired=str(spec.desired) if not service.is_unloading else "unloaded",
        state=str(machine.state) if not is_between_runs(service) else "scheduled",
        ready=machine.state is ServiceState.READY,
        has_served=service.has_served,
        health=str(service.health),
        since=clock.format_timestamp(to_wall_time(state_since)),
        pid=service.run.process.pid,
        restarts=machine.restarts,
        restarts_after_failures=machine.restarts_after_failures,
        failures=machine.consecutive_failures,
        because=describe_status(service),
        summary=describe_status(service, brief=True),
        last_lines=list(service.start_log.displayed_lines),
        degraded="; ".join(list_problems(service)) or None,
        notice=(account.notice or None) if account is not None else None,
        as_root=(account.root_reason or None) if account is not None else None,
        data="; ".join(service.data_notices) or None,
        unsaved=service.data_notices.unsaved or UNSET,
        containment=describe_containment(service),
        less=list_unenforced_settings(service),
        isolation=describe_isolation(service) if spec.isolate else UNSET,
        conflicts=list_conflict_notices(service.host.records, str(spec.service_group)) or UNSET,
        lock=list_lock_notices(service) or UNSET,
        update=service.records.update_message or None,
        available=find_available_release(service),
        on_trial=str(choice.release)
        if choice is not None and choice.fallback_release is not None
        else None,
        quarantined=str(quarantine.release) if quarantine else None,
        quarantine_reason=quarantine.description if quarantine else UNSET,
        load_balancers=service.registration.build_status_rows(),
        awaits=service.registration.wait_reason or UNSET,
        **spec.to_status(),
        processes=process_rows or UNSET,
        config=service.records.current.run.revision,
        hooks=dict(service.hooks.results),
        # The recent state changes with their reasons.
        why=[
            DecisionRow(
                at=clock.format_timestamp(to_wall_time(decision.at)),
                state=str(decision.state),
                reason=decision.reason,
            )
            for decision in machine.decisions
        ],
    )
    if service.run.rendering is not None and service.host.census.network.range is not None:
        row.address = str(service.run.rendering.context["sys"]["ip"])
        if service.turn.wait_reason or service.reconfiguration.delay.wait_reason:
            row.awaits_restart = True
    add_job_fields(row, service)
    add_other_instance(row, service)
    return row


def add_other_instance(row: ServiceRow, service: Service) -> None:
    """Describe both instances in the row during a zero-downtime update.

    The main fields refer to the instance that is serving. The other instance is described by
    `row.earlier` if it is the old one, or by `row.next` if it is the new one.
    """
    old_run, machine = service.overlap.serving_old_run, service.machine
    if (replaced_instance := service.overlap.replaced_instance) is not None:
        run, state = replaced_instance
        release = str(run.prepared.package.ident) if run.prepared is not None else None
        row.earlier = InstanceRow(
            release=release,
            state=str(state),
            pid=run.process.pid,
            reason=STATE_DESCRIPTIONS[state],
        )
        suffix = f"; the old instance {STATE_DESCRIPTIONS[state]}"
        row.because = f"{row.because}{suffix}"
        row.summary = f"{row.summary}{suffix}"
    elif old_run is not None and old_run.prepared is not None:
        row.next = InstanceRow(
            release=str(service.release),
            state=str(machine.state),
            pid=row.pid,
            reason=machine.reason,
        )
        row.release = str(old_run.prepared.package.ident)
        row.pid = old_run.process.pid
        row.state = str(ServiceState.READY)
        row.ready = True
        row.health = str(ServiceHealth.HEALTHY)
        row.since = clock.format_timestamp(service.overlap.old_ready_at)
        prefix = f"the old instance is serving while {service.release} is {machine.state}: "
        row.because = f"{prefix}{row.because}"
        row.summary = f"{prefix}{row.summary}"


def build_process_row(process: Service, to_wall_time: Callable[[float], float]) -> ProcessRow:
    """Build the status of an additional process, without the fields its service shares."""
    fields = structs.asdict(build_service_row(process, to_wall_time))
    return ProcessRow(
        process=get_process_name(process.name),
        **{key: fields[key] for key in ProcessRow.__struct_fields__ if key in fields},
    )


def find_available_release(service: Service) -> str | None:
    """Return the release in the channel if the service is not running it, or None."""
    newest = release_choice.find_available_update(
        service.spec, service.records.current.choice, service.records.channel_head
    )
    return str(newest) if newest is not None else None


def list_unenforced_settings(service: Service) -> list[str]:
    """Describe the requested limits and isolation that the service's processes run without."""
    warnings: list[str] = []
    for part in (service, *service.processes.values()):
        limits = part.run.prepared.containment.limits if part.run.prepared is not None else DEFAULTS
        has_default_pids = limits.get("pids") == DEFAULTS["pids"]
        warnings += [
            warning
            for warning in part.run.process.unsupported_features
            if not (has_default_pids and is_pids_warning(warning))
        ]
    if service.role.unenforced_reason:
        warnings.append(service.role.unenforced_reason)
    if not service.spec.isolate:  # An isolated service has these in `describe_isolation`.
        warnings += map(str, service.host.firewall.list_notices(service.spec))
    warnings += map(str, service.host.tunnel.list_notices())
    return list(dict.fromkeys(warnings))


def describe_isolation(service: Service) -> list[IsolationNotice]:
    if service.run.prepared is None:
        return []
    log_names = [*map(get_log_name, ("", *service.processes)), SECOND_RUN_LOG, "init", "release"]
    notices = list_isolation_notices(service.run.prepared, log_names, service.secrets.redact)
    return notices + service.host.firewall.list_notices(service.spec)


def describe_containment(service: Service) -> str | None:
    """Describe the containment and the resource limits that the process started with."""
    if service.run.process.pid is None or service.run.prepared is None:
        return None
    limits = ", ".join(
        f"{name} {format_amount(name, number)}"
        for name, number in sorted(service.run.prepared.containment.limits.items())
    )
    containment = service.run.process.containment or "session only"
    return f"{containment}; {limits}"


def is_between_runs(service: Service) -> bool:
    """Return whether the service is a job that is waiting for its next run."""
    return (
        service.job is not None
        and service.job.next_run_at is not None
        and service.machine.state is ServiceState.DOWN
    )


def add_job_fields(row: ServiceRow, service: Service) -> None:
    """Set the fields that only jobs have."""
    job, spec = service.job, service.spec
    if job is None:
        return
    row.schedule = str(spec.schedule) if spec.schedule is not None else "once"
    row.overlap = str(spec.schedule.overlap) if spec.schedule is not None else None
    row.next_run = clock.format_timestamp(job.next_run_at) if job.next_run_at is not None else None
    row.queued = bool(job.history.queued_due_at)
    row.skipped = job.history.skipped
    row.last_run = (
        describe_run(job.history.last_finished_run)
        if job.history.last_finished_run is not None
        else None
    )
    row.runs = [build_run_row(run) for run in job.history.runs]


def describe_run(run: Run) -> str:
    return f"{run.result} at {clock.format_timestamp(run.ended_at)}: {run.because}"


def list_lock_notices(service: Service) -> list[str]:
    ring, group = service.host.ring, str(service.spec.service_group)
    published = service.published
    own = lock_notices.list_service_notices(
        ring, group, published.last_member, lacks_delegation=published.lacks_delegation
    )
    return [str(notice) for notice in (*own, *lock_notices.list_ring_notices(ring))]


def describe_status(service: Service, *, brief: bool = False) -> str:
    """Return the reason for the service's state, followed by its current problems.

    A brief reason omits the parts that have their own fields in the status.
    """
    machine = service.machine
    parts = [machine.reason]
    if is_between_runs(service) and service.job is not None:
        last_run = service.job.history.last_finished_run
        last_run_text = describe_run(last_run) if last_run is not None else "none yet"
        next_run_text = clock.format_timestamp(service.job.next_run_at or 0.0)
        parts = [f"next run at {next_run_text}; last run: {last_run_text}"]
    if machine.state is ServiceState.INITIALIZING:
        progress = service.init_hook.progress or service.release_hook.progress
        if progress:
            parts = [machine.reason, progress] if machine.stop_reason else [progress]
    if (
        machine.state is ServiceState.STARTING
        and service.run.not_ready_reason
        and not machine.is_warming_up
    ):
        parts.append(f"not ready yet: {service.run.not_ready_reason}")
    if machine.state in BACKOFF_STATES:
        parts += list_conflicts(service)
    if not brief:
        parts += quote_log_lines(service.start_log.displayed_lines)
    if wait_reason := service.turn.wait_reason or service.reconfiguration.delay.wait_reason:
        parts.append(wait_reason)
    if service.monitor.warning:
        parts.append(f"warning: {service.monitor.warning}")
    if service.unhealthy_restarter.no_restart_reason:
        parts.append(service.unhealthy_restarter.no_restart_reason)
    if not brief:
        parts += [f"degraded: {problem}" for problem in list_problems(service)]
    parts += [
        f"process {get_process_name(process.name)} is {process.machine.state}"
        for process in service.failing_processes
    ]
    return "; ".join(parts)


def list_conflicts(service: Service) -> list[str]:
    """Return the description of any port conflict found after a failed start, as a list."""
    return [service.port_conflict.reason] if service.port_conflict.reason else []


def list_problems(service: Service) -> list[str]:
    """Return the current problems of a running service."""
    publish_error = service.host.sync.publish_errors.get(str(service.spec.service_group), "")
    job_error = service.job.last_error if service.job is not None else ""
    problems = (
        job_error,
        service.configuration.missing_version_reason,
        service.configuration.degraded_reason,
        service.reconfiguration.last_error,
        service.registration.last_error,
        service.hooks.failures.failure_summary,
        service.files.last_error,
        service.role.problem,
        service.records.write_error,
        service.error_boundary.recent_error,
        publish_error,
        str(service.host.tunnel.problem) if service.name == NETWORK_SERVICE else "",
    )
    return [problem for problem in problems if problem]


def build_run_row(run: Run) -> RunRow:
    due, began, ended = (
        clock.format_timestamp(time) if time else None
        for time in (run.due, run.began_at, run.ended_at)
    )
    code = run.code if run.code >= 0 else None  # The history stores "no exit code" as -1.
    return RunRow(
        id=run.id,
        outcome=str(run.outcome),
        because=run.because,
        due=due,
        began=began,
        ended=ended,
        code=code,
        signal=run.signal or None,
        interrupted=run.interrupted,
    )


def redact_reason(service: Service, reason: str) -> str:
    """Redact a reason. Before the first rendering, it cannot quote any output of the service."""
    if service.run.cfg is None:
        return str(redact_secrets(reason, list_secret_texts(service.run)))
    return service.secrets.redact(reason)
