"""Tests of the warning for a backup that contains neither application files nor a database."""

import pytest

from stead.hosts.backups import backup_job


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
