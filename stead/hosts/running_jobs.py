"""Let running jobs finish before a planned stop. Only `--wait 0` lets a stop interrupt them.

Every step that stops an application, one of its databases or a whole host goes through this module.
A rollout and an upgrade of the supervisor do not, because they leave jobs running.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple, Protocol

from stead.hosts.host import map_concurrently
from steadlib.cli.console import say
from steadlib.cli.duration import describe_duration
from steadlib.cli.sections import seconds_option
from steadlib.errors import ErrorCode, UnavailableError
from steadlib.limits import JOB_WAIT_S
from steadlib.listing import summarize_names
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.messages.service_status import ProcessRow, ServiceRow

POLL_S: Final = 1.0

wait_option = seconds_option(
    "--wait",
    "wait_s",
    f"Fail if running jobs take longer than SECONDS; 0 interrupts them [default: {JOB_WAIT_S:g}].",
    default=JOB_WAIT_S,
)


class JobsRunningError(UnavailableError):
    """Jobs have outlasted a command's wait."""

    error_code = ErrorCode.WORK_UNFINISHED.value


class JobHost(Protocol):
    """A host whose jobs can be watched. `HostConnection` describes the attributes."""

    services: dict[str, ServiceRow]

    @property
    def label(self) -> str: ...
    def forget_replies(self) -> None: ...
    def refresh_services(self) -> None: ...


class Scope(NamedTuple):
    """The services on each `JobHost` that a stop affects, and how long it waits for their jobs."""

    # A mapping's key type is invariant, so this admits all classes that implement the protocol.
    services: Mapping[Any, Collection[str]]
    wait_s: float


class RunningJob(NamedTuple):
    """A job with a run in progress. `process` is empty if the job is a whole service."""

    host: str
    service: str
    process: str

    def __str__(self) -> str:
        name = f"{self.process} of {self.service}" if self.process else self.service
        return f"the job {name} on {self.host}"


def _iter_jobs(
    host: JobHost, names: Collection[str]
) -> Iterator[tuple[str, ServiceRow | ProcessRow]]:
    for name, service in host.services.items():
        if name in names:
            rows: list[ServiceRow | ProcessRow] = [service, *(service.processes or ())]
            yield from ((name, row) for row in rows if row.schedule)


def read_running(scope: Scope) -> list[RunningJob]:
    """Ask the hosts that have jobs which of them are running."""
    services = scope.services
    hosts_with_jobs = [host for host, names in services.items() if any(_iter_jobs(host, names))]
    for host in hosts_with_jobs:
        host.forget_replies()
    map_concurrently(hosts_with_jobs, lambda host: host.refresh_services())
    return [
        RunningJob(host.label, name, row.process if isinstance(row, ProcessRow) else "")
        for host in hosts_with_jobs
        for name, row in _iter_jobs(host, services[host])
        for run in row.runs or ()
        if run.outcome == JobOutcome.BEGUN
    ]


def plan(scope: Scope) -> list[str]:
    """Describe what `finish` would do with the jobs that are running now."""
    if not scope.wait_s:
        return [f"interrupt {job}" for job in read_running(scope)]
    limit = describe_duration(scope.wait_s)
    return [f"wait up to {limit} for {job} to finish" for job in read_running(scope)]


def advise(command: str = "the command again") -> str:
    """Return the next step after a wait has expired."""
    return f"run {command} with a longer --wait SECONDS, or with --wait 0 to interrupt running work"


def finish(scope: Scope) -> None:
    """Wait until no job is running, or raise JobsRunningError. A limit of 0 ignores the jobs."""
    if not scope.wait_s:
        return
    deadline, limit = time.monotonic() + scope.wait_s, describe_duration(scope.wait_s)
    announced: set[RunningJob] = set()
    while jobs := read_running(scope):
        if time.monotonic() >= deadline:
            verb = "is" if len(jobs) == 1 else "are"
            raise JobsRunningError(
                summarize_names([str(job) for job in jobs]),
                f"{verb} still running after {limit}, so the command does not continue",
                next=advise(),
                jobs=[job._asdict() for job in jobs],
            )
        for job in sorted(set(jobs) - announced):
            say(f"waiting up to {limit} for {job} to finish")
        announced.update(jobs)
        time.sleep(POLL_S)
