"""Watching a child process: its output, its end, its deadline."""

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


def text(output: LimitedSink) -> bytes:
    assert isinstance(output.file, io.BytesIO)
    return output.file.getvalue()


def test_each_pipe_has_its_own_output_and_limit() -> None:
    """The end of one pipe does not end the other; bytes beyond a limit are counted."""
    ended, (stdout, stderr) = run(
        "echo out; exec >&-; sleep 0.1; echo a long message >&2; exit 3", limit=6
    )
    assert ended == ExitStatus(3)
    assert (text(stdout), stdout.dropped) == (b"out\n", 0)
    assert (text(stderr), stderr.dropped) == (b"a long", 9)


def test_a_child_that_keeps_the_pipes_does_not_delay_the_end() -> None:
    """It is killed with the group, after everything that was written has been copied."""
    ended, (stdout, _) = run("(sleep 60; echo survived) & echo done")
    assert (ended, text(stdout)) == (ExitStatus(0), b"done\n")


def test_the_deadline_ends_the_whole_group() -> None:
    """The shell and what it waits for."""
    ended, (stdout, _) = run("(sleep 60; echo survived); echo survived", deadline=time.monotonic())
    assert ended.timed_out
    assert ended.code < 0
    assert text(stdout) == b""
