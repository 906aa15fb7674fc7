"""Tests for the update order in a service group that has a leader.

Followers are updated first. The leader hands over its lease before it stops.
"""

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.rollouts import GROUP, finish_rollout, get_rollout
from tests.support.sim.fleet.service import CRASHES

pytestmark = pytest.mark.simulation
# The package applies a new configuration without a restart.
RELOADS = {"hooks/reconfigure": "#!/bin/sh\nexit 0\n"}


@pytest.fixture
def fleet(tmp_path, request):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1", getattr(request, "param", {}))
        fleet.load("t/web", strategy="rolling", topology="leader")
        fleet.add_hosts(3)
        fleet.wait(5)
        run(fleet, "lease electorate", "h1", "h2", "h3")
        fleet.until_serving()
        fleet.wait(15)
        yield fleet


@pytest.fixture
def stops(fleet):
    """Record a (host, current leader) pair each time a host stops its service."""
    stops = []
    fleet.on_stop.append(lambda process: stops.append((process.host, find_leader(fleet))))
    return stops


def run(fleet, command, *arguments):
    result = fleet.hosts[0].stead(*command.split(), str(GROUP), *arguments)
    assert result.returncode == 0, result.stderr


def find_leader(fleet):
    for host in fleet.hosts:
        if host.internals.leases.local_electors[GROUP].held_token is not None:
            return host.name
    return None


def assert_leader_was_last(stops, leader):
    assert sorted(host for host, _ in stops) == ["h1", "h2", "h3"]
    assert stops[-1][0] == leader
    # Whenever a host stopped, another host was the leader.
    assert all(leader_then not in (None, host) for host, leader_then in stops)


@pytest.mark.parametrize("max_unavailable", ["1", "3"])
def test_the_leader_is_last_in_an_update_and_in_its_rollback(fleet, stops, max_unavailable):
    leader = find_leader(fleet)
    run(fleet, "config apply", "word=new", "--max-unavailable", max_unavailable)
    assert_leader_was_last(stops, leader)
    stops.clear()
    leader = find_leader(fleet)
    run(fleet, "rollout rollback")
    finish_rollout(fleet)
    assert_leader_was_last(stops, leader)


def test_a_member_that_becomes_the_leader_moves_to_the_end(fleet, stops):
    fleet.publish("t/web/2")
    fleet.until("the first member stops", lambda: stops)
    second = get_rollout(fleet).roster[1].name
    run(fleet, "lease promote", second)
    finish_rollout(fleet)
    assert_leader_was_last(stops, second)


def test_an_updated_leader_is_the_last_to_abort(fleet, stops):
    fleet.publish("t/web/2")
    fleet.until("two members stop", lambda: len(stops) == 2)
    run(fleet, "rollout pause")
    fleet.wait(60)
    (first, _), (second, _) = stops
    run(fleet, "lease promote", second)
    run(fleet, "rollout abort")
    finish_rollout(fleet)
    # A rollback normally runs in reverse order, but `second` now leads. It goes last, after handing
    # over its lease.
    assert [host for host, _ in stops[2:]] == [first, second]
    assert stops[-1][1] not in (None, second)


def test_a_bad_release_never_reaches_the_leader(fleet, stops):
    leader = find_leader(fleet)
    fleet.publish("t/web/2", CRASHES)
    finish_rollout(fleet)
    assert find_leader(fleet) == leader
    assert leader not in dict(stops)


def test_a_pinned_leader_is_updated_without_a_handover(fleet, stops):
    run(fleet, "lease pin", "h2")
    run(fleet, "config apply", "word=new")
    # h2 stops last, and is still the leader at that moment.
    assert stops[-1] == ("h2", "h2")


@pytest.mark.parametrize("fleet", [RELOADS], indirect=True)
def test_a_reload_keeps_the_leader(fleet, stops):
    leader = find_leader(fleet)
    run(fleet, "config apply", "word=new")
    assert (find_leader(fleet), stops) == (leader, [])
