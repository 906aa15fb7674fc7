"""Encode and parse the list of jobs that each host publishes as `member/<id>/jobs`.

A job is a process that runs to completion, usually on a schedule. The list is a fact, which is a
replicated record that a host publishes about itself.

- A job is not a group member, so it is invisible to binds and rollouts.
- The time of the last run is updated only every few minutes, so that a frequent job causes little
  ring traffic.
- Jobs whose last run failed are listed first. Jobs that do not fit into the fact are omitted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import InputError
from steadlib.fields import Fields
from steadlib.limits import FACT_NAME_MAX, RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import one_line
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.fact_view import read_group_rows
from supervisor.model.groups.facts import encode_failure, parse_failure
from supervisor.model.spec.spec import ServiceGroup

JOBS: Final = "jobs"  # The name of the fact.
LAST_RUN_AT_MAX: Final = 253_402_300_799  # Times after the year 9999 cannot be displayed.


class JobReport(Struct, frozen=True, kw_only=True):
    """The published state of one job on a host.

    `schedule` is a human-readable description. `failure` is None if the last run succeeded or the
    job has not run yet. `process` is set if the job is an additional process of a service rather
    than its main process.
    """

    group: ServiceGroup
    release: Ident
    schedule: str
    failure: ServiceFailure | None = None
    process: str = ""
    last_result: str = ""  # This is empty if the job has not run.
    last_run_at: int = 0  # The Unix time at which that run ended.
    is_running: bool = False  # This is published only if the members take turns to run the job.


def write(jobs: Iterable[JobReport]) -> bytes:
    """Encode the jobs fact.

    Jobs that are additional processes go into a separate list.
    """
    failed_first = sorted(jobs, key=lambda job: (job.failure is None, str(job.group), job.process))
    rows = [_build_row(job) for job in failed_first]
    while len(body := _encode_rows(rows)) > RING_FACT_MAX:
        # Estimate from the average row size how many rows must be dropped.
        excess_bytes = len(body) - RING_FACT_MAX
        excess_rows = len(rows) * excess_bytes // len(body) + 1
        del rows[-excess_rows:]
    return body


def _build_row(job: JobReport) -> dict[str, object]:
    """Return a job's row in the fact, which stores a failure under the key "trouble"."""
    row: dict[str, object] = {
        "group": str(job.group),
        "release": str(job.release),
        "schedule": one_line(job.schedule, FACT_NAME_MAX),
    }
    if job.process:
        row["process"] = job.process
    if job.last_result:
        row |= {"result": job.last_result, "at": job.last_run_at}
    if job.is_running:
        row["running"] = True
    if job.failure is not None:
        row["trouble"] = encode_failure(job.failure)
    return row


def _encode_rows(rows: Sequence[Mapping[str, object]]) -> bytes:
    process_rows = [row for row in rows if "process" in row]
    fact = {"rows": [row for row in rows if "process" not in row]}
    if process_rows:
        fact["processes"] = process_rows
    return encode(fact)


@lru_cache(maxsize=1024)
def read(body: bytes) -> tuple[JobReport, ...]:
    """Parse the jobs fact. Raise InputError if it is invalid.

    The result is cached because the notification code reads all facts every two seconds.
    """
    fields = decode_map(body, subject=JOBS, limit=RING_FACT_MAX)
    rows: list[Any] = []
    for key in ("rows", "processes"):
        entries = fields.get(key)
        if isinstance(entries, list):
            rows += entries
    return tuple(
        JobReport(
            group=ServiceGroup.parse(str(row.get("group"))),
            process=one_line(row.get("process", ""), FACT_NAME_MAX),
            # An ident has four parts: origin, name, version and release.
            release=Ident.parse(one_line(row.get("release"), 4 * FACT_NAME_MAX)),
            schedule=one_line(row.get("schedule"), FACT_NAME_MAX),
            failure=parse_failure(row, JOBS),
            last_result=one_line(row.get("result", ""), FACT_NAME_MAX),
            last_run_at=Fields(row, JOBS).integer("at", 0, maximum=LAST_RUN_AT_MAX),
            is_running=row.get("running") is True,
        )
        for row in rows
        if isinstance(row, dict)
    )


def all_jobs(
    records: Records, members: Iterable[RingMember]
) -> Iterator[tuple[RingMember, JobReport]]:
    """Yield the jobs of all hosts that have not departed, even unreachable ones."""
    for member in members:
        if member.health is not MemberHealth.DEPARTED:
            yield from ((member, job) for job in read_host_jobs(records, member.id))


def read_host_jobs(records: Records, member: MemberId) -> tuple[JobReport, ...]:
    """Return a host's jobs in the groups that it may run."""
    return read_group_rows(records, member, JOBS, parse_fact)


def parse_fact(record: Record) -> tuple[JobReport, ...]:
    """Return the jobs in a fact, or an empty tuple if they cannot be read."""
    try:
        return read(record.body) if record.body is not None else ()
    except InputError:
        return ()
