"""Tests for the progress output and summary of `stead pkg build --all`."""

from __future__ import annotations

from collections import Counter

from builder.workspace.core.progress import (
    RunningPlan,
    format_heartbeat,
    format_live_status,
    format_result,
    format_summary,
)
from builder.workspace.core.schedule import State
from builder.workspace.core.task import Failure, Result
from hart.ident import Ident

A, B, C = (Ident("acme", name, "1") for name in ("a", "longer", "c"))
COUNTS = Counter(
    {State.BUILT: 3, State.UNCHANGED: 190, State.FAILED: 1, State.RUNNING: 2, State.WAITING: 4}
)
# `thing` is the error's subject, and `next` is its suggested next step.
FAILED = Failure(
    kind="BuildError",
    thing="step build of acme/a",
    cause="ended with exit code 2",
    next="less LOG",
    exit_code=10,
    log="LOG",
)


def test_live_status_lists_running_plans_oldest_first_within_the_height() -> None:
    running = {
        B: RunningPlan(started_s=90.0, step="build"),
        A: RunningPlan(started_s=20.0, step="install"),
    }
    lines = format_live_status(COUNTS, running, now_s=100.0, started_s=10.0, height=20)
    assert lines == [
        "6 of 200 left, 3 built, 190 unchanged, 1 failed  1 min 30 s",
        "  acme/a       install    1 min 20 s",
        "  acme/longer  build      10 s",
    ]
    assert format_live_status(COUNTS, running, now_s=100.0, started_s=10.0, height=3)[1:] == [
        "  acme/a  install    1 min 20 s",
        "  and 1 more",
    ]


def test_heartbeat_lists_running_plans() -> None:
    """CI systems kill jobs that print nothing."""
    assert (
        format_heartbeat(COUNTS, {A: RunningPlan(started_s=20.0, step="build")}, now_s=100.0)
        == "running: acme/a (build, 1 min 20 s); 4 waiting"
    )


def test_unchanged_plan_prints_only_warnings_unless_verbose() -> None:
    result = Result(
        plan=A, ident=A, reused=True, output="building\nwarning: bad\n", warnings=("bad",)
    )
    assert format_result(result, COUNTS, verbose=False) == ["acme/a: warning: bad"]
    # Verbose mode prints both lines of the output.
    assert len(format_result(result, COUNTS, verbose=True)) == 2


def test_summary_suggests_a_command_for_each_failure() -> None:
    """For a failed step it suggests building that plan alone.

    Other errors keep their own advice.
    """
    missing = Failure(
        kind="NotFoundError",
        thing="key",
        cause="is missing",
        next="stead origin key generate acme",
        exit_code=5,
    )
    failures = {A: Result(plan=A, failure=FAILED), B: Result(plan=B, failure=missing)}
    lines = format_summary(
        COUNTS, failures, blocked_by={C: A}, plan_dirs={A: "my plans/a", B: "b"}, took_s=75.0
    )
    assert lines == [
        "failed: my plans/a: step build of acme/a: ended with exit code 2",
        "  log: LOG",
        "  next: stead pkg build 'my plans/a' -v",
        "  not built: acme/c",
        "failed: b: key: is missing",
        "  next: stead origin key generate acme",
        "3 built, 190 unchanged, 1 failed, 2 running, 4 waiting (1 min 15 s)",
    ]
