"""A project gets the fleet's verdict, and its alerts name the project and one command."""

import pytest

from tests.support.sim.fleet.projects import GOOD, NEWER, shop
from tests.support.supervisor.simulated_programs import fails

__all__ = ["shop"]  # fixtures
pytestmark = [pytest.mark.simulation, pytest.mark.long]
FAILED = 11
JOB = '[service.shop-report]\nident = "{}"\nroles = ["web"]\nevery = "6h"\npublish = []\n'
JOB += 'jobs = "each-host"\n'


def test_a_failed_job_fails_a_deployment_until_a_release_repairs_it(shop):
    shop.up(more=JOB.format(GOOD))
    shop.host.stub_hook("shop-report", "run", fails(2, "no such table"))
    shop.host.stead("svc", "run-once", "shop-report")
    shop.fleet.wait(5)

    shop.up(more=JOB.format(GOOD), code=FAILED)
    shop.up(more=JOB.format(NEWER))


def test_a_freeze_does_not_delay_a_rollback(shop):
    shop.up()
    shop.up(NEWER)
    shop.host.send_command("deploy hold", reason="holidays")

    shop.run("rollback")

    assert shop.read_running("release") == GOOD
