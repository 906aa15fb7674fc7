"""What makes a project's deployment fail, and what cannot hold up its rollback."""

from unittest.mock import Mock

import pytest

from stead.cli.project.overridden_variables import refuse_overridden_variables
from stead.files.project_directory import find_project
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.status_types import Checkout
from supervisor.fleet.planning_messages import InspectRing
from tests.support.sim.fleet.owners import read_state
from tests.support.sim.fleet.projects import GOOD, NEWER, shop
from tests.support.supervisor.simulated_programs import fails

__all__ = ["shop"]  # fixtures
pytestmark = [pytest.mark.simulation, pytest.mark.long]
UNAVAILABLE, FAILED = 7, 11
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


def test_a_release_does_not_override_a_variable_in_use(shop):
    shop.up()
    shop.run("set", "DATABASE_URL", stdin="postgresql://elsewhere/shop")
    reply = shop.host.send_command(InspectRing.command_name(), owner="shop")
    facts = InspectRing.read_reply(reply)
    project, state = (
        find_project("production").project,
        RingState.build(facts, read_state(shop.host, "shop")),
    )

    refuse_overridden_variables(project, state, ["REDIS_URL"])
    with pytest.raises(ConflictError):
        refuse_overridden_variables(project, state, ["DATABASE_URL"])


def test_a_lost_host_delays_neither_variables_nor_a_rollback_and_catches_up(shop):
    shop.up()
    lost = shop.fleet.hosts[1]
    lost.power_off()
    shop.fleet.wait(5)

    for arguments in (("set", "word=alone"), ("set", "word=wrong"), ("rollback",)):
        shop.run(*arguments, code=UNAVAILABLE)  # The change is not complete without that host.
    assert shop.host.serves("shop", word="alone")

    lost.power_on()
    shop.fleet.until("the host has caught up", lambda: lost.serves("shop", word="alone"))


@pytest.mark.parametrize(("domain", "required"), [("shop.example.org", "a"), ("new.test", "b")])
def test_a_rollback_releases_a_commit_unless_its_settings_stay(shop, monkeypatch, domain, required):
    for commit, release, name in (("a", GOOD, "shop.example.org"), ("b", NEWER, domain)):
        source = Checkout(
            by="ann", commit=commit * 40, committed_at=0, dirty=False, file_hash="0" * 64
        )
        clone = Mock(checkout=source, **{"describe_reverted_changes.return_value": []})
        clone.with_sources.return_value = clone
        monkeypatch.setattr("stead.apply.outdated_checkout.find_clone", Mock(return_value=clone))
        shop.up(release, domain=name)

    shop.run("rollback", "1")

    assert read_state(shop.host, "shop").history[-1].checkout.commit == required * 40
