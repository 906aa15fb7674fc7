"""Tests for waiting for a child process with output limits and a deadline."""

from __future__ import annotations

import io
import math
import subprocess
import time

from steadlib.linux.child_process import ExitStatus, LimitedSink, wait_for_child


def run(
    script: str, *, limit: int = 100, deadline: float = math.inf
) -> tuple[ExitStatus, list[LimitedSink]]:
    child = subprocess.Popen(
        ["sh", "-c", script], stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
    )
    assert child.stdout is not None
    assert child.stderr is not None
    outputs = {
        child.stdout: LimitedSink(io.BytesIO(), limit),
        child.stderr: LimitedSink(io.BytesIO(), limit),
    }
    return wait_for_child(child, outputs, deadline, grace_period_s=0), list(outputs.values())


def get_content(output: LimitedSink) -> bytes:
    assert isinstance(output.file, io.BytesIO)
    return output.file.getvalue()


def test_each_pipe_has_its_own_output_and_limit() -> None:
    """Closing one pipe does not affect the other. Bytes over the limit are counted and dropped."""
    status, (stdout, stderr) = run(
        "echo out; exec >&-; sleep 0.1; echo a long message >&2; exit 3", limit=6
    )
    assert status == ExitStatus(3)
    assert (get_content(stdout), stdout.dropped) == (b"out\n", 0)
    assert (get_content(stderr), stderr.dropped) == (b"a long", len(" message\n"))


def test_background_process_holding_the_pipes_does_not_delay_the_result() -> None:
    """The process group is killed once the pending output has been copied."""
    status, (stdout, _) = run("(sleep 60; echo survived) & echo done")
    assert (status, get_content(stdout)) == (ExitStatus(0), b"done\n")


def test_deadline_kills_the_process_group() -> None:
    status, (stdout, _) = run("(sleep 60; echo survived); echo survived", deadline=time.monotonic())
    assert status.timed_out
    assert status.code < 0  # A signal killed the process.
    assert get_content(stdout) == b""
