"""The outcomes of a job's run. Clients on any platform import this module."""

from enum import StrEnum


class JobOutcome(StrEnum):
    REQUESTED = "asked"  # The run was requested.
    BEGUN = "begun"  # The holder was asked to start the process.
    OK = "ok"  # The process exited with 0.
    FAILED = "failed"  # The process exited with a nonzero code or was killed by a signal.
    STOPPED = "stopped"  # The run was stopped by the operator or replaced by the next run.
    TIMED_OUT = "timed out"
    NOT_RUN = "not run"  # The process never started.
    UNKNOWN = "unknown"  # The run ended while neither the supervisor nor the holder was running.
