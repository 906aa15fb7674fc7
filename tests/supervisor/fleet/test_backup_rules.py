"""When a service is backed up, and when the state of its backups is a problem."""

import pytest

from steadlib.schedules.schedule import Schedule, due_after
from supervisor.fleet.core.backup_rules import (
    choose_schedule,
    describe_problem,
    is_kept_with_project,
)
from supervisor.fleet.core.data_reports import BackupReport
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.backups.backup_state import BackupState

NOW = 1_800_000_000


@pytest.mark.parametrize(("responsible_s", "is_problem"), [(90, False), (600, True)])
def test_a_host_that_takes_over_has_time_for_the_first_restore_test(responsible_s, is_problem):
    state = BackupState(place="s3://bucket", saved=NOW - responsible_s)
    report = BackupReport(state=state, is_responsible=True, responsible_since=NOW - responsible_s)

    assert bool(describe_problem(report, Schedule(cron="0 3 * * *"), NOW)) == is_problem


@pytest.mark.parametrize(("owner", "count"), [("shop", 1), (FLEET_FILE, 3)])
def test_the_services_of_a_project_are_saved_at_the_same_minute(owner, count):
    names = ("shop", "shop-postgresql", "shop-mariadb")
    assert len({choose_schedule(Declaration(owner=owner), name).cron for name in names}) == count


def test_the_last_backup_of_a_day_has_a_dump_because_the_retention_keeps_it():
    project, now_s, hours = Declaration(owner="shop"), NOW, []
    for _ in range(48):
        now_s = due_after(choose_schedule(project, "shop-postgresql"), now_s) + 1
        if is_kept_with_project(project, "shop-postgresql", now_s):
            hours.append(now_s // 3600 % 24)
    assert hours == [23, 23]
