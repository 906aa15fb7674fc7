"""Each service of a project reads its part of the backups that earlier releases have made."""

import shutil
import tomllib

import pytest

from hart.root import Root
from stead.cli.fleet.backup_copies import find_copies
from stead.cli.project.saved_variables import read_saved_variables
from supervisor.backups import data_set
from supervisor.backups.staging import read_manifest
from supervisor.backups.worker import combined_backups, restoring, sources, task_data_set
from supervisor.fleet.core.declaration import FormerName
from supervisor.model.backups.tasks import (
    ListBackups,
    Location,
    ReadNewestBackup,
    ReadSettings,
    Stage,
)
from tests.support.released.recordings import RECORDINGS
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.released.stored import extract

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", RECORDINGS)]  # Formats 1 to 3.
APPLICATION = {"service": "greeter"}
SERVER = {"service": "greeter-postgresql", "kind": "postgresql"}


@pytest.fixture
def location(release, tmp_path, monkeypatch):
    if shutil.which("restic") is None:
        pytest.skip("restic is not installed")
    extract(RECORDINGS_DIR / f"stored-{release}.tar.xz", tmp_path)
    for module in (data_set, restoring, sources, task_data_set):
        monkeypatch.setattr(module, "ROOT", Root(tmp_path / "host"))
    key = (tmp_path / "root/projects/greeter/backup.key").read_text()
    return Location(place=f"{tmp_path}/backups/greeter.project", key=key, access="{}")


def test_every_backup_is_listed_for_the_services_that_it_has(release, location):
    for service in (APPLICATION, SERVER):
        rows = restoring.list_backups(ListBackups(**service, location=location)).backups
        assert [row.id for row in rows if row.complete] == RECORDINGS[release].backup_ids
    absent = ListBackups(service="greeter-redis", kind="redis", location=location)
    assert not restoring.list_backups(absent).backups


def test_the_variables_return_without_the_derived_keys(release, location):
    for backup_id in RECORDINGS[release].backup_ids[-2:]:
        task = ReadSettings(**APPLICATION, location=location, backup_id=backup_id)
        contents = restoring.read_contents(task)
        plain, secrets = read_saved_variables(contents.group, "greeter.default", {})
        assert contents.has_data
        assert plain.keys() == {"env"}
        stored = tomllib.loads(contents.group.config)["env"]
        assert plain["env"] == {key: text for key, text in stored.items() if isinstance(text, str)}
        assert secrets == {"env.API_TOKEN": "hunter2"}


def test_the_settings_of_a_server_return_without_its_address_and_login(
    release, location, monkeypatch
):
    def read_tuned_manifest(*arguments):
        manifest = read_manifest(*arguments)
        if "postgresql" not in manifest.groups:
            pytest.skip("this release has not saved the settings of servers")
        manifest.groups["postgresql"].config |= tuning
        return manifest

    tuning = {"settings": {"max_connections": 50}}
    monkeypatch.setattr(combined_backups, "read_manifest", read_tuned_manifest)
    task = ReadSettings(**SERVER, location=location, backup_id=RECORDINGS[release].backup_ids[-1])
    saved = restoring.read_contents(task).group
    assert read_saved_variables(saved, "greeter-postgresql.default", {}) == (tuning, {})


def test_a_new_host_finds_the_newest_data(release, location):
    newest_id = RECORDINGS[release].backup_ids[-1]
    for service in (APPLICATION, SERVER):
        task = ReadNewestBackup(**service, location=location, dry_run=False)
        assert restoring.read_newest_backup(task).id == newest_id
    stage = Stage(**APPLICATION, location=location, dry_run=True)
    assert restoring.stage(stage).backup_id == newest_id


def test_a_service_with_backups_of_its_own_never_starts_from_an_earlier_one(release, location):
    task = Stage(**APPLICATION, location=location, dry_run=True, has_own_backups=True)
    assert restoring.stage(task) is None


def test_a_moment_in_the_earlier_log_is_chosen(release, location):
    if not (moment := RECORDINGS[release].before_last_order_s):
        pytest.skip("this release has no log archive")
    point = restoring.stage(Stage(**SERVER, location=location, at=moment, dry_run=True))
    assert (point.is_from_log, point.at) == (True, moment)


def test_a_local_copy_serves_all_services(release, location, tmp_path):
    names = [FormerName("greeter"), FormerName("greeter-postgresql")]
    for directory in (tmp_path / "backups", tmp_path / "backups/greeter"):
        copies = find_copies(directory, "greeter.project", names)
        assert [(copy.origin.service, copy.path) for copy in copies] == [
            (name.name, tmp_path / "backups/greeter") for name in names
        ]
