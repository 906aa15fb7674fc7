"""A host does not unload a service while its job, or a client's job, is running."""

import pytest

from steadlib.errors import UnavailableError
from supervisor.model.lifecycle.job_outcome import JobOutcome
from tests.support.sim.fleet import fleet_files, working_clients
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.working_clients import (
    SERVICES,
    list_outcomes,
    list_running,
    render,
    start_job,
)

pytestmark = pytest.mark.simulation
fleet, environ, client = fleet_files.fleet, fleet_files.environ, working_clients.client
WITHOUT_WEB = render(services={"db": SERVICES["db"]})
RENAMED = render(services={"db": SERVICES["db"], "site": SERVICES["web"]})
removals = pytest.mark.parametrize(
    "text", [WITHOUT_WEB, pytest.param(RENAMED, marks=pytest.mark.long)], ids=["removed", "renamed"]
)


@removals
def test_a_long_job_finishes_before_its_service_is_unloaded(fleet, client, text):
    start_job(fleet, client, 450)

    apply(fleet, text, "--yes")

    assert "web" not in client.internals.services
    assert list_outcomes(client)[-1] is JobOutcome.OK


@removals
def test_a_job_that_hangs_keeps_its_service_until_an_operator_stops_it(fleet, client, text):
    start_job(fleet, client, None)

    result = apply(fleet, text, "--yes", "--wait=330", code=UnavailableError.exit_code)

    assert client.serves("web")
    assert "web.digest" in list_running(client)
    advice = ("svc", "stop-job", "web", "--process", "digest")
    assert " ".join(advice) in result.stderr
    run(client, *advice)
    apply(fleet, text, "--yes")
    assert "web" not in client.internals.services


def test_a_server_that_is_removed_with_its_client_outlasts_the_clients_job(fleet, client):
    start_job(fleet, client, 400)

    other = {"ident": "t/web/1", "roles": ["db"]}
    apply(fleet, render(services={"other": other | {"data-from": ""}}), "--yes", "--wait=0")

    fleet.wait(380)
    assert fleet.hosts[1].serves("db")
    fleet.wait(60)
    assert not fleet.hosts[1].serves("db")


def test_a_server_reboots_in_its_window_only_after_its_clients_job(fleet, client):
    server = fleet.hosts[1]
    window = {"reboot-at": "0 8 * * *", "reboot-window": "30m", "reboot-single-instances": True}
    apply(fleet, render(settings=window), "--yes")
    start_job(fleet, client, 200)
    server.needs_reboot = True

    fleet.wait(190)

    assert (server.boot_count, server.serves("db")) == (1, True)
    fleet.until("the server reboots", lambda: server.boot_count == 2)


def test_a_stopped_run_leaves_the_service_and_the_schedule_alone(fleet, client):
    start_job(fleet, client, None)
    process = client.process("web")

    run(client, "svc", "stop-job", "web")

    assert list_outcomes(client)[-1] is JobOutcome.STOPPED
    fleet.wait(working_clients.PERIOD_S + 10)
    assert list_outcomes(client)[-1] is JobOutcome.OK
    assert client.process("web") is process
