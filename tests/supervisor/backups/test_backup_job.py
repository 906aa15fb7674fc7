"""The results that a backup records: its warnings, and the outcome of its restore test."""

from unittest.mock import Mock

import pytest

from steadlib.errors import UnavailableError
from supervisor.backups import backup_job, restore_tests
from supervisor.model.backups.backup_state import BackupState


@pytest.mark.parametrize(
    ("file", "databases", "warning_count"),
    [("lost+found/1", [], 1), ("lost+found/1", ["postgresql"], 0), ("uploads/a", [], 0)],
)
def test_a_backup_without_data_has_a_warning(tmp_path, file, databases, warning_count):
    for name in ("uploads", "lost+found"):
        (tmp_path / name).mkdir()
    (tmp_path / file).touch()
    report = backup_job.Report()
    backup_job.report_missing_data(tmp_path, databases, report)
    assert (len(report.warnings), report.errors) == (warning_count, [])


@pytest.mark.parametrize(
    ("error", "results"),
    [(KeyboardInterrupt(), {}), (UnavailableError("restic", "has failed"), {"1a": False})],
)
def test_only_a_restore_test_that_has_finished_has_a_result(monkeypatch, error, results):
    """A host stops testing when its service restarts, which says nothing about the backup."""
    area, data = Mock(), Mock()
    area.stage.side_effect = error
    states = [BackupState()]
    data.read_state, data.write_state = lambda: states[-1], states.append
    monkeypatch.setattr(restore_tests.staging, "StagingArea", lambda *_: area)

    with pytest.raises(type(error)):
        restore_tests.test_restore(Mock(data=data), Mock(), "1a")

    assert states[-1].tests == results
    area.discard.assert_called_once()


@pytest.mark.parametrize("may_expire", [True, False])
def test_a_backup_before_a_restore_removes_no_other(monkeypatch, may_expire):
    subject = Mock(tags=[], archives_log=False)
    subject.data.read_state.return_value = BackupState()
    subject.data.open_repository().list_snapshots.return_value = [Mock()]
    for name in ("save_backup", "refuse_outdated_host", "test_restore", "remove_expired"):
        monkeypatch.setattr(backup_job, name, Mock())
    monkeypatch.setattr(backup_job, "choose_expired", lambda snapshots, _: snapshots)

    backup_job.run_steps(subject, test=False, is_scheduled=False, may_expire=may_expire)

    assert subject.data.open_repository().check.called
    assert backup_job.remove_expired.called == may_expire
