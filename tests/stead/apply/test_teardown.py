"""`stead down` and `stead host remove` interrupt no work unasked, and name what they killed."""

from unittest.mock import Mock

import pytest

from stead.hosts.fleet_operations import PurgeHost, StopHost
from stead.hosts.killed_processes import KillReport, read_kills
from stead.hosts.operations import ListKills
from stead.hosts.preflight import OUTPUT_PREFIX
from stead.hosts.running_jobs import Scope
from stead.targets.ssh import teardown
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import ErrorCode, UnavailableError, UsageError
from supervisor.model.messages.service import StopJob
from supervisor.model.messages.service_status import ProcessRow, RunRow, ServiceRow
from tests.support.errors import raises_error
from tests.support.sim.fleet import fleet_files, working_clients
from tests.support.sim.fleet.commands import run

fleet, environ, client = fleet_files.fleet, fleet_files.environ, working_clients.client


def connect_to_silent_host(unit_state, processes=""):
    host = Mock(**{"refresh_services.side_effect": UnavailableError("supervisor", "is silent")})
    output = f"{OUTPUT_PREFIX}supervisor {unit_state}\n{OUTPUT_PREFIX}processes {processes}\n"
    return Mock(open_agent=lambda _: host, survey=lambda _: HostSurvey.parse(output))


@pytest.mark.parametrize("facts", [("active",), ("activating",), ("failed", "web.json")])
def test_a_silent_supervisor_whose_services_may_run_is_stopped_only_on_request(facts):
    connections = connect_to_silent_host(*facts)
    with raises_error(ErrorCode.WORK_UNFINISHED, thing="root@web1"):
        teardown.select_jobs(connections, ["root@web1"], wait_s=300)
    assert not teardown.select_jobs(connections, ["root@web1"], wait_s=0).services


@pytest.mark.parametrize("facts", [("inactive",), ("inactive", "web.json"), ("failed",), ("",)])
def test_a_host_that_is_already_stopped_is_no_obstacle(facts):
    assert not teardown.select_jobs(connect_to_silent_host(*facts), ["root@web1"], 300).services


def test_a_removal_without_a_wait_interrupts_the_jobs_for_which_the_host_would_wait():
    runs = [RunRow(id="1", outcome="begun", because="")]
    job = ProcessRow(process="digest", state="running", schedule="daily", runs=runs)
    host = Mock(services={"web": ServiceRow(service="web", state="ready", processes=[job])})
    teardown.end_jobs(Scope({host: ["web"]}, wait_s=0))
    host.send.assert_called_once_with(StopJob(name="web", process="digest"))


@pytest.mark.parametrize("is_older", [False, True])
def test_the_kills_are_read_after_the_stop_and_before_the_purge(is_older):
    operations = []

    def call(operation):
        operations.append(type(operation))
        if isinstance(operation, ListKills) and is_older:
            raise UsageError("list_kills", "is unknown", error_code=ErrorCode.UNKNOWN_COMMAND)
        return ["web.worker was killed"] if isinstance(operation, ListKills) else []

    connections = Mock(try_each=lambda work, entries: list(map(work, entries)))
    connections.open_agent.return_value = Mock(call=call)
    kills = KillReport()
    teardown.stop_hosts(connections, ["root@web1"], purge=True, kills=kills)
    assert operations == [StopHost, ListKills, PurgeHost]
    assert len(kills.lines) == (0 if is_older else 1)


@pytest.mark.simulation
def test_the_journal_names_only_the_processes_that_this_stop_has_killed(fleet, client):
    run(client, "svc", "stop", "web")
    (line,) = read_kills(client.root, within_s=20)
    assert "web.worker" in line
    fleet.wait(30)
    assert read_kills(client.root, within_s=20) == []
