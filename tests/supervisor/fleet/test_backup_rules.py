"""When the state of a service's backups is a problem."""

import pytest

from steadlib.schedules.schedule import Schedule
from supervisor.fleet.core.backup_rules import describe_problem
from supervisor.fleet.core.data_reports import BackupReport
from supervisor.model.backups.backup_state import BackupState

NOW = 1_800_000_000


@pytest.mark.parametrize(("responsible_s", "is_problem"), [(90, False), (600, True)])
def test_a_host_that_takes_over_has_time_for_the_first_restore_test(responsible_s, is_problem):
    state = BackupState(place="s3://bucket", saved=NOW - responsible_s)
    report = BackupReport(state=state, is_responsible=True, responsible_since=NOW - responsible_s)

    assert bool(describe_problem(report, Schedule(cron="0 3 * * *"), NOW)) == is_problem
