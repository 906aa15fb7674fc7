"""A project's service, like a fleet's, does not start once its data directory has been emptied."""

import json
import shutil

import pytest

from supervisor.features.projects.checks import CheckKind
from supervisor.features.projects.messages import CheckProject
from supervisor.model.verdict import Level
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.supervisor import simulated_holder, simulated_programs

pytestmark = pytest.mark.simulation
fleet = fleet_files.fleet
FAILURE = (CheckKind.OTHER, Level.FAILED)


@pytest.fixture
def host(fleet, monkeypatch):
    """Return a host of the project shop, whose services keep no notes in their data directories."""
    for module in (simulated_holder, simulated_programs):
        monkeypatch.setattr(module, "record_event", lambda *_: None)
    host = fleet.add_host(auto_scaling=False)
    save_record(host)
    return host


def get_project_dir(host):
    return host.internals.root.path / "projects/shop"


def save_record(host, **fields):
    get_project_dir(host).mkdir(parents=True, exist_ok=True)
    (get_project_dir(host) / "record.json").write_text(json.dumps(fields))


def load_with_file(fleet, host, name, lasting_s=30):
    run(host, "svc", "load", "t/db", f"--name={name}")
    fleet.until("it serves", lambda: host.serves(name))
    path = get_data_dir(host, name) / "upload"
    path.touch()
    fleet.wait(lasting_s)
    return path


def clear(file):
    """Delete a file, and all others in its directory."""
    for path in file.parent.iterdir():
        path.unlink()


def restarts(host, name):
    host.stead("svc", "restart", name, "--wait=10")
    return host.serves(name)


def list_problems(host):
    checks = host.send_command(CheckProject.command_name(), service="shop")["checks"]
    return [check for check in checks if (check["kind"], check["result"]) == FAILURE]


@pytest.mark.parametrize("name", ["shop", "shop-postgresql"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_an_emptied_service_waits_until_that_is_accepted(fleet, host, name, is_replaced):
    path = load_with_file(fleet, host, name)
    clear(path)
    if is_replaced:
        path.parent.rmdir()

    assert not restarts(host, name)

    run(host, "svc", "accept-data", name)
    fleet.until("it serves", lambda: host.serves(name))
    assert restarts(host, name)


def test_it_starts_once_its_files_are_back(fleet, host):
    path = load_with_file(fleet, host, "shop")
    clear(path)
    assert not restarts(host, "shop")
    path.touch()
    fleet.until("it serves", lambda: host.serves("shop"))


def test_a_running_service_keeps_serving_and_the_status_reports_it(fleet, host):
    path = load_with_file(fleet, host, "shop")
    assert not list_problems(host)
    clear(path)
    fleet.wait(30)
    assert (host.serves("shop"), len(list_problems(host))) == (True, 1)


def test_an_unloaded_service_can_be_accepted(fleet, host):
    clear(load_with_file(fleet, host, "shop"))
    run(host, "svc", "unload", "shop")
    run(host, "svc", "accept-data", "shop")
    run(host, "svc", "load", "t/db", "--name=shop")
    fleet.until("it serves", lambda: host.serves("shop"))


@pytest.mark.parametrize(("name", "may_start"), [("shop", True), ("shop-redis", False)])
def test_only_the_applications_data_can_be_disposable(fleet, host, name, may_start):
    clear(load_with_file(fleet, host, name))
    save_record(host, has_disposable_data=True)
    assert restarts(host, name) == may_start


def test_a_temporary_file_or_a_lock_file_prevents_no_restart(fleet, host):
    path = load_with_file(fleet, host, "shop", lasting_s=9)
    clear(path)
    assert restarts(host, "shop")
    path.touch()
    fleet.wait(30)
    fleet.on_stop.append(lambda _: clear(path))
    assert restarts(host, "shop")


def test_a_purged_project_begins_anew(fleet, host):
    clear(load_with_file(fleet, host, "shop"))
    shutil.rmtree(get_project_dir(host))
    save_record(host)
    assert restarts(host, "shop")


def test_a_service_of_no_project_is_not_guarded(fleet, host):
    clear(load_with_file(fleet, host, "blog"))
    assert restarts(host, "blog")
