"""Tests for reporting hooks that fail while their service keeps running."""

from __future__ import annotations

from supervisor.model.lifecycle.hook_failures import HookFailures


def test_only_first_failure_new_reasons_and_recovery_are_logged() -> None:
    """Hours of retries must not fill the journal.

    A different timestamp does not make a reason new.
    """
    failures = HookFailures()
    messages = [
        failures.record_result("post-run", reason, ok=reason == "exited with code 0")
        for reason in (
            "exited with code 1: 12:00:01 no database",
            "exited with code 1: 12:00:02 no database",
            "exited with code 1: disk full",
            "exited with code 0",
            "exited with code 0",
        )
    ]
    assert messages == [
        "the post-run hook exited with code 1: 12:00:01 no database; the hook will be retried",
        "",
        "the post-run hook exited with code 1: disk full; the hook will be retried",
        "the post-run hook succeeded after 3 failures",
        "",
    ]


def test_summary_counts_current_failures_until_cleared() -> None:
    failures = HookFailures()
    for _ in range(2):
        failures.record_result("post-run", "exited with code 1", ok=False)
    failures.record_result("file-updated", "timed out after 60 s and was killed", ok=False)
    assert failures.failure_summary == (
        "the post-run hook exited with code 1 (2 failures); the hook will be retried; the "
        "file-updated hook timed out after 60 s and was killed (1 failure); "
        "the service might not be using its new files"
    )
    failures.clear()
    assert failures.failure_summary == ""


def test_hooks_that_determine_the_service_state_are_not_counted() -> None:
    failures = HookFailures()
    for hook in ("init", "ready", "health-check", "drained"):
        assert failures.record_result(hook, "exited with code 1", ok=False) == ""
    assert failures.failure_summary == ""
