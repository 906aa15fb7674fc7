"""Keep the run history of a job and decide when the job runs next.

A job is a process that runs to completion, on request or on a schedule. The holder, which outlives
a supervisor restart, starts the job's process.

The history is stored in `<root>/sup/default/jobs/<name>.toml`, with the keys "anchor", "reached",
"queued", "skipped" and "runs" (see JobHistory). All times are Unix times.

Each step of a run is recorded before it takes effect. A run is first recorded as `asked`, and as
`begun` before its process is requested. Its result is recorded before the holder forgets the
process. No run is ever started twice, because a restarted supervisor can tell what happened to an
unfinished run:

- An `asked` run never started.
- A `begun` run whose process is known to the holder continues.
- A `begun` run without a process never started, provided that the holder is still the same.
  Otherwise its result is unknown.
"""

from __future__ import annotations

import dataclasses
import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from hart.toml import dumps, loads
from steadlib.errors import FormatError, LimitError
from steadlib.limits import JOB_EVERY_MAX_S, JOB_NO_RESULT, JOB_NOT_RUN, JOB_TIMED_OUT, KIB
from steadlib.schedules.schedule import Overlap, Schedule, advance_anchor, due_after
from supervisor.holder.protocol import MAX_LINE
from supervisor.model.lifecycle.job_outcome import JobOutcome

# A schedule is reset if the clock is set back by more than this.
CLOCK_SETBACK_TOLERANCE_S: Final = 60.0
JOB_RUNS_KEPT: Final = 10  # The number of runs kept in each job's history.
# The maximum total size of the arguments in a request to the holder, in bytes. The rest of the
# request is reserved for the environment and paths.
ARGUMENTS_MAX: Final = MAX_LINE - 32 * KIB
# The maximum size of one argument, which is Linux's MAX_ARG_STRLEN minus the terminating null byte.
ARGUMENT_MAX: Final = 128 * KIB - 1
# A clock that is behind is usually corrected within this time, once the network and time servers
# are reachable.
CLOCK_SETTLE_S: Final = 600.0
# No host is down for longer than this, so a larger jump means that the clock had not been set.
CLOCK_JUMP_MAX_S: Final = 2 * JOB_EVERY_MAX_S
# The interval between checks of whether the leader has claimed a due run.
LEADER_POLL_S: Final = 1.0
# After this time, the leader is assumed to have started a run even without a claim.
LEADER_GRACE_S: Final = 60.0
LARGE_ARGUMENTS_HINT: Final = "write the values to a file and pass the file name"
TIME_MAX: Final = 253_402_300_799.0  # The last second of the year 9999. Later times are invalid.


INTERRUPTED: Final = "interrupted"  # The displayed result of a run that a stop has cut short.
UNFINISHED = frozenset({JobOutcome.REQUESTED, JobOutcome.BEGUN})


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One run of a job.

    The field names are also the keys in the history file. `asked_at` is the time of the request.
    `due` is the scheduled time, or 0 if a user requested the run. `holder` identifies the holder
    that received the request, and `start_id` identifies the process.
    """

    id: str
    asked_at: float = 0.0
    due: float = 0.0
    args: tuple[str, ...] = ()
    outcome: JobOutcome = JobOutcome.REQUESTED
    began_at: float = 0.0
    ended_at: float = 0.0
    code: int = -1  # The exit code, or -1 if there is none.
    signal: int = 0  # The signal that killed the process, or 0 if there is none.
    because: str = ""  # The reason for the outcome.
    holder: str = ""
    start_id: str = ""
    interrupted: bool = False  # Whether the run was stopped without another run replacing it.

    @property
    def has_failed(self) -> bool:
        """Whether a finished run has left its work undone."""
        return self.interrupted or self.outcome not in (JobOutcome.OK, JobOutcome.STOPPED)

    @property
    def result(self) -> str:
        """The outcome as it is displayed."""
        return INTERRUPTED if self.interrupted else str(self.outcome)

    @property
    def is_unfinished(self) -> bool:
        """Whether the run is unfinished."""
        return self.outcome in UNFINISHED


class JobHistory(Struct, frozen=True, kw_only=True):
    """The run history of a job.

    - `anchor` is the time from which the next due time is calculated.
    - `handled_before_reset` (stored as "reached") is the last due time that was handled before the
      clock was set back.
    - `queued_due_at` (stored as "queued") is the due time of a run that is waiting for the current
      run, or 0 if there is none.
    """

    anchor: float = 0.0
    handled_before_reset: float = 0.0
    queued_due_at: float = 0.0
    skipped: int = 0
    runs: tuple[Run, ...] = field(default=())

    @property
    def active_run(self) -> Run | None:
        """The run that is in progress, if any."""
        return next((run for run in self.runs if run.outcome is JobOutcome.BEGUN), None)

    @property
    def requested_run(self) -> Run | None:
        """The run that has been requested but has not begun, if any."""
        return next((run for run in self.runs if run.outcome is JobOutcome.REQUESTED), None)

    @property
    def last_finished_run(self) -> Run | None:
        """The most recent finished run."""
        return next((run for run in reversed(self.runs) if not run.is_unfinished), None)

    def run(self, run_id: str) -> Run | None:
        """Return the run with this ID, or None if it is not in the history."""
        return next((run for run in self.runs if run.id == run_id), None)

    def has_ended(self, start_id: str) -> bool:
        """Return whether the run with this process has been recorded as finished."""
        return any(run.start_id == start_id and not run.is_unfinished for run in self.runs)

    def add(self, run: Run) -> JobHistory:
        return replace(self, runs=(*self.runs, run)[-JOB_RUNS_KEPT:])

    def update_run(self, run_id: str, **changes: Any) -> JobHistory:
        """Return the history with `changes` applied to the given run."""
        return replace(
            self,
            runs=tuple(
                dataclasses.replace(run, **changes) if run.id == run_id else run
                for run in self.runs
            ),
        )

    def render(self) -> str:
        runs = [
            {
                key: list(value) if isinstance(value, tuple) else value
                for key, value in serialize_run(run).items()
            }
            for run in self.runs
        ]
        return dumps(
            {
                "anchor": self.anchor,
                "reached": self.handled_before_reset,
                "queued": self.queued_due_at,
                "skipped": self.skipped,
                "runs": runs,
            }
        )

    @classmethod
    def parse(cls, text: str, *, thing: str) -> JobHistory:
        """Parse a history file. Raise FormatError if it is invalid."""
        table = loads(text, thing=thing)
        try:
            runs = tuple(_parse_run(entry) for entry in table.get("runs", []))
            anchor, reached, queued = [
                _parse_time(table.get(key, 0)) for key in ("anchor", "reached", "queued")
            ]
            return cls(
                anchor=anchor,
                handled_before_reset=reached,
                queued_due_at=queued,
                skipped=int(table["skipped"]),
                runs=runs,
            )
        except KeyError, TypeError, ValueError, AttributeError:
            raise FormatError(thing, "is not a valid job history file") from None


def serialize_run(run: Run) -> dict[str, Any]:
    values = {run_field.name: getattr(run, run_field.name) for run_field in fields(Run)}
    values["outcome"] = str(run.outcome)
    return values


def _parse_run(table: Mapping[str, Any]) -> Run:
    values = {
        run_field.name: table[run_field.name]
        for run_field in fields(Run)
        if run_field.name in table
    }
    # A newer version may have written an outcome that this one does not know.
    outcome = values["outcome"] if values["outcome"] in set(JobOutcome) else JobOutcome.UNKNOWN
    values["outcome"] = JobOutcome(outcome)
    values["args"] = tuple(map(str, values.get("args", ())))
    run = Run(**values)
    for attribute in fields(Run):
        if attribute.name in ("outcome", "args"):
            continue
        if not isinstance(getattr(run, attribute.name), (str, int, float)):
            raise TypeError(attribute.name)
    for timestamp in (run.asked_at, run.due, run.began_at, run.ended_at):
        _parse_time(timestamp)
    return run


def _parse_time(value: Any) -> float:
    if not 0 <= float(value) <= TIME_MAX:
        raise ValueError("invalid timestamp")
    return float(value)


def check_arguments(args: Sequence[str], subject: str) -> None:
    """Raise LimitError if the arguments are too large to start a process with."""
    longest = max((len(os.fsencode(arg)) for arg in args), default=0)
    if longest > ARGUMENT_MAX:
        raise LimitError(
            subject,
            f"an argument is {longest} bytes, but the Linux limit is {ARGUMENT_MAX}",
            next=LARGE_ARGUMENTS_HINT,
        )
    # A non-ASCII character takes six bytes in the holder's protocol.
    size = len(json.dumps(list(args)))
    if size > ARGUMENTS_MAX:
        raise LimitError(
            subject,
            f"the arguments are {size} bytes as JSON, but the limit for a run is {ARGUMENTS_MAX}",
            next=LARGE_ARGUMENTS_HINT,
        )


# Scheduling the next run.


class JobAction(StrEnum):
    WAIT = "wait"  # Wait until `at`.
    RUN = "run"
    SKIP = "skip"
    QUEUE = "queue"
    REPLACE = "replace"
    RESET_SCHEDULE = "anchor"  # Restart the schedule from the current time.


class JobVerdict(Struct, frozen=True):
    """A scheduling decision for a job.

    `at` is the time of the next check for WAIT, the new anchor for RESET_SCHEDULE, and otherwise
    the due time. `is_delayed` is true if a run is due but has to wait.
    """

    action: JobAction
    at: float
    reason: str
    is_delayed: bool = False


class JobLeadership(Struct, frozen=True, kw_only=True):
    """The leadership state of a job in the leader topology.

    `is_leader` is true if this host is the leader. `claimed_due_at` is the latest due time that
    another host has claimed, and `claimed_by` is that host's name. `leader` is the current leader,
    if known, and `leader_tenure_s` is how long it has been the leader. `no_leader_reason` explains
    why there is no leader. `running_on` names another reachable host whose run is in progress.
    """

    is_leader: bool
    claimed_due_at: float = 0.0
    claimed_by: str = ""
    leader: str = ""
    leader_tenure_s: float = 0.0
    no_leader_reason: str = ""
    running_on: str = ""


def get_last_handled(history: JobHistory, now: float) -> float:
    """Return the last due time that was handled.

    Setting the clock back also moves the anchor back. Once the clock has passed
    `handled_before_reset` again, that time is used if it is later than the anchor. Runs are
    therefore not repeated when the clock is set back and then forward again.
    """
    return (
        max(history.anchor, history.handled_before_reset)
        if history.handled_before_reset <= now
        else history.anchor
    )


def decide(
    schedule: Schedule,
    history: JobHistory,
    *,
    busy: bool,
    now: float,
    jitter_s: float,
    leadership: JobLeadership | None = None,
    behind_s: float = CLOCK_SETTLE_S,
) -> JobVerdict:
    """Decide what to do about a job's next run.

    `busy` is true if a run is in progress, and `jitter_s` is the next run's random delay.
    `leadership` is passed only in the leader topology. `behind_s` is how long the clock has been
    behind the last handled due time, which may mean that the clock has not been set yet.
    """
    if history.anchor > now + CLOCK_SETBACK_TOLERANCE_S:
        # The clock is behind. A calendar schedule, which has no `every_s` interval, waits for the
        # clock to be corrected so that it does not repeat runs.
        if schedule.every_s is None and behind_s < CLOCK_SETTLE_S:
            return JobVerdict(
                JobAction.WAIT,
                now + CLOCK_SETTLE_S - behind_s,
                "the system clock is earlier than the last run and may not be synchronized yet",
                is_delayed=True,
            )
        return JobVerdict(JobAction.RESET_SCHEDULE, now, "the system clock was set back")
    if history.queued_due_at and not busy:
        return JobVerdict(JobAction.RUN, history.queued_due_at, "the previous run has finished")
    anchor = get_last_handled(history, now)
    if now > anchor + CLOCK_JUMP_MAX_S:
        return JobVerdict(JobAction.RESET_SCHEDULE, now, "the system clock jumped forward")
    # Skip ahead to a newer run that another host has claimed, unless that run lies in the future.
    if (
        leadership is not None
        and anchor < leadership.claimed_due_at <= now + CLOCK_SETBACK_TOLERANCE_S
    ):
        return JobVerdict(
            JobAction.SKIP,
            leadership.claimed_due_at,
            f"the leader {leadership.claimed_by} runs the job",
        )
    due = due_after(schedule, anchor)
    if now < due + jitter_s:
        return JobVerdict(JobAction.WAIT, due + jitter_s, "not due yet")
    if leadership is not None and not leadership.is_leader:
        return decide_as_follower(schedule, leadership, due, now)
    if leadership is not None and leadership.running_on:
        reason = f"the previous run is still in progress on {leadership.running_on}"
        if schedule.overlap == Overlap.SKIP:
            return JobVerdict(JobAction.SKIP, due, reason)
        return JobVerdict(JobAction.WAIT, now + LEADER_POLL_S, reason, is_delayed=True)
    has_missed_runs = due_after(schedule, due) <= now
    if not busy:
        if has_missed_runs:
            reason = f"{schedule}: running once to catch up on missed runs"
        else:
            reason = f"{schedule}: a run is due"
        return JobVerdict(JobAction.RUN, due, reason)
    return _decide_while_busy(schedule, history, due, now)


def _decide_while_busy(
    schedule: Schedule, history: JobHistory, due: float, now: float
) -> JobVerdict:
    """Decide what to do about a run that is due while the previous run is still in progress."""
    run = history.active_run
    if schedule.overlap == Overlap.SKIP and run is not None and run.due:
        # A run that began late, as during a deployment, still gets a whole interval to finish.
        interval_ends_at = run.began_at + due - get_last_handled(history, now)
        if now < interval_ends_at:
            next_check_at = min(interval_ends_at, now + LEADER_POLL_S)
            return JobVerdict(JobAction.WAIT, next_check_at, "the previous run began late")
    if schedule.overlap == Overlap.REPLACE:
        return JobVerdict(JobAction.REPLACE, due, f"{schedule}: the next run is due")
    if history.queued_due_at:
        return JobVerdict(JobAction.SKIP, due, "another run is already queued")
    action = JobAction.QUEUE if schedule.overlap == Overlap.QUEUE else JobAction.SKIP
    return JobVerdict(action, due, "the previous run is still in progress")


def decide_as_follower(
    schedule: Schedule, leadership: JobLeadership, due: float, now: float
) -> JobVerdict:
    """Leave an unclaimed due run to the current leader or the next one."""
    if not leadership.leader:
        return JobVerdict(
            JobAction.WAIT,
            now + LEADER_POLL_S,
            f"a run is due but is waiting for a leader: {leadership.no_leader_reason}",
            is_delayed=True,
        )
    grace_s = schedule.jitter_s + LEADER_GRACE_S
    if leadership.leader_tenure_s >= grace_s and now >= due + grace_s:
        return JobVerdict(
            JobAction.SKIP, due, f"the leader {leadership.leader} is responsible for this run"
        )
    return JobVerdict(
        JobAction.WAIT,
        now + LEADER_POLL_S,
        f"waiting for the leader {leadership.leader} to start the run",
    )


def apply_verdict(
    schedule: Schedule, history: JobHistory, verdict: JobVerdict, now: float
) -> JobHistory:
    """Return the history after a decision has been carried out, without the new run."""
    match verdict.action:
        case JobAction.WAIT:
            return history
        case JobAction.RESET_SCHEDULE:
            return replace(
                history,
                anchor=verdict.at,
                handled_before_reset=max(history.anchor, history.handled_before_reset),
            )
        case JobAction.RUN if history.queued_due_at:
            return replace(history, queued_due_at=0.0)
    advanced = replace(history, anchor=advance_anchor(schedule, verdict.at, now))
    if verdict.action is JobAction.SKIP:
        return replace(advanced, skipped=history.skipped + 1)
    return (
        replace(advanced, queued_due_at=verdict.at)
        if verdict.action is JobAction.QUEUE
        else advanced
    )


# The result of a run.


def classify_exit(
    code: int | None, signal: int | None, *, should_run: bool, timed_out: bool
) -> JobOutcome:
    """Return a run's outcome from the exit status that the holder reported.

    An unsuccessful run counts as stopped if `should_run` is false, because a stop was requested.
    """
    if timed_out:
        return JobOutcome.TIMED_OUT
    if code == 0:
        return JobOutcome.OK
    if not should_run:
        return JobOutcome.STOPPED
    return JobOutcome.UNKNOWN if code is None and signal is None else JobOutcome.FAILED


def describe_exit(run: Run) -> str:
    """Describe how a run has ended, without any text that could contain a secret."""
    if run.signal:
        return f"{run.result}, signal {run.signal}"
    return f"{run.result}, exit code {run.code}" if run.code >= 0 else run.result


def exit_code(run: Run) -> int:
    """Return the exit code for a command that waited for the run."""
    if run.outcome is JobOutcome.TIMED_OUT:
        return JOB_TIMED_OUT
    if run.outcome is JobOutcome.NOT_RUN:
        return JOB_NOT_RUN
    if run.code >= 0:
        return run.code
    if run.signal:
        return 128 + run.signal  # Shells use the same convention.
    return JOB_NO_RESULT


def recover_unfinished_run(run: Run, holder: str) -> tuple[JobOutcome, str]:
    """Return the outcome and reason for an unfinished run that has no process.

    The supervisor calls this at startup. `holder` identifies the current holder.
    """
    if run.outcome is JobOutcome.REQUESTED:
        return JobOutcome.REQUESTED, run.because or "a run was requested"
    if not run.start_id and run.holder == holder:
        return JobOutcome.REQUESTED, "the supervisor was restarted before the run began"
    return (
        JobOutcome.UNKNOWN,
        "the host or the holder went down during the run, so the result is unknown",
    )
