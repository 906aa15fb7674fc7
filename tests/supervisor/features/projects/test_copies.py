"""Tests for estimating a project's potential data loss and detecting overdue backups.

The data host runs the project's databases. The copy host keeps a copy of its backups and of the
PostgreSQL write-ahead log ("log").

`saved` is the time of the last backup, `dumped` that of the last one with a database dump, and
`until` is how far the log reaches. A restore starts a new generation of the data, and copies of
another generation do not count.
"""

import pytest
from msgspec.structs import replace

from steadlib.schedules.schedule import Schedule
from supervisor.features.projects.checks import build_lost_host_check, check_copies
from supervisor.features.projects.copies import (
    build_copy,
    count_restored_backup,
    estimate_losses,
)
from supervisor.fleet.core.project_record import Member, Record, Restore
from supervisor.model.backups.backup_state import DAY_S, BackupState
from supervisor.model.backups.copy_state import CopyState
from supervisor.model.backups.log_state import LogState
from supervisor.model.verdict import Level

NOW = 20_000 * DAY_S
RECORD = Record(
    hosts={name: Member(login=name) for name in "abc"},
    data_host="a",
    backup_host="a",
    copy_host="c",
    backup_at="0 * * * *",
    servers={"postgresql": "", "redis": ""},
)
LOCAL = BackupState(place="/b", saved=NOW, dumped=NOW, tested=NOW)
COPIED = CopyState(saved=NOW - 100, dumped=NOW - 9000)
LOG = LogState(place="/b", until=NOW)


def estimate(copied=COPIED, log=LOG):
    return estimate_losses(
        RECORD, [build_copy("c", generation=0, backups=copied, log=log, now_s=NOW)], NOW
    )


@pytest.mark.parametrize(
    ("copied", "log", "expected"),
    [
        (COPIED, LOG, [2, 100, 100]),  # A streamed log lags by 2 s.
        (COPIED, LogState(until=NOW - 50), [50, 100, 100]),  # The log has stalled.
        (COPIED, replace(LOG, generation=1), [9000, 100, 100]),  # Only the dump is usable.
        (replace(COPIED, generation=1), LOG, [None, None, None]),
        (replace(COPIED, is_damaged=True), LOG, [None, None, None]),
        (replace(LOCAL, place="s3://b"), LOG, [60, 0, 0]),  # An uploaded log lags by 60 s.
    ],
)
def test_loss_is_estimated_separately_for_each_kind_of_data(copied, log, expected):
    """`expected` is the loss in seconds for PostgreSQL, Redis and files. None means no copy."""
    assert [loss.loss_s for loss in estimate(copied, log)] == expected


def test_log_progress_alone_causes_no_gossip():
    copies = [
        build_copy("c", generation=0, backups=COPIED, log=LogState(until=at), now_s=at)
        for at in (NOW, NOW + 10)
    ]
    assert len({copy.without_progress() for copy in copies}) == 1


@pytest.mark.parametrize(("copied", "suffix"), [(COPIED, ""), (CopyState(), " --from DIR")])
def test_suggested_command_restores_onto_the_copy_host(copied, suffix):
    """Host a is lost, and b and c remain. Without a copy, the user must supply the backups."""
    check = build_lost_host_check("shop", RECORD, "a", ["b", "c"], LOCAL, estimate(copied))
    assert check.command == f"stead restore --host c --host b{suffix}"


def test_only_data_without_a_copy_is_at_risk():
    # check_copies() returns the problems. Backups on the data host need a copy elsewhere.
    assert [check.result for check in check_copies("shop", RECORD, LOCAL, [])] == [Level.AT_RISK]
    assert not check_copies("shop", RECORD, LOCAL, estimate())
    # A copy does not protect the data if it is a day old, or has neither a dump nor a log.
    assert check_copies("shop", RECORD, LOCAL, estimate(CopyState(saved=NOW - DAY_S)))
    assert check_copies("shop", RECORD, LOCAL, estimate(CopyState(saved=NOW), LogState()))
    # A remote location needs no copy, once it has a backup.
    assert check_copies("shop", RECORD, BackupState(place="s3://b"), [])
    assert not check_copies("shop", RECORD, replace(LOCAL, place="s3://b"), [])
    # A project without data has nothing to lose.
    assert not check_copies("shop", replace(RECORD, data_host="", backup_host=""), LOCAL, [])


def test_a_host_is_not_its_own_copy_after_a_restore():
    assert replace(RECORD, data_host="c").copy_member is None


@pytest.mark.parametrize(
    ("cron", "limit_s"), [("* * * * *", 300), ("0 * * * *", 7200), ("0 0 * * *", DAY_S + 7200)]
)
def test_the_schedule_decides_when_a_backup_is_overdue(cron, limit_s):
    """The limit is one interval, plus a grace period of one more (between 240 s and 2 h)."""
    assert not LOCAL.get_warning(Schedule(cron=cron), NOW + limit_s)
    assert LOCAL.get_warning(Schedule(cron=cron), NOW + limit_s + 1)


def test_a_dump_is_omitted_only_while_the_log_and_a_recent_dump_replace_it():
    assert LOCAL.can_omit_dump(LOG, generation=0, now_s=NOW)
    for change in ({"until": NOW - 600}, {"place": "/other"}, {"generation": 1}):
        assert not LOCAL.can_omit_dump(replace(LOG, **change), generation=0, now_s=NOW)
    for change in ({"dumped": NOW - DAY_S}, {"tested": 0}, {"generation": 1}):
        assert not replace(LOCAL, **change).can_omit_dump(LOG, generation=0, now_s=NOW)


def test_failed_restore_test_is_not_repeated_on_every_backup():
    state = LOCAL.with_test("1", NOW, has_passed=False)
    assert not state.may_schedule_test(NOW + 3600)
    assert state.may_schedule_test(NOW + DAY_S)


@pytest.mark.parametrize(("backup", "expected"), [("copied", [2, 30, 30]), ("other", [None] * 3)])
def test_the_restored_backup_counts_until_the_next_one_is_copied(backup, expected):
    """The restore was 30 s ago, and its backup counts only if the copy host has it.

    `expected` is the loss in seconds for PostgreSQL, Redis and files.
    """
    restore = Restore(id="1", backup=backup, release="", at=NOW - 30)
    copied = replace(COPIED, backup_ids=("copied",))
    copy = build_copy("c", generation=1, backups=copied, log=replace(LOG, generation=1), now_s=NOW)
    copies = [count_restored_backup(copy, copied, restore)]
    losses = estimate_losses(replace(RECORD, generation=1), copies, NOW)
    assert [loss.loss_s for loss in losses] == expected


def test_memcached_is_not_reported_as_copied():
    record = replace(RECORD, servers={"memcached": ""})
    losses = estimate_losses(
        record, [build_copy("c", generation=0, backups=COPIED, log=LOG, now_s=NOW)], NOW
    )
    assert [loss.data for loss in losses] == ["files"]
