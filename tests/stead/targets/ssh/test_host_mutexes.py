"""When an apply releases the mutexes of its hosts, and takes them again."""

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.hosts.operations import Lock
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError, UnavailableError

ENTRIES = ["root@web1", "root@web2"]


class FakeAgent:
    def __init__(self, entry):
        self.id, self.locked_paths, self.say = entry, set(), print
        self.is_locked, self.is_lost, self.can_unlock = False, False, True

    def call(self, operation, **_):
        if self.is_lost:
            raise UnavailableError(self.id, "has closed the connection")
        if isinstance(operation, Lock):
            assert not self.is_locked, "the agent would wait for itself"
        elif not self.can_unlock:
            raise ConflictError("Stead on this host", "is too old for this command")
        self.is_locked = isinstance(operation, Lock)


@pytest.fixture
def agents():
    return {entry: FakeAgent(entry) for entry in ENTRIES}


@pytest.fixture
def connections(agents):
    document = {"fleet": {"name": "acme"}, "hosts": {entry: [] for entry in ENTRIES}}
    with Connections(parse_fleet_file(document, "-")) as connections:
        connections.open_agent, connections.holds_fleet_mutex = agents.get, True
        connections.acquire_both_mutexes(ENTRIES, "apply")
        yield connections


@pytest.mark.parametrize("has_projects", [False, True])
def test_only_a_ring_with_projects_is_released(connections, agents, has_projects):
    connections.has_projects = has_projects
    connections.release_hosts()
    assert {agent.is_locked for agent in agents.values()} == {not has_projects}
    assert connections.lock_hosts_again() == has_projects
    assert all(agent.is_locked for agent in agents.values())


def test_an_agent_that_cannot_release_its_host_is_not_asked_for_it_again(connections, agents):
    connections.has_projects, agents["root@web1"].can_unlock = True, False
    connections.release_hosts()
    connections.lock_hosts_again()
    assert all(agent.is_locked for agent in agents.values())


def test_a_host_that_is_lost_meanwhile_is_given_up(connections, agents):
    connections.has_projects = True
    connections.release_hosts()
    agents["root@web1"].is_lost = True
    connections.lock_hosts_again()
    assert connections.usable == ["root@web2"]
    assert agents["root@web2"].is_locked
