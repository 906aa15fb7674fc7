"""Handle `svc run-once`, which runs a job and returns its result, and `svc stop-job`.

- The caller chooses the run ID. Repeating the request after a supervisor crash finds the same run
  and never starts a second one.
- The run is added to the job's history before the spec (the file that loads the job) is written. A
  process is started only for a run that appears in both. Until then, its outcome is `REQUESTED`.
- For a scheduled job, the run is in addition to the scheduled runs. A long-running service cannot
  be run as a job.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import structs

from hart.runtime.processes import get_process_name
from steadlib.errors import ConflictError, FormatError, NotFoundError, UnavailableError, UsageError
from steadlib.limits import COMMAND_WAIT_S
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.commands.services.svc_lookup import build_unknown_service_error
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.model.lifecycle.events import Event, ServiceState
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.lifecycle.job_runs import Run, check_arguments, exit_code
from supervisor.model.messages.service import (
    LoadOptions,
    LoadService,
    RunOnce,
    RunResult,
    StopJob,
)
from supervisor.model.spec.spec import validate_service_name
from supervisor.service.instance import Service
from supervisor.service.jobs import job
from supervisor.service.jobs.job import Job
from supervisor.service.jobs.running import list_running_jobs
from supervisor.service.manager import reconcile_all, refuse_while_stopping
from supervisor.service.status import build_run_row

UNLOAD_WAIT_S: Final = 10.0  # How long to wait for a finished one-off job to be unloaded.


@handler(quotes_services=True)
async def run_once(host: Host, request: RunOnce, say: ProgressCallback) -> RunResult:
    """Request a run, or find the existing run with the same ID, and return its result.

    The result is returned once the run has finished and the job is down.
    """
    run_id = request.id
    ident_text = request.ident
    options = request.options
    name, args = _validate_request(request)
    if process := request.process:
        return await run_process(host, request, name, process, Run(id=run_id, args=args), say)
    service = host.services.get(name)
    if service is not None and is_other_finished_job(service, run_id):
        await unload_and_wait(host, service)
        service = host.services.get(name)
    if service is None or service.job is None or service.job.history.run(run_id) is None:
        if service is None and (started_run := _find_started_run(host, name, run_id)) is not None:
            return build_run_result(name, started_run)
        refuse_while_stopping(host)
        if service is None:
            service = await load_job(
                host, request, name, Run(id=run_id, asked_at=clock.wall(), args=args), say
            )
        else:
            request_run_of_loaded_job(service, ident_text, options, run_id, args)
    assert service.job is not None
    await wait_for_run(host, service, service.job, run_id, request.timeout_s, say)
    run = service.job.history.run(run_id)
    assert run is not None
    return structs.replace(
        build_run_result(name, run), output_since=service.start_log.process_started_at
    )


def _validate_request(request: RunOnce) -> tuple[str, tuple[str, ...]]:
    """Return the job's name and arguments, or raise FormatError if the request is invalid."""
    if not (8 <= len(request.id) <= 64 and request.id.isalnum() and request.id.isascii()):
        raise FormatError("request", "id must be 8 to 64 letters and digits")
    args = tuple(request.args)
    if any("\0" in arg for arg in args):
        raise FormatError("request", "an argument contains a NUL character")
    # The request names either a package, as ORIGIN/NAME, or a job that is already loaded.
    package_name = request.ident.split("/")[1] if "/" in request.ident else request.ident
    chosen_name = request.options.name
    name = validate_service_name(package_name if chosen_name is None else chosen_name)
    check_arguments(args, f"job {name}")
    return name, args


def _find_started_run(host: Host, name: str, run_id: str) -> Run | None:
    """Return a run of a job that is no longer loaded, or None if it was never started.

    A run that was started may already have executed, so it must not be started again.
    """
    run = job.read_history(host.settings.jobs_dir, name).run(run_id)
    if run is None or run.outcome is JobOutcome.REQUESTED:
        return None
    if run.is_unfinished:
        return replace(
            run, outcome=JobOutcome.UNKNOWN, because="the result of the run was not recorded"
        )
    return run


def is_other_finished_job(service: Service, run_id: str) -> bool:
    """Return whether the service is a finished job whose history does not have this run."""
    if service.job is None:
        return False
    return service.job.is_finished and service.job.history.run(run_id) is None


def require_job_process(service: Service, process_name: str) -> Service:
    job_process = service.processes.get(process_name)
    if job_process is None or job_process.job is None:
        jobs = [
            get_process_name(candidate.name)
            for candidate in service.processes.values()
            if candidate.job is not None
        ]
        cause = f"has no job {process_name}"
        if jobs:
            cause += f"; available jobs: {', '.join(jobs)}"
        raise NotFoundError(f"service {service.name}", cause, next="stead svc status")
    return job_process


@handler()
async def stop_job(host: Host, request: StopJob, _: ProgressCallback) -> list[str]:
    service = host.services.get(request.name)
    if service is None:
        raise build_unknown_service_error(host, request.name)
    candidates = [service, *service.processes.values()]
    if request.process:
        candidates = [require_job_process(service, request.process)]
    running = list_running_jobs(service)
    stopped = [item for item in candidates if item.name in running]
    for process in stopped:
        process.send(Event.WANTED_DOWN, "an operator has stopped the run")

    def have_ended() -> bool:
        stopping = (ServiceState.DRAINING, ServiceState.STOPPING)
        return all(item.is_idle and item.machine.state not in stopping for item in stopped)

    await host.changed.wait_until(have_ended, COMMAND_WAIT_S)
    if not have_ended():
        raise UnavailableError(
            f"a job of {service.name}",
            f"has not stopped after {COMMAND_WAIT_S:g} s; the stop continues",
            next=f"stead svc status {service.name}",
        )
    return [process.name for process in stopped]


async def run_process(
    host: Host, request: RunOnce, name: str, process_name: str, run: Run, say: ProgressCallback
) -> RunResult:
    """Run a job that is one of a service's processes, as `run_once` does."""
    service = host.services.get(name)
    if service is None:
        raise NotFoundError(f"service {name}", "is not loaded", next="stead svc status")
    job_process = require_job_process(service, process_name)
    assert job_process.job is not None
    if job_process.job.history.run(run.id) is None:
        refuse_while_stopping(host)
        job_process.job.request_run(run.id, run.args)
    await wait_for_run(host, job_process, job_process.job, run.id, request.timeout_s, say)
    finished_run = job_process.job.history.run(run.id)
    assert finished_run is not None
    return structs.replace(
        build_run_result(name, finished_run),
        process=process_name,
        output_since=job_process.start_log.process_started_at,
    )


async def unload_and_wait(host: Host, service: Service) -> None:
    """Unload a one-off job and wait until its name can be reused."""
    host.specs.remove(service.name)
    reconcile_all(host)
    await host.changed.wait_until(
        lambda: host.services.get(service.name) is not service, UNLOAD_WAIT_S
    )


async def load_job(
    host: Host, request: RunOnce, name: str, run: Run, say: ProgressCallback
) -> Service:
    """Validate and install a one-off job, then write its history and spec."""
    if "/" not in request.ident:
        raise NotFoundError(
            f"job {name}", "is not loaded", next=f"stead svc run-once ORIGIN/{name}"
        )
    host.specs.check_capacity([name])
    spec, release = admission.read_request(host, LoadService(request.ident, request.options))
    package = await admission.admit(host, spec, release, say)
    # Another command loaded the job during the installation.
    if host.services.get(name) is not None:
        raise ConflictError(
            f"job {name}", "was loaded concurrently by another command", next="stead svc status"
        )
    spec = replace(spec, run_once=run.id, schedule=None, run_timeout_s=request.timeout_s or None)
    _add_run_to_history(host, name, run)
    host.specs.write(spec)
    reconcile_all(host)
    service = host.services.get(name)
    if service is None or service.job is None:
        raise ConflictError(
            f"job {name}", "was unloaded before it started", next="stead svc status"
        )
    say(f"running {package.ident} once as {name}")
    return service


def _add_run_to_history(host: Host, name: str, run: Run) -> None:
    """Add a run to a one-off job's history on disk, and close any earlier unfinished runs."""
    process_names = (
        process.name for service in host.services.values() for process in service.processes.values()
    )
    names_in_use = {*host.services, *process_names, name}
    # Delete old histories of other, unloaded jobs.
    job.prune_histories(host.settings.jobs_dir, names_in_use)
    history = job.read_history(host.settings.jobs_dir, name)
    for old_run in history.runs:
        if old_run.is_unfinished and old_run.id != run.id:
            history = history.update_run(
                old_run.id,
                outcome=JobOutcome.UNKNOWN,
                because="replaced by another run",
                ended_at=clock.wall(),
            )
    # The run already exists if an earlier supervisor process accepted the request but did not
    # respond.
    if history.run(run.id) is None:
        history = history.add(run)
    job.write_history(host.settings.jobs_dir, name, history)


def request_run_of_loaded_job(
    service: Service, ident_text: str, options: LoadOptions, run_id: str, args: tuple[str, ...]
) -> None:
    """Request a run of a job that is already loaded."""
    spec = service.spec
    if service.job is None:
        raise ConflictError(
            f"service {service.name}",
            "is a long-running service, not a job",
            next=(
                f"run the job under a different name: stead svc run-once {ident_text} --name "
                f"{service.name}-once"
            ),
        )
    if spec.schedule is None:
        raise ConflictError(
            f"job {service.name}",
            "is already running",
            next=f"run `stead svc status {service.name}`, or use a different --name",
        )
    if "/" in ident_text and not f"{ident_text}/".startswith(f"{spec.ident.family}/"):
        raise ConflictError(
            f"job {service.name}",
            f"is loaded as {spec.ident}, not as {ident_text}",
            next="use a different --name for the job",
        )
    if option_names := sorted(options.settings()):
        raise UsageError(
            f"job {service.name}",
            f"is already loaded, so this run cannot override {', '.join(option_names)}",
            next="change the job's options with `stead svc load --force`",
        )
    service.job.request_run(run_id, args)


async def wait_for_run(
    host: Host, service: Service, job: Job, run_id: str, timeout_s: float, say: ProgressCallback
) -> None:
    """Wait until a run has finished and the job is down, reporting what delays it.

    `timeout_s` also limits how long the run may wait to start. Zero means no limit.
    """
    deadline = clock.now() + timeout_s if timeout_s else None
    machine = service.machine  # The service's state machine.
    last_reason = ""

    def take_snapshot() -> object:
        return machine.state, machine.reason, job.history

    while True:
        run = job.history.run(run_id)
        assert run is not None
        if not run.is_unfinished and machine.state is ServiceState.DOWN:
            return
        if machine.state is ServiceState.WAITING and machine.reason != last_reason:
            last_reason = machine.reason
            say(f"{service.name}: {last_reason}")
        if (
            deadline is not None
            and clock.now() >= deadline
            and run.outcome is JobOutcome.REQUESTED
            and machine.state in (ServiceState.WAITING, ServiceState.INITIALIZING)
        ):
            service.send(
                Event.WANTED_DOWN,
                f"the run did not start within {timeout_s:g} s: {machine.reason}",
            )
            deadline = None
        remaining_s = COMMAND_WAIT_S if deadline is None else max(0.01, deadline - clock.now())
        snapshot = take_snapshot()
        # The lambda can safely use `snapshot`, because the wait ends within this iteration.
        await host.changed.wait_until(lambda: take_snapshot() != snapshot, remaining_s)  # noqa: B023


def build_run_result(name: str, run: Run) -> RunResult:
    return RunResult(service=name, exit_code=exit_code(run), **structs.asdict(build_run_row(run)))
