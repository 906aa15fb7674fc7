"""Several services, and the release of their time, are restored together or not at all."""

import re

import pytest

from steadlib.errors import ConflictError, ServiceError
from tests.support.sim.fleet import fleet_files, restore_seeds
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import list_data
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.restore_seeds import EARLIER, Shop

pytestmark = [pytest.mark.simulation, pytest.mark.long]
environ = fleet_files.environ
RELEASES = pytest.mark.parametrize("with_release", [False, True])


@pytest.fixture
def shop(tmp_path, environ):
    with simulated_fleet(tmp_path) as fleet:
        yield Shop(fleet, tmp_path, environ)


@RELEASES
def test_no_client_runs_with_a_mixture(shop, with_release):
    seen = set()
    shop.fleet.on_start.append(
        lambda process: process.service == "worker" and seen.add(list_data(shop.web, "web"))
    )

    result = shop.restore(with_release=with_release)

    assert result.returncode == 0, result.stderr
    assert shop.read_state() == shop.restored(with_release=with_release)
    assert seen == {EARLIER}
    assert bool(shop.migrations) != with_release
    run(shop.client, "fleet", "backup")


@RELEASES
@pytest.mark.parametrize("rejecter", ["web", "worker"])
def test_everything_returns_if_the_application_fails(shop, with_release, rejecter):
    """The release of `worker` is the same in both revisions, so it has no rollout."""
    shop.rejecter = rejecter

    result = shop.restore(with_release=with_release)

    assert result.returncode == ServiceError.exit_code, result.stderr
    assert shop.read_state() == shop.as_before
    shop.fleet.wait(60)
    assert shop.read_state() == shop.as_before


@RELEASES
def test_the_printed_commands_undo_the_restore_of_all_services(shop, with_release):
    result = shop.restore(with_release=with_release)

    for command in re.findall(r"stead ([^,\n]*(?:rollback|restore) [^,\n]+)", result.stderr):
        run(shop.db, "--env", str(shop.path), *command.split(), "--yes")

    assert shop.read_state() == shop.as_before


def test_a_client_returns_its_data_after_a_restart_while_its_server_waits(shop, monkeypatch):
    worker, shop.rejecter = shop.fleet.data_worker, "worker"
    switch, interrupted = worker._switch, []

    def interrupt_first_return(machine, task):
        if task.service == "web" and task.undone_generation and not interrupted:
            interrupted.append(task)
            shop.fleet.world.after(0, shop.web.kill_supervisor)
            raise ServiceError("the worker", "was killed")
        return switch(machine, task)

    monkeypatch.setattr(worker, "_switch", interrupt_first_return)

    assert shop.restore(with_release=True).returncode == ServiceError.exit_code

    shop.fleet.wait(60)
    assert interrupted
    assert shop.read_state() == shop.as_before


def test_force_keeps_data_with_which_the_application_fails(shop):
    shop.rejecter = "web"

    assert shop.restore("--force").returncode == ServiceError.exit_code

    shop.fleet.wait(60)
    assert (list_data(shop.db, "db"), list_data(shop.web, "web")) == (EARLIER, EARLIER)


def test_a_freeze_refuses_the_release_before_anything_stops(shop):
    run(shop.client, "rollout", "freeze")
    shop.fleet.wait(5)
    process_count = len(shop.fleet.processes)

    assert shop.restore(with_release=True).returncode == ConflictError.exit_code

    assert (shop.read_state(), len(shop.fleet.processes)) == (shop.as_before, process_count)


@pytest.mark.parametrize("seed", range(16))
def test_a_fault_leaves_everything_restored_or_everything_as_before(seed):
    assert restore_seeds.describe_failure(seed) == ""
