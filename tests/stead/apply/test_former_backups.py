"""A fleet continues the backups of the project that it takes over, in a simulated ring."""

import json

import pytest

from hart.toml import dumps
from stead.hosts import local_backup_keys
from steadlib.errors import ServiceError
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.owners import owned_by, read_state

pytestmark = [pytest.mark.simulation, pytest.mark.long]
fleet, environ = fleet_files.fleet, fleet_files.environ
CONFLICT, NOT_FOUND, FAILED = 6, 5, 11


def render(location):
    settings = {"name": "fleet"} | ({"backup-to": location} if location else {})
    service = {"ident": "t/db", "roles": ["db"]}
    return dumps({"fleet": settings, "hosts": {"h1": ["db"]}, "service": {"shop": service}})


@pytest.fixture(params=[LOCATION, DEFAULT_LOCATION])
def location(request, fleet, environ, tmp_path, monkeypatch):
    """Deploy the project `shop` with one file, and return the location of its backups."""
    monkeypatch.setattr(local_backup_keys, "get_state_dir", lambda: tmp_path / "state")
    environ |= BACKUP_KEY
    with owned_by("shop"):
        fleet_files.apply(fleet, render(request.param), "--yes")
    write(fleet, "1")
    (tmp_path / "stead.toml").write_text('name = "shop"\nhosts = ["root@h1"]\n')
    monkeypatch.chdir(tmp_path)
    return request.param


def write(fleet, name):
    (get_data_dir(fleet.hosts[0], "shop") / name).touch()
    fleet.wait(30)


def list_saved(fleet, place):
    return fleet.data_worker.backups.get((place, "shop"), [])


def list_ids(fleet):
    rows = json.loads(run(fleet.hosts[0], "fleet", "backup", "--list", "--json"))
    return {row["id"] for row in rows}


def test_the_fleet_lists_and_restores_the_backups_of_the_project(fleet, location):
    former_id = list_saved(fleet, f"{location}/shop.project")[-1].id
    write(fleet, "2")
    fleet_files.apply(fleet, render(location), "--yes")
    fleet.wait(30)

    assert former_id in list_ids(fleet)
    run(fleet.hosts[0], "fleet", "restore", "--yes")
    assert list_data(fleet.hosts[0], "shop") == {"1", "2"}
    run(fleet.hosts[0], "fleet", "restore", former_id, "--yes")
    assert list_data(fleet.hosts[0], "shop") == {"1"}


def test_a_machine_without_the_key_of_the_project_lists_the_other_backups(
    fleet, location, environ, tmp_path, monkeypatch
):
    former_id = list_saved(fleet, f"{location}/shop.project")[-1].id
    fleet_files.apply(fleet, render(location), "--yes")
    monkeypatch.setattr(local_backup_keys, "get_state_dir", lambda: tmp_path / "other")
    environ.pop("STEAD_BACKUP_KEY")

    assert list_ids(fleet) == {item.id for item in list_saved(fleet, f"{location}/fleet.fleet")}
    assert fleet.hosts[0].stead("fleet", "restore", former_id, "--yes").returncode == NOT_FOUND


def test_the_backups_of_the_project_continue_until_a_new_one_passes_its_test(
    fleet, location, monkeypatch
):
    worker, old_place = fleet.data_worker, f"{location}/shop.project"
    back_up = worker._back_up

    def fail_new_tests(machine, task):
        back_up(machine, task)
        if task.test and task.location.place != old_place:
            raise ServiceError(task.service, "has failed its restore test")

    with monkeypatch.context() as patch:
        patch.setattr(worker, "_back_up", fail_new_tests)
        fleet_files.apply(fleet, render(location), "--yes", code=FAILED)
        write(fleet, "2")
        run(fleet.hosts[0], "fleet", "backup")
    assert list_saved(fleet, old_place)[-1].names == {"1", "2"}

    fleet_files.apply(fleet, render(location), "--yes")
    place = read_state(fleet.hosts[0], FLEET_FILE).declaration.backups.place
    assert place == f"{location}/fleet.fleet"
    assert any(item.task.test and item.names == {"1", "2"} for item in list_saved(fleet, place))
    fleet_files.apply(fleet, render(location), "--dry-run")


@pytest.mark.usefixtures("location")
def test_a_file_without_a_location_does_not_take_the_project_over(fleet):
    fleet_files.apply(fleet, render(""), "--yes", code=CONFLICT)
    assert read_state(fleet.hosts[0], FLEET_FILE).revision == 0
