"""Tests of the number of network round trips in `stead up`.

To save round trips, the client fetches a snapshot (a batch of query results) from each host and
caches it. The cache must never return stale results.
"""

from unittest.mock import Mock

import pytest

from stead.files.project_directory import find_project
from stead.hosts.fleet_operations import Uninstall
from stead.hosts.operations import Forward, InstallFiles, ReadSnapshot
from stead.hosts.protocol import ABILITIES, Response
from stead.project import snapshot, up
from stead.project.agent import main
from stead.project.agent_protocol import operations
from stead.project.hosts import Hosts
from stead.project.snapshot import Snapshots
from steadlib.errors import NotFoundError, UnavailableError
from supervisor.base.control.client import error_to_wire
from supervisor.fleet.core.project_record import Record
from tests.support.projects.fake_agent import FakeAgent
from tests.support.projects.fake_deployments import FIRST, SECOND, deploy, ring
from tests.support.projects.round_trips import ROLLOUTS

__all__ = ["ring"]  # Fixtures.

ROUND_TRIPS_MAX = 25
SSH_COMMANDS = 3  # Real hosts also need a login, an inspection and the start of the agent.


def test_snapshots_keep_redeployment_within_round_trip_limit(ring):
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    deploy(agents, FIRST)
    requests = deploy(agents, SECOND)
    round_trips = SSH_COMMANDS + len(requests)
    assert round_trips <= ROUND_TRIPS_MAX, " ".join(requests)
    # The cache must not change the number of writes.
    assert sum(map(requests.count, ROLLOUTS)) == 1
    assert requests.count("save_record") == 3
    for agent in agents:
        states = Record.from_wire(agent.record).states
        assert [state.deployment.release for state in states] == [FIRST, SECOND]


def test_host_with_missing_project_record_receives_it(ring):
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    deploy(agents, FIRST)
    agents[2].record = {}
    with Hosts(find_project("production").project, ring.directory) as hosts:
        hosts.start_agents(agents)
        hosts.update_record()
    assert agents[2].record == agents[0].record


@pytest.mark.parametrize(
    ("operation", "age_s", "kept"),
    [
        (operations.GetInventory(), 0, ["web1", "web2"]),
        (operations.GetInventory(), snapshot.AGE_MAX_S + 1, []),
        (InstallFiles([]), 0, ["web2"]),
        (Forward("a new command", {}), 0, []),
        (Uninstall(), 0, []),
    ],
)
def test_cached_response_is_discarded_when_it_may_be_stale(operation, age_s, kept):
    """`operation` runs on web1, and `kept` lists the hosts whose cached response stays valid.

    An installation affects only its own host, but the last two operations may affect any host.
    """
    snapshots, query = Snapshots(), operations.GetInventory()
    for host in ("web1", "web2"):
        snapshots.store(host, [(query, Response())], now_s=0)
    snapshots.discard_outdated("web1", operation)
    assert [host for host in ("web1", "web2") if snapshots.find(host, query, age_s)] == kept


@pytest.mark.parametrize(("error", "expected"), [(UnavailableError, 1), (NotFoundError, 3)])
def test_snapshot_stops_querying_unavailable_supervisor(monkeypatch, error, expected):
    """`expected` is how many of the three queries are attempted. A failed query yields None."""
    dispatch = Mock(return_value=Response(error=error_to_wire(error("supervisor", "fails"))))
    monkeypatch.setattr(main, "dispatch", dispatch)
    request = ReadSnapshot([operations.ListClaims().to_call()] * 3)
    assert main.read_snapshot(request, None) == [None] * 3
    assert dispatch.call_count == expected


def test_set_does_not_set_up_a_replaced_host_of_a_deployed_project(ring, monkeypatch):
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    deploy(agents, FIRST)
    agents[0].record = {}
    monkeypatch.setenv("XDG_STATE_HOME", str(ring.directory / "colleague"))
    monkeypatch.setattr(Hosts, "log_in", lambda *_: agents)
    assert not up.set_up_if_new(find_project("production"), up.Request())
