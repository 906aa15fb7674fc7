"""A repository that has vanished is created again, unless it may only be unmounted."""

import shutil
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from hart.root import Root
from steadlib.errors import NotFoundError
from supervisor.backups import data_set
from supervisor.backups.restic import Repository
from supervisor.backups.worker import saving, task_data_set
from supervisor.backups.worker.saving import prepare_repository
from supervisor.base import clock
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.tasks import ArchiveLog, BackUp, Location, SavedGroup, ServerLogin


def is_created(address, directory, *, was_used):
    repository = Repository(
        program=directory, address=address, password="key", project_dir=directory, credentials={}
    )
    with patch.object(Repository, "create") as create:
        prepare_repository(repository, was_used=was_used)
    return create.called


def test_an_emptied_bucket_gets_a_new_repository(tmp_path):
    assert is_created("s3:localhost/bucket/web", tmp_path, was_used=True)


def test_a_directory_gets_a_repository_only_once(tmp_path):
    assert is_created(str(tmp_path), tmp_path, was_used=False)
    with pytest.raises(NotFoundError) as caught:
        is_created(str(tmp_path), tmp_path, was_used=True)
    assert caught.value.next


@pytest.fixture
def data(tmp_path, monkeypatch):
    """Return a host's data set, whose backups only create the repository and update the state."""
    data = data_set.DataSet(name="notes", directory=tmp_path, files_service="notes")

    def create(repository):
        if repository.is_local:
            Path(repository.address).mkdir(parents=True, exist_ok=True)
            Path(repository.address, "config").touch()

    def run_steps(subject, **_):
        data.update_state(saved=200.0, sequence=data.read_state().sequence + 1)

    monkeypatch.setattr(data_set, "find_restic", Mock())
    monkeypatch.setattr(Repository, "create", create)
    monkeypatch.setattr(saving, "open_data_set", lambda _: data)
    monkeypatch.setattr(saving.databases, "find_package", Mock())
    monkeypatch.setattr(saving, "run_steps", run_steps)
    return data


def back_up_after_another_host(place, **fields):
    task = BackUp(
        service="notes",
        location=Location(place=str(place), key="key", access="{}"),
        generation=1,
        checkpoint=1,
        group=SavedGroup(),
        has_data=True,
        is_scheduled=True,
        saved=100.0,
        tested=100.0,
        dumped=100.0,
        **fields,
    )
    saving.back_up(task)


@pytest.mark.parametrize("sequence", [0, 3])  # The host may have used another location before.
def test_a_new_host_starts_its_own_repository_in_a_directory(data, tmp_path, sequence):
    data.write_state(BackupState(sequence=sequence))
    back_up_after_another_host(tmp_path / "backups")

    assert (tmp_path / "backups/notes/config").exists()
    assert (data.read_state().tested, data.read_state().dumped) == (0, 200)  # Only its own.

    shutil.rmtree(tmp_path / "backups")
    for _ in range(2):
        with pytest.raises(NotFoundError):
            back_up_after_another_host(tmp_path / "backups")


def test_a_host_that_has_only_stored_the_times_of_another_starts_a_repository(data, tmp_path):
    data.write_state(BackupState(place=str(tmp_path / "backups"), saved=100.0, problem="missing"))
    back_up_after_another_host(tmp_path / "backups")
    assert not data.read_state().problem


def test_a_new_host_continues_the_history_in_a_bucket(data):
    back_up_after_another_host("s3://bucket/shop.fleet")
    assert (data.read_state().tested, data.read_state().dumped) == (100, 100)


@pytest.mark.parametrize(("generation", "is_failing"), [(0, False), (1, True)])
def test_replaced_data_is_tested_again_at_once(data, tmp_path, generation, is_failing):
    place = str(tmp_path / "backups")
    state = BackupState(place=place, generation=generation, problem="it has failed")
    data.write_state(state.with_test("first", clock.wall(), has_passed=False))

    back_up_after_another_host(place)

    state = data.read_state()
    assert state.has_failed_test == is_failing
    assert state.may_schedule_test(clock.wall()) != is_failing
    assert state.needs_test(clock.wall())


@pytest.mark.usefixtures("data")
def test_a_trial_changes_neither_the_key_nor_the_state(tmp_path, monkeypatch):
    root = Root(tmp_path / "root")
    monkeypatch.setattr(task_data_set, "ROOT", root)
    monkeypatch.setattr(saving, "open_data_set", task_data_set.open_data_set)
    monkeypatch.setattr(saving, "run_steps", Mock())
    back_up_after_another_host(tmp_path / "backups")
    before = {path: path.read_bytes() for path in root.path.rglob("*") if path.is_file()}

    back_up_after_another_host(tmp_path / "other", is_trial=True)

    assert (tmp_path / "other/notes/config").exists()
    assert {path: path.read_bytes() for path in root.path.rglob("*") if path.is_file()} == before


def test_a_restore_of_the_project_lets_all_its_services_start_a_repository(
    data, tmp_path, monkeypatch
):
    location = tmp_path / "backups"
    monkeypatch.setattr(saving, "DEFAULT_LOCATION", str(location))
    data.write_state(
        BackupState(place=f"{location}/shop.project", saved=100.0, sequence=1, generation=1)
    )
    with pytest.raises(NotFoundError):
        back_up_after_another_host(location / "shop.project", project_generation=1)

    back_up_after_another_host(location / "shop.project", project_generation=20270101000000)

    assert (location / "shop.project/notes/config").exists()


@pytest.mark.parametrize(
    ("place", "save_s", "counts_spool"),
    [
        ("s3://bucket/shop.fleet", 2, False),
        ("s3://bucket/shop.project", 25, False),
        ("/mnt/nfs/shop.project", 25, False),
        ("/var/backups/stead/shop.project", 25, True),
    ],
)
def test_a_project_saves_its_log_less_often_than_a_fleet(place, save_s, counts_spool):
    location = Location(place=place, key="key", access="{}")
    login = ServerLogin(host="127.0.0.1", port=5432, password="")
    task = ArchiveLog(service="db", location=location, generation=0, login=login)
    pace = saving.choose_pace(task)
    assert (pace.save_s, pace.counts_spool) == (save_s, counts_spool)
