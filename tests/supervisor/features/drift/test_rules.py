"""Tests of drift repair, which restores installed or rendered files that were modified on disk."""

from __future__ import annotations

import asyncio
import threading

import pytest

from hart.file_list import EXTRA_FILE_MESSAGE, NO_LIST_MESSAGE, Problem
from steadlib.messages import to_plain
from supervisor.features.drift.drift_repair import CalledOffError, HashingBudget, run_in_thread
from supervisor.features.drift.rules import (
    MAX_CONSECUTIVE_REPAIRS,
    REWRITTEN_REASON,
    DriftFinding,
    DriftKind,
    DriftVerdict,
    RepairCounter,
    RepairOutcome,
    classify_problems,
    describe_problems,
    exit_code,
)

CHANGED, EXTRA, UNSIGNED = (
    Problem("bin/a", "has different content"),
    Problem("x.pyc", EXTRA_FILE_MESSAGE),
    Problem("FILES", NO_LIST_MESSAGE),
)


def test_modified_files_require_a_reinstall_but_extra_files_do_not() -> None:
    """Bytecode that an interpreter writes must not trigger a reinstall every five minutes."""
    assert (
        classify_problems([CHANGED, EXTRA]).needs_reinstall,
        classify_problems([CHANGED, EXTRA]).report_only,
    ) == ((CHANGED,), (EXTRA,))
    assert classify_problems([EXTRA]).needs_reinstall == ()
    assert classify_problems([UNSIGNED]).needs_reinstall == (), (
        "there is no file list to compare with"
    )
    assert classify_problems(
        [Problem("FILES", "is not signed by an authorised key")]
    ).needs_reinstall
    assert classify_problems([]) == classify_problems(iter([]))


def test_file_modified_again_after_a_repair_is_not_reinstalled() -> None:
    """The `.changed` copy from the first repair shows that a program keeps rewriting the file."""
    saved_copy = Problem("bin/a.changed", EXTRA_FILE_MESSAGE)
    assert classify_problems([CHANGED, saved_copy]) == DriftVerdict(
        needs_reinstall=(),
        report_only=(saved_copy,),
        self_written=(Problem("bin/a", REWRITTEN_REASON),),
    )


def test_long_problem_list_is_truncated() -> None:
    assert describe_problems([CHANGED]) == "bin/a has different content"
    assert describe_problems([CHANGED] * 10).endswith("and 7 more")


def test_repairs_stop_after_the_consecutive_limit() -> None:
    """The counter resets when one check finds the file unchanged."""
    counter = RepairCounter()
    for _ in range(MAX_CONSECUTIVE_REPAIRS):
        assert counter.filter_repairable("web", ["config/a", "config/b"]) == {
            "config/a",
            "config/b",
        }
        counter.record_repairs(
            "web", restored=["config/a", "config/b"], differing=["config/a", "config/b"]
        )
    assert counter.filter_repairable("web", ["config/a"]) == set()
    assert counter.filter_repairable("db", ["config/a"]) == {"config/a"}
    # A check finds config/a unchanged, which resets only that file's count.
    counter.record_repairs("web", restored=[], differing=["config/b"])
    assert counter.filter_repairable("web", ["config/a", "config/b"]) == {"config/a"}
    counter.forget("web")
    assert counter.filter_repairable("web", ["config/b"]) == {"config/b"}


@pytest.mark.parametrize(
    ("outcomes", "code"),
    [
        ([], 0),
        ([RepairOutcome.REPAIRED, RepairOutcome.NOTED], 0),
        ([RepairOutcome.REPAIRED, RepairOutcome.NOT_REPAIRED], 12),  # "Check failed".
    ],
)
def test_only_unrepaired_drift_causes_a_nonzero_exit_code(
    outcomes: list[RepairOutcome], code: int
) -> None:
    findings = [
        DriftFinding(
            kind=DriftKind.RENDERED, subject="web", path="run", outcome=outcome, reason="so"
        )
        for outcome in outcomes
    ]
    assert exit_code(findings) == code
    assert all(
        set(to_plain(finding.to_row())) == {"outcome", "kind", "subject", "path", "because"}
        for finding in findings
    )


def test_hashing_budget_can_be_exhausted_or_cancelled() -> None:
    """The budget is 100 bytes.

    `share` is the fraction of time spent hashing, so 1.0 never sleeps.
    """
    budget = HashingBudget(100, share=1.0)
    budget.throttle(size=60)
    assert not budget.is_exhausted
    budget.throttle(size=60)
    assert budget.is_exhausted
    assert not HashingBudget(None, share=1.0).is_exhausted
    budget.is_cancelled = True
    with pytest.raises(CalledOffError):
        budget.throttle(size=1)


def test_run_in_thread_returns_the_result_or_raises_the_error() -> None:

    async def run_both() -> tuple[bool, str]:
        ran_in_thread = await run_in_thread(
            lambda: threading.current_thread() is not threading.main_thread(), name="inside"
        )
        try:
            await run_in_thread(lambda: 1 // 0, name="wrong")
        except ZeroDivisionError as error:
            return ran_in_thread, str(error)
        return ran_in_thread, ""

    ran_in_thread, message = asyncio.run(run_both())
    assert ran_in_thread is True
    assert "division" in message
