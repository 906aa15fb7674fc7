"""Test that a third host of a simulated fleet votes for a service that runs on two listed hosts."""

import json
import tomllib

import pytest

from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import add_host, apply, fleet, plan
from tests.support.sim.fleet.instances import list_electors, list_ids
from tests.support.sim.fleet.locked_ring import lock, people

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
GROUP = ServiceGroup.parse("db.default")
STEP = f"change electors of {GROUP}"
INIT = {"hooks/init": "#!/bin/sh\n# GROUP_FOUNDER\ntrue\n"}
ONLY_MEMBERS = 'electors = ["db"]'


@pytest.fixture
def hosts(fleet):
    add_host(fleet)
    return list(fleet.hosts)


def build_file(members, others, setting="", ident="t/db"):
    lines = ["[hosts]", *(f'{host.name} = ["db"]' for host in members)]
    lines += [f"{host.name} = []" for host in others]
    lines += ["[service.db]", f'ident = "{ident}"', 'roles = ["db"]', 'topology = "leader"']
    return "\n".join([*lines, setting])


def find_leader(hosts):
    return next((host for host in hosts if host.internals.leases.token(GROUP)), None)


def export(host):
    return run(host, "export", "--fleet")


@pytest.mark.parametrize("lost", ["leader", "standby", "voter"])
@pytest.mark.long
def test_any_one_of_the_three_hosts_can_fail(fleet, hosts, lost):
    *members, voter = hosts
    apply(fleet, build_file(members, [voter]))
    leader = find_leader(members)
    (standby,) = set(members) - {leader}
    token = leader.internals.leases.token(GROUP)

    {"leader": leader, "standby": standby, "voter": voter}[lost].power_off()
    fleet.wait(60)

    if lost == "leader":
        assert find_leader([standby, voter]) is standby
    else:
        assert leader.internals.leases.token(GROUP) == token


@pytest.mark.long
def test_the_group_is_founded_once_in_a_locked_ring(people, fleet, hosts):
    *members, voter = hosts
    fleet.publish("u/db/1", INIT)
    lock(hosts[0], people)
    apply(fleet, build_file(members, [voter], ident="u/db"), "--yes")
    starts = [start for host in hosts for start in host.holder.starts["db", "init"]]
    assert sorted(start.env["GROUP_FOUNDER"] for start in starts) == ["no", "yes"]
    assert list_electors(voter) == list_ids(hosts)
    run(voter, "fleet", "status", "--check")


def test_a_running_group_of_two_gets_the_voter_and_keeps_its_leader(fleet, hosts):
    *members, voter = hosts
    apply(fleet, build_file(members, [voter], ONLY_MEMBERS))
    assert list_electors(voter) == list_ids(members)
    apply(fleet, export(voter), "--dry-run")
    leader, processes = find_leader(members), list(fleet.processes)

    apply(fleet, build_file(members, [voter]))

    assert list_electors(voter) == list_ids(hosts)
    assert (find_leader(members), fleet.processes) == (leader, processes)
    assert "electors" not in tomllib.loads(export(voter))["service"]["db"]
    apply(fleet, export(voter), "--dry-run")


@pytest.mark.long
def test_the_voter_stays_until_it_leaves_the_file(fleet, hosts):
    members, spares = hosts[:2], [hosts[2], add_host(fleet)]
    # The first choice among both would be the other one.
    successor, voter = sorted(spares, key=lambda host: host.internals.sys.member_id)
    apply(fleet, build_file(members, [voter]))
    apply(fleet, build_file(members, spares))
    electors = list_ids([*members, voter])
    assert list_electors(members[0]) == electors

    voter.power_off()
    fleet.wait(60)
    result = members[0].stead(
        "apply", "-", "--dry-run", "--json", stdin=build_file(members, spares)
    )
    assert not json.loads(result.stdout)["steps"]

    apply(fleet, build_file(members, [successor]), "--yes")
    assert list_electors(members[0]) == list_ids([*members, successor])


@pytest.mark.long
def test_the_vote_follows_the_number_of_the_services_hosts(fleet, hosts):
    *members, voter = hosts
    apply(fleet, build_file(members, [voter]))
    third = add_host(fleet)
    apply(fleet, build_file([*members, third], [voter]))  # This needs no confirmation.
    assert list_electors(voter) == list_ids([*members, third])
    apply(fleet, build_file(members, [third]), "--yes")
    assert list_electors(third) == list_ids([*members, third])
    assert STEP in plan(fleet, build_file(members, []))
    apply(fleet, build_file(members, []), "--yes")
    assert list_electors(members[0]) == list_ids(members)


@pytest.mark.long
def test_the_voter_does_not_leave_while_the_leader_needs_its_vote(fleet, hosts):
    *members, voter = hosts
    apply(fleet, build_file(members, [voter]))
    leader = find_leader(members)
    (standby,) = set(members) - {leader}
    fleet.wait(30)
    standby.power_off()
    fleet.wait(60)
    fleet.announce_termination(voter)
    fleet.wait(30)
    assert find_leader([leader]) is leader
