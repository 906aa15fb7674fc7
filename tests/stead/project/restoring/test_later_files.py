"""A project's restore to a moment first saves the files that only the live data has."""

from unittest.mock import Mock

import pytest

from stead.project.restoring import plan, restore
from steadlib.errors import ServiceError
from supervisor.backups import restore_choice
from supervisor.backups.snapshots import Snapshot
from supervisor.model.backups.moments import LATEST, describe_moment

EARLIER, NEW = Snapshot(id="earlier", at=100, sequence=1), Snapshot(id="new", at=300, sequence=2)


@pytest.fixture
def snapshots(monkeypatch):
    snapshots = [EARLIER]

    def search(_, options):
        source = restore_choice.Source(name="a", snapshots=snapshots)
        goal = restore_choice.Goal(service="shop", at=options.at)
        return Mock(chosen=restore_choice.choose([source], goal))

    monkeypatch.setattr(restore, "Search", search)
    monkeypatch.setattr(restore, "find_data_holder", Mock())
    monkeypatch.setattr(restore.backups, "run_backup", lambda *_: snapshots.append(NEW))
    return snapshots


def choose(**fields):
    """Return the moment of the files, and the text of the plan."""
    options = restore.RestoreOptions(retry_command="", **fields)
    hosts = Mock(project_record=Mock(generation=0))
    backup = restore.Backup(
        choice=restore.search_with_newest_files(hosts, options).chosen,
        access=Mock(),
        made_with=Mock(groups=[]),
        newest_generation=0,
    )
    return backup.list_moments()["files"], "\n".join(plan.describe_moments(backup, options))


def test_the_files_reach_the_moment_after_one_new_backup(snapshots):
    assert [choose(at=200.0)[0] for _ in range(2)] == [200, 200]
    assert snapshots == [EARLIER, NEW]


@pytest.mark.parametrize("fields", [{}, {"at": LATEST}, {"at": 200.0, "origin": Mock()}])
def test_other_restores_make_no_backup(snapshots, fields):
    assert (choose(**fields)[0], snapshots) == (100, [EARLIER])


@pytest.mark.usefixtures("snapshots")
def test_after_a_failed_backup_the_plan_names_the_gap(monkeypatch):
    monkeypatch.setattr(restore.backups, "run_backup", Mock(side_effect=ServiceError("a", "fails")))
    moment, text = choose(at=200.0)
    assert moment == 100
    assert describe_moment(200) in text
