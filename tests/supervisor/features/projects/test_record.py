"""Tests for the record in which hosts store a project's deployments and backup state."""

import json

import pytest

from stead.clones import replaces_newer_commit
from steadlib.messages import to_plain
from steadlib.schedules.schedule import Schedule
from supervisor.fleet.core.project_record import Deployment, Member, Record
from supervisor.model.backups.backup_state import DAY_S, BackupState


def test_record_round_trips_and_ignores_unknown_keys() -> None:
    record = Record(
        revision=3,
        hosts={"a": Member(login="web1")},
        deployments=(Deployment(release="r"),),
        options=("--x",),
    )
    value = json.loads(json.dumps(to_plain(record)))
    value["later"] = value["hosts"]["a"]["later"] = value["deployments"][0]["later"] = 1
    assert Record.from_wire(value) == record


@pytest.mark.parametrize(
    ("commit", "committed", "relation", "older"),
    [
        ("b", 1, "included", False),  # The new commit contains the running one.
        ("b", 9, "ahead", True),  # The running commit contains the new one.
        # Neither contains the other, so the new commit must be later than the running one (5).
        ("b", 9, "apart", False),
        ("b", 5, "apart", True),
        ("b", 9, "unknown", True),  # The running commit has not been pulled.
        ("", 0, "apart", True),  # A directory without Git could be of any age.
    ],
)
def test_older_commit_is_detected_by_ancestry_or_else_by_time(
    commit, committed, relation, older
) -> None:
    new = Deployment(release="new", commit=commit, committed_at=committed)
    assert (
        replaces_newer_commit(new, Deployment(release="old", commit="a", committed_at=5), relation)
        is older
    )
    # A running deployment without a commit is never considered newer.
    assert not replaces_newer_commit(new, Deployment(release="old"), relation)


@pytest.mark.parametrize(
    ("days_ago", "expected"),
    [
        ({"since": 0.5}, ""),
        ({"since": 2}, "there is no backup"),
        ({"saved": 0.8, "tested": 8}, ""),
        ({"saved": 2, "tested": 2}, "the last backup is 2 d"),
        ({"saved": -200, "tested": -200}, "the last backup is dated in the future"),
        ({"saved": 0.8}, "no backup has had a restore test"),
        ({"saved": 0.8, "tested": 15}, "no backup has had a restore test for 15 d"),
    ],
)
def test_old_or_untested_backup_causes_a_warning(days_ago: dict[str, float], expected: str) -> None:
    """Backups are daily, and a restore test is overdue after 14 days. Today is day 100.

    `since` is when backups were set up, `saved` is the last backup, and `tested` the last test.
    """
    warning = BackupState(
        **{name: (100 - days) * DAY_S for name, days in days_ago.items()}
    ).get_warning(Schedule(cron="17 3 * * *"), 100 * DAY_S)
    assert warning.startswith(expected)
    assert bool(warning) is bool(expected)


def test_backup_is_overdue_only_after_its_next_scheduled_run() -> None:
    """The next run is due on February 1 at 03:00, and has a grace period of two hours."""
    monthly, january = Schedule(cron="0 3 1 * *"), BackupState(saved=4 * 3600, tested=4 * 3600)
    assert january.get_warning(monthly, 31 * DAY_S + 4 * 3600) == ""
    assert january.get_warning(monthly, 31 * DAY_S + 6 * 3600).startswith("the last backup is 31 d")


def test_a_restore_test_that_is_dated_in_the_future_is_due_again() -> None:
    state = BackupState(place="/backups", saved=300 * DAY_S, tested=300 * DAY_S)
    assert state.needs_test(100 * DAY_S)
    assert "in the future" in state.summarize(100 * DAY_S)


def test_only_a_passed_test_clears_a_failed_one() -> None:
    state = BackupState(saved=DAY_S).with_test("monday", DAY_S, has_passed=True)
    assert not state.needs_test(2 * DAY_S)
    state = state.with_test("tuesday", 2 * DAY_S, has_passed=False)
    assert state.get_warning(Schedule(cron="0 3 1 * *"), 2 * DAY_S)
    assert state.needs_test(2 * DAY_S)
    assert (state.tested, state.last_passed_id) == (DAY_S, "monday")
