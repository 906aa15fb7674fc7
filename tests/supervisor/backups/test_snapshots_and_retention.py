"""Tests of backup ordering and retention.

Backups are ordered by sequence number, because a host's clock may have been wrong.
"""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.backups.retention import (
    MAINTENANCE_BATCH,
    MAINTENANCE_EVERY_S,
    choose_expired,
    choose_missing,
    find_last_passed,
    is_maintenance_due,
)
from supervisor.backups.snapshots import (
    Snapshot,
    has_competing_writers,
    omit_interim,
    sort_snapshots,
)
from supervisor.model.backups.backup_state import DAY_S, BackupState
from tests.support.time_zone import five_hours_behind_utc

NOW = 20_000 * DAY_S


def make_snapshots(*days_ago: float) -> list[Snapshot]:
    return [
        Snapshot(id=str(number), at=NOW - days * DAY_S, sequence=number)
        for number, days in enumerate(days_ago, start=1)
    ]


@given(st.lists(st.floats(-4000, 4000), min_size=1, max_size=40), st.randoms())
def test_last_five_backups_are_kept_regardless_of_timestamps(days_ago, random) -> None:
    snapshots = make_snapshots(*days_ago)
    shuffled = random.sample(snapshots, len(snapshots))
    assert sort_snapshots(shuffled, NOW) == snapshots
    assert not set(choose_expired(shuffled, NOW)) & set(snapshots[-5:])


def test_unnumbered_backup_with_future_timestamp_is_not_newest() -> None:
    future, yesterday, today = (
        Snapshot(id=str(days), at=NOW - days * DAY_S) for days in (-200, 1, 0)
    )
    assert sort_snapshots([today, future, yesterday], NOW) == [future, yesterday, today]
    # Any numbered backup, even one from 300 days ago, sorts after the unnumbered ones.
    assert sort_snapshots([*make_snapshots(300), future, today], NOW)[-1].sequence == 1


@five_hours_behind_utc()
def test_retention_keeps_daily_weekly_and_monthly_backups() -> None:
    # The last backup is from Friday, 4 October 2024.
    snapshots = make_snapshots(*range(365, -1, -1))
    kept = set(snapshots) - set(choose_expired(snapshots, NOW))
    # The ages in days cover 7 days, 4 weeks (0, 5, 12, 19) and 6 months (0, 4, 34 to 126).
    assert sorted((NOW - snapshot.at) / DAY_S for snapshot in kept) == [
        0,
        1,
        2,
        3,
        4,
        5,
        6,
        12,
        19,
        34,
        65,
        96,
        126,
    ]


@pytest.mark.parametrize(
    ("writers", "expected"),
    [
        ("", False),
        ("aaa", False),
        ("aabb", False),  # Host b has replaced host a.
        ("aaba", True),  # Host a writes again after it was replaced.
        ("abab", True),
        ("ab" + "a" * 10, False),  # All recent backups are from one host.
    ],
)
def test_backups_from_replaced_host_are_detected(writers: str, expected: bool) -> None:
    """Each letter in `writers` is the host that made one backup, in chronological order."""
    assert (
        has_competing_writers([Snapshot(id="", at=0, writer=writer) for writer in writers])
        is expected
    )


def test_wrong_clock_does_not_expire_backups() -> None:
    # A week of daily backups is followed by 30 backups that are dated in the future.
    history = make_snapshots(*range(6, -1, -1), *range(-200, -230, -1))
    assert choose_expired(history, NOW) == []
    assert choose_expired(make_snapshots(*range(30, 0, -1)), now_s=0) == []


def test_the_last_complete_backup_outlives_any_number_of_incomplete_ones() -> None:
    snapshots = [
        Snapshot(id=str(day), at=NOW - (400 - day) * DAY_S, sequence=day, is_complete=day < 3)
        for day in range(1, 400)
    ]
    expired = choose_expired(snapshots, NOW)
    assert snapshots[0] in expired
    assert snapshots[1] not in expired  # This is the last complete backup.


def test_the_last_backup_that_passed_its_test_never_expires() -> None:
    """Of seven simultaneous backups, the last five and the tested one are kept."""
    assert [
        snapshot.id
        for snapshot in choose_expired(make_snapshots(*[0] * 7), NOW, last_passed_id="1")
    ] == ["2"]


def test_tested_backup_is_identified_by_time_of_restore_test() -> None:
    """The test ran 1.5 days ago, when the second backup was the newest."""
    assert find_last_passed(make_snapshots(3, 2, 1), BackupState(tested=NOW - 1.5 * DAY_S)) == "2"


@pytest.mark.parametrize(("interval_s", "days"), [(60, 1.1), (3600, 10)])
def test_frequent_backups_are_bounded_and_cover_the_last_day(interval_s, days) -> None:
    manual = Snapshot(id="manual", at=NOW + 1)
    kept = [manual]
    for number in range(1, int(days * DAY_S / interval_s)):
        now_s = NOW + number * interval_s
        # One backup per day has a database dump. The others need the write-ahead log.
        needs_log = now_s % DAY_S != 3600
        kept.append(
            Snapshot(
                id=str(number), at=now_s, sequence=number, is_scheduled=True, needs_log=needs_log
            )
        )
        if number % 15 == 0:
            expired = set(choose_expired(kept, now_s))
            kept = [snapshot for snapshot in kept if snapshot not in expired]
            assert len(kept) <= 60
    times = [now_s - DAY_S, *(item.at for item in kept if item.at > now_s - DAY_S)]
    assert max(later - earlier for earlier, later in pairwise(times)) <= 3600
    assert not any(item.needs_log for item in kept if item.at < now_s - 2 * DAY_S)
    # A manual backup is kept for seven days.
    assert (manual in kept) is (days < 7)


def test_a_copy_that_has_expired_is_not_fetched_again() -> None:
    source = make_snapshots(*range(60, -1, -1))
    copies = choose_missing(source, [], NOW)
    assert copies[0] == source[-1]
    assert choose_missing(source, copies, NOW) == choose_expired(copies, NOW) == []


@pytest.mark.parametrize(("days", "is_kept"), [(29, True), (31, False)])
def test_the_last_dump_before_an_upgrade_is_kept_for_a_month(days, is_kept) -> None:
    """A database upgrade starts a new generation of the data, which the later backups have."""
    last = Snapshot(id="last", at=NOW + 1, sequence=1)
    later = [
        Snapshot(id=str(day), at=NOW + 2 + day * DAY_S, sequence=2 + day, generation=1)
        for day in range(days)
    ]
    assert (last not in choose_expired([last, *later], NOW + days * DAY_S)) is is_kept


@pytest.mark.parametrize(("days_ago", "is_kept"), [(6, True), (7, False)])
def test_the_last_backup_of_a_replaced_generation_is_kept_for_a_week(days_ago, is_kept) -> None:
    replaced = Snapshot(id="old", at=NOW - days_ago * DAY_S, needs_log=True, is_scheduled=True)
    current = [Snapshot(id=str(number), at=NOW, generation=1) for number in range(5)]
    assert choose_expired([replaced, *current], NOW) == ([] if is_kept else [replaced])


@pytest.mark.parametrize(
    ("count", "elapsed_s", "is_due"),
    [
        (MAINTENANCE_BATCH - 1, MAINTENANCE_EVERY_S - 1, False),
        (MAINTENANCE_BATCH, 0, True),
        (0, MAINTENANCE_EVERY_S, True),
        (0, -MAINTENANCE_EVERY_S, True),
    ],
)
def test_maintenance_waits_for_a_batch_or_its_interval(count, elapsed_s, is_due) -> None:
    assert is_maintenance_due(make_snapshots(*range(count)), NOW - elapsed_s, NOW) is is_due


@pytest.mark.parametrize(
    ("state", "expected"),
    [({}, ""), ({"since": NOW}, "3"), ({"tested": NOW, "tests": {"1": True}}, "1")],
)
def test_a_recorded_test_result_precedes_the_estimate(state, expected) -> None:
    assert find_last_passed(make_snapshots(2, 1, 0), BackupState(**state)) == expected


def test_the_last_tested_backup_is_copied_however_old_it_is() -> None:
    missing = choose_missing(make_snapshots(*[0] * 7), [], NOW, "1")
    assert [snapshot.sequence for snapshot in missing] == [7, 6, 5, 4, 3, 1]


def test_interim_backups_displace_no_regular_one() -> None:
    regular = Snapshot(id="regular", at=NOW - 100, sequence=1, is_scheduled=True)
    interim = [
        Snapshot(id=str(n), at=NOW - 100 + n, sequence=n, is_scheduled=True, is_interim=True)
        for n in range(2, 12)
    ]
    expired = choose_expired([regular, *interim], NOW)
    assert expired
    assert regular not in expired
    assert omit_interim([regular, *interim]) == [regular]
