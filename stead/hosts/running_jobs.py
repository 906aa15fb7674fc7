"""Let running jobs finish before a planned stop, and name those that it interrupts.

Every step that stops an application, one of its databases or a whole host goes through this module.
A rollout and an upgrade of the supervisor do not, because they leave jobs running.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple, Protocol

from stead.hosts.host import map_concurrently
from steadlib.cli.console import say, warn
from steadlib.cli.duration import describe_duration
from steadlib.limits import JOB_WAIT_S
from supervisor.cli.options import seconds_option
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.messages.service_status import ProcessRow, ServiceRow

POLL_S: Final = 1.0
# The services on each `JobHost` that a stop affects.
# A mapping's key type is invariant, so this admits all classes that implement the protocol.
Scope = Mapping[Any, Collection[str]]

wait_option = seconds_option(
    "--wait", "wait_s", f"Wait up to SECONDS for running jobs [default: {JOB_WAIT_S:g}]."
)


class JobHost(Protocol):
    """A host whose jobs can be watched. `HostConnection` describes the attributes."""

    services: dict[str, ServiceRow]
    overdue_runs: frozenset[str]

    @property
    def label(self) -> str: ...
    def forget_replies(self) -> None: ...
    def refresh_services(self) -> None: ...


class RunningJob(NamedTuple):
    """A job with a run in progress. `process` is empty if the job is a whole service."""

    host: str
    service: str
    process: str
    run_id: str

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
    hosts_with_jobs = [host for host, names in scope.items() if any(_iter_jobs(host, names))]
    for host in hosts_with_jobs:
        host.forget_replies()
    map_concurrently(hosts_with_jobs, lambda host: host.refresh_services())
    return [
        RunningJob(host.label, name, row.process if isinstance(row, ProcessRow) else "", run.id)
        for host in hosts_with_jobs
        for name, row in _iter_jobs(host, scope[host])
        for run in row.runs or ()
        if run.outcome == JobOutcome.BEGUN
    ]


def plan(scope: Scope, wait_s: float = JOB_WAIT_S) -> list[str]:
    """Describe what `finish` would do with the jobs that are running now."""
    if not wait_s:
        return [f"interrupt {job}" for job in read_running(scope)]
    limit = describe_duration(wait_s)
    return [f"wait up to {limit} for {job} to finish" for job in read_running(scope)]


def wait(scope: Scope, wait_s: float) -> list[RunningJob]:
    """Wait until no job is running. Return the jobs that are still running at the deadline.

    A run that has outlasted one wait does not delay the later steps of the command.
    """
    overdue = {run_id for host in scope for run_id in host.overdue_runs}
    deadline = time.monotonic() + wait_s
    announced: set[RunningJob] = set()
    while (jobs := read_running(scope)) and time.monotonic() < deadline:
        if all(job.run_id in overdue for job in jobs):
            break
        for job in sorted(set(jobs) - announced):
            say(f"waiting up to {describe_duration(wait_s)} for {job} to finish")
        announced.update(jobs)
        time.sleep(POLL_S)
    for host in scope:
        host.overdue_runs |= {job.run_id for job in jobs if job.host == host.label}
    return jobs


def finish(scope: Scope, wait_s: float = JOB_WAIT_S) -> None:
    """Wait for the running jobs, and warn about each one that the caller may interrupt."""
    for job in wait(scope, wait_s):
        # A job that only loses its database connection may still finish, and must not run twice.
        warn(
            f"{job} is still running, and the next step may interrupt it; next: check its result "
            "afterwards with stead status, because an interrupted run is not repeated"
        )
