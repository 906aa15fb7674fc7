"""A planned stop waits for running jobs, and interrupts one only if the user has asked for that."""

from unittest.mock import Mock

import click
import pytest

from stead.cli.host_reboot import select_jobs
from stead.cli.main import command_tree
from stead.hosts import running_jobs
from steadlib.limits import JOB_WAIT_S
from supervisor.model.messages.service_status import ServiceRow


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    monkeypatch.setattr(running_jobs, "POLL_S", 0)


@pytest.mark.parametrize(
    "command",
    [
        *("up", "down", "restore", "host add", "host remove", "host reboot", "database import"),
        *("fleet down", "fleet restore", "fleet remove-host", "fleet database import"),
    ],
)
def test_each_command_that_waits_for_jobs_can_be_told_to_interrupt_them(command):
    found = command_tree()
    for word in command.split():
        found = found.get_command(click.Context(found), word)
    (option,) = (item for item in found.params if "--wait" in item.opts)
    assert option.default >= JOB_WAIT_S
    assert option.type.convert("0", option, None) == 0


def test_a_fleets_reboot_affects_the_jobs_of_its_services_clients():
    def create_host(**binds):
        rows = {
            name: ServiceRow(service=name, group=f"{name}.default", state="ready", binds=bound)
            for name, bound in binds.items()
        }
        return Mock(services=rows)

    server, client = create_host(db=[]), create_host(shop=["postgresql:db.default"], forum=[])
    scope = select_jobs([server, client], server, 60)
    assert scope.services == {server: ["db"], client: ["shop"]}
