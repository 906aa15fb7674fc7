"""Save the log of a service's last failed start and describe the failure.

The description is published to other hosts and used in notifications.

The log is kept as `<svc>/logs/failed.log` until the next failure. It contains only the output of
that start, or the tail if the output is long. The file is written atomically, and is skipped if the
disk is full.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.config.redacted import REDACTED
from steadlib.errors import SteadError
from steadlib.files import write_atomic
from steadlib.limits import FACT_REASON_MAX, KIB, LOG_QUOTE_CHARS, LOG_QUOTE_LINES, LOG_TAIL_BYTES
from supervisor.base import clock
from supervisor.base.crash_output import find_cause_line, strip_stack_trace
from supervisor.base.text import shorten_line
from supervisor.holder.log_writer import format_timestamp
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.lifecycle.job_runs import Run, describe_exit
from supervisor.model.lifecycle.state import Outage
from supervisor.service.logs.reader import (
    FAILED_LOG_NAME,
    TIMESTAMP_LENGTH,
    has_timestamp,
    read_last_output,
)
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# The maximum output kept from a failed start. This is enough for a long stack trace, but not for a
# full configuration dump.
FAILED_START_MAX: Final = 64 * KIB
CAUSE_LINES: Final = 15  # How far from the end of the output an error message still explains it.
QUOTE_FILE: Final = ".failed-quote"
TRACE_LINES: Final = 60  # The number of trailing output lines searched for the cause of a crash.


class StartLog(ServicePart):
    """The output of a service's current start attempt, from its process or its init hook."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._log_name = ""  # The name of the log, such as "run" or "init".
        self._started_at = 0.0  # The Unix time of the start.
        # The last lines of the failed start, kept while the service waits to restart.
        self._shown_lines: list[str] = []
        self.failure_cause = ""  # The exit and the last output of the last start that failed.

    def select_displayed_lines(self, *, waits: bool) -> list[str]:
        """Update and return the lines to display after a state change.

        `waits` is true if the service is waiting to restart after a failure.
        """
        self._shown_lines = self.last_lines() if waits else []
        return self._shown_lines

    @property
    def displayed_lines(self) -> list[str]:
        """The lines that `select_displayed_lines()` last selected for display."""
        return self._shown_lines

    def record_failure(self, cause: str) -> None:
        self.failure_cause = cause

    def before_start(self) -> None:
        prepared = self._service.run.prepared
        self.begin(prepared.log_name if prepared is not None else "run")

    def begin(self, name: str) -> None:
        self._log_name, self._started_at = name, clock.wall()

    @property
    def process_started_at(self) -> float | None:
        """The Unix time at which the last process's output begins.

        This is None if the last start attempt did not get as far as starting a process.
        """
        return self._started_at if self._log_name and not self.failed_hook else None

    @property
    def failed_hook(self) -> str:
        """The hook that the last start reached, or an empty string if the process started."""
        return self._log_name if self._log_name in ("init", "release") else ""

    def last_lines(self, max_lines: int = LOG_QUOTE_LINES) -> list[str]:
        """Return the last lines of the output, with secrets redacted."""
        service = self._service
        if service.run.prepared is None or not self._log_name:
            return []
        lines = read_last_output(
            service.run.prepared.service_dir / "logs" / f"{self._log_name}.log",
            max(max_lines + 1, TRACE_LINES),
            since_s=self._started_at,
        )
        lines = strip_stack_trace(strip_supervisor_notes(lines, self._log_name), max_lines)
        return [
            shorten_line(service.secrets.redact(line), LOG_QUOTE_CHARS)
            for line in lines[-max_lines:]
        ]

    def read_output(self) -> list[str]:
        """Return the lines of output that are searched for the cause of a failure."""
        return self.last_lines(LOG_TAIL_BYTES)

    def save(self, reason: str) -> None:
        """Save the output of a failed start to failed.log."""
        if (prepared := self._service.run.prepared) is not None and self._log_name:
            release = str(prepared.package.ident)
            save_failed_log(
                prepared.service_dir / "logs",
                self._log_name,
                started_at=self._started_at,
                at=clock.wall(),
                release=release,
                reason=reason,
            )
            save_quote(prepared.service_dir / "logs", self.last_lines(CAUSE_LINES), clock.wall())


def save_quote(logs_dir: Path, lines: list[str], at: float) -> None:
    """Keep a failed start's redacted lines. After a rollback, its secrets are no longer known."""
    with suppress(SteadError, OSError):
        text = "\n".join([repr(at), *lines])
        write_atomic(logs_dir / QUOTE_FILE, text.encode(errors="replace"), mode=0o640)


def read_quote(logs_dir: Path, since: float) -> list[str]:
    """Return the lines of `save_quote`, unless that start has failed before a Unix time."""
    with suppress(OSError, ValueError):
        at, *lines = (logs_dir / QUOTE_FILE).read_text().split("\n")
        return lines if float(at) >= since else []
    return []


def strip_supervisor_notes(lines: list[str], log_name: str) -> list[str]:
    """Remove the notes that the supervisor appends to a log after a hook exits."""
    return [line for line in lines if not line.startswith(f"# {log_name} ")]


def append_failure_cause(
    reason: str, conflict: str, last_lines: list[str], *, out_of_memory: bool = False
) -> str:
    """Return a one-line rollback reason with the process's exit and its likely cause.

    `conflict` describes another process that occupies the service's port. Without a conflict, the
    cause is taken from the last lines of output, unless the OOM killer has ended the process.
    """
    cause = conflict
    if not cause and last_lines and not out_of_memory:
        cause = find_cause_line(last_lines)
    if not cause or cause in reason:
        return reason
    return f"{reason}: {cause}"


class FailureReporter:
    """The current failure of a service or of a job's last run, as published to other hosts."""

    def __init__(self, service: Service) -> None:
        self._service = service
        # The state machine's outage and its report, cached to keep the report's timestamps stable.
        self._cached: tuple[Outage, ServiceFailure] | None = None
        # The last failed run, unless a successful run has followed it.
        self._failed_run: tuple[Run, ServiceFailure] | None = None

    def get_current(self) -> ServiceFailure | None:
        """Return the current failure of the service or of one of its workers, if any."""
        process = self._service
        if process.machine.serving and process.failing_processes:
            process = process.failing_processes[0]
        machine = process.machine
        if machine.outage is None or machine.serving:
            return None
        failed_at, reason, out_of_memory = machine.outage
        if self._cached is None or self._cached[0] != machine.outage:
            # Add the output, because a failed health check rarely explains the cause.
            if machine is self._service.machine and machine.state is ServiceState.READY:
                reason = self._append_last_output(reason)
            since = clock.wall() - (clock.now() - failed_at)  # Convert to a Unix time.
            report = self._build_report(since, reason, out_of_memory=out_of_memory)
            if self._cached is not None and self._cached[0].since == failed_at:
                # Only the reason of the outage has changed.
                report = replace(self._cached[1], reason=report.reason, out_of_memory=out_of_memory)
            self._cached = (machine.outage, report)
        _, report = self._cached
        # An exit is diagnosed after the failure, which adds the last output or a port's owner.
        cause = process.start_log.failure_cause
        has_exited = machine.consecutive_failures > 0
        if has_exited and report.reason == reason and cause.startswith(f"{reason}: "):
            return replace(report, reason=self._to_message(cause))
        return report

    def get_for_run(self, run: Run | None, *, out_of_memory: bool = False) -> ServiceFailure | None:
        """Return the failure report for a job's last finished run, or None if it did not fail.

        If consecutive runs failed for the same reason, the report is dated from the first of them.
        """
        if run is None or not run.has_failed:
            self._failed_run = None
            return None
        previous = self._failed_run
        if previous is not None:
            previous_run, previous_failure = previous
            if previous_run == run:
                return previous_failure
        reason = run.because if run.outcome is JobOutcome.FAILED else f"{run.result}: {run.because}"
        failure = self._build_report(
            run.ended_at, self._append_last_output(reason), out_of_memory=out_of_memory
        )
        if failure.reason == REDACTED:  # The supervisor does not know which parts are secret.
            reason = describe_exit(run)
            if self._service.secrets.has_unread_secrets:
                reason += ", and this host cannot read the job's secrets"
            failure = replace(failure, reason=reason)
        if previous is not None and previous_run.because == run.because:
            failure = replace(previous_failure, reason=failure.reason)
        self._failed_run = run, failure
        return failure

    def _append_last_output(self, reason: str) -> str:
        return "; last output: ".join([reason, *self._service.start_log.last_lines()[-1:]])

    def _to_message(self, reason: str) -> str:
        return shorten_line(self._service.secrets.redact(reason), FACT_REASON_MAX)

    def _build_report(self, since: float, reason: str, *, out_of_memory: bool) -> ServiceFailure:
        record = self._service.records.current
        return ServiceFailure(
            reason=self._to_message(reason),
            since=round(since),
            last_change=record.changed,
            changed_at=round(record.changed_at),
            out_of_memory=out_of_memory,
        )


def extract_lines_since(data: bytes, since: str, *, is_truncated: bool) -> bytes:
    """Return the lines of a log's tail that were written at or after `since`.

    `since` uses the log's timestamp format. If `is_truncated` is true, the first line is incomplete
    and is dropped.
    """
    lines = data.splitlines(keepends=True)
    if is_truncated:
        lines = lines[1:]
    for number, line in enumerate(lines):
        if has_timestamp(line) and line[:TIMESTAMP_LENGTH].decode(errors="replace") >= since:
            return b"".join(lines[number:])
    return b""


def format_header(at: str, release: str, reason: str, *, is_complete: bool) -> bytes:
    """Format the header line of failed.log."""
    truncation_note = (
        "" if is_complete else f"; showing the last {FAILED_START_MAX // 1024} KiB of output"
    )
    return f"{at} # {release}: {reason}{truncation_note}\n".encode()


def save_failed_log(
    logs_dir: Path, log_name: str, *, started_at: float, at: float, release: str, reason: str
) -> None:
    """Write failed.log from the tail of `<log>.log`. `started_at` and `at` are Unix times."""
    data, size = b"", 0
    with suppress(OSError), (logs_dir / f"{log_name}.log").open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - FAILED_START_MAX))
        data = file.read(FAILED_START_MAX)
    is_truncated = size > FAILED_START_MAX
    output = extract_lines_since(data, _format_timestamp(started_at), is_truncated=is_truncated)
    # The output is complete if this start began after the first full line that was read.
    _, _, full_lines = data.partition(b"\n")
    is_complete = not is_truncated or len(output) < len(full_lines)
    with suppress(SteadError, OSError):
        header = format_header(_format_timestamp(at), release, reason, is_complete=is_complete)
        write_atomic(logs_dir / f"{FAILED_LOG_NAME}.log", header + output, mode=0o640)


def _format_timestamp(wall_s: float) -> str:
    return format_timestamp(wall_s).decode().rstrip()
