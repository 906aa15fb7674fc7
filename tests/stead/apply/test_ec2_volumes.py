"""Instances with data volumes are replaced and scaled to zero, and nobody runs a command."""

from itertools import count
from pathlib import Path
from random import Random

import pytest

from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.aws import ACCOUNT
from tests.support.sim.fleet.data_worker import (
    BACKUP_KEY,
    LOCATION,
    get_data_dir,
    list_data,
)
from tests.support.sim.fleet.fleet_files import apply, environ
from tests.support.sim.fleet.instances import (
    await_in_service,
    fleet,
    launch,
    list_electors,
    list_ids,
    operators,
)
from tests.support.sim.fleet.locked_ring import people

__all__ = ["environ", "fleet", "operators", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
GROUP = ServiceGroup.parse("db.default")
FILE = """
[fleet]
name = "fleet"
backup-to = "{location}"
[role.db]
aws = {{ account = "{account}", hosts = {size}, volume_gib = 100 }}
[role.web]
aws = {{ account = "{account}" }}
[service.db]
ident = "t/db"
roles = ["db"]
topology = "{topology}"
[service.web]
ident = "t/web"
roles = ["web"]
[config."web.default"]
port = 8081
"""


@pytest.fixture(autouse=True)
def worker(fleet, environ):
    environ |= BACKUP_KEY
    # A service whose init hook reads this variable copies its data from the leader.
    fleet.publish("t/db/2", {"hooks/init": "#!/bin/sh\n# $GROUP_FOUNDER\n"})
    return fleet.data_worker


class Stack:
    """The role `db`, whose instances have volumes, and one instance of `web`."""

    def __init__(self, fleet, size, topology="leader", operators=None):
        self.fleet, self.size, self.operators = fleet, size, operators
        self.has_leader, self.token = topology == "leader", 0
        self.written, self._numbers = set(), count()
        self.web = await_in_service(launch(fleet, "web", operators))
        self.hosts = [await_in_service(launch(fleet, "db", operators)) for _ in range(size)]
        self.free_volumes: list[Path] = []
        self.text = FILE.format(location=LOCATION, account=ACCOUNT, size=size, topology=topology)
        apply(fleet, self.text, "--yes")
        self.verify()

    def release(self, *hosts):
        for host in hosts:
            self.hosts.remove(host)
            self.free_volumes.append(host.root.service("db").parent)

    def terminate(self, *hosts, has_notice=True):
        """End instances. Auto Scaling replaces them, unless they are all that the role has."""
        began_at = self.fleet.now
        self.fleet.aws.desired_capacity = self.size + 1
        if has_notice:
            self.fleet.remove_host(*hosts)
        else:
            for host in hosts:
                self.fleet.lose_host(host)
        assert self.fleet.now - began_at < 90
        self.release(*(host for host in hosts if host is not self.web))

    def launch(self):
        host = launch(self.fleet, "db", self.operators, volume=self.free_volumes.pop())
        self.hosts.append(host)
        return host

    def scale_to_zero(self, *, has_notice=True):
        self.terminate(self.web, *self.hosts, has_notice=has_notice)
        self.web = launch(self.fleet, "web", self.operators)

    def list_tokens(self):
        return list(filter(None, (host.internals.leases.token(GROUP) for host in self.hosts)))

    def verify(self):
        """Require a whole group with every write, and then write again."""
        fleet = self.fleet
        fleet.until("db serves", lambda: all(host.serves("db") for host in self.hosts))
        if self.has_leader:
            fleet.until("all vote", lambda: list_electors(self.web) == list_ids(self.hosts))
            fleet.until("one host leads", self.list_tokens)
            (token,) = self.list_tokens()
            assert token >= self.token
            self.token = token
        assert all(list_data(host, "db") == self.written for host in self.hosts)
        self.written.add(number := str(next(self._numbers)))
        for host in self.hosts:
            (get_data_dir(host, "db") / number).touch()
        fleet.wait(60)


@pytest.mark.parametrize("has_notice", [True, False])
@pytest.mark.parametrize("topology", ["standalone", "leader"])
def test_the_only_host_is_replaced_and_scaled_to_zero(fleet, topology, has_notice):
    stack = Stack(fleet, 1, topology)
    assert stack.hosts[0].stead("fleet", "backup", "--service=db").returncode == 0
    stack.verify()  # The backup now lacks a write.

    stack.terminate(*stack.hosts, has_notice=has_notice)
    stack.launch()
    stack.verify()

    stack.scale_to_zero(has_notice=has_notice)
    stack.launch()
    stack.verify()
    apply(fleet, stack.text, "--dry-run")


def test_data_moves_to_another_role_and_back(fleet, operators):
    stack = Stack(fleet, 1, "standalone", operators)
    text = stack.text.replace(f'"{ACCOUNT}" }}', f'"{ACCOUNT}", hosts = 1 }}')
    (first,) = stack.hosts
    for host, role in ((stack.web, "web"), (first, "db")):
        edited = text.replace('roles = ["db"]', f'roles = ["{role}"]')
        result = stack.hosts[0].stead("apply", "-", "--yes", stdin=edited)  # It has the secrets.
        assert result.returncode == 0, result.stderr
        stack.hosts = [host]
        stack.verify()
        apply(fleet, edited, "--dry-run")


def test_an_instance_that_only_claims_the_new_role_gets_no_data(fleet):
    stack = Stack(fleet, 1, "standalone")
    claimant = launch(fleet, "web", role_key="", ring_snapshot="")
    fleet.wait(30)
    fleet.lose_host(stack.web)
    fleet.wait(120)
    text = stack.text.replace('roles = ["db"]', 'roles = ["web"]\nseparate-data = true')
    result = stack.hosts[0].stead("apply", "-", "--yes", "--wait=120", stdin=text)
    assert result.returncode == 7
    assert not list_data(claimant, "db")
    assert stack.hosts[0].serves("db")


def test_a_renamed_service_takes_its_data_over(fleet):
    stack = Stack(fleet, 1, "standalone")
    fleet.publish("t/store/1")
    renamed = '[service.store]\nident = "t/store"\ndata-from = "db"'
    apply(fleet, stack.text.replace('[service.db]\nident = "t/db"', renamed), "--yes")
    assert list_data(stack.hosts[0], "store") == stack.written


def test_a_refresh_terminates_each_host_before_its_replacement_starts(fleet, operators):
    stack = Stack(fleet, 3, operators=operators)
    for host in list(stack.hosts):
        stack.terminate(host)
        fleet.wait(60)
        assert stack.list_tokens()
        stack.launch()
        stack.verify()


def test_the_second_host_leaves_only_when_the_first_one_is_replaced(fleet):
    stack = Stack(fleet, 3)
    fleet.aws.desired_capacity = 4
    leaving = stack.hosts[:2]
    for host in leaving:
        fleet.announce_termination(host)
    fleet.wait(600)
    first, second = sorted(leaving, key=lambda host: host.is_powered)
    assert (first.is_powered, second.serves("db")) == (False, True)

    for host in (first, second):
        fleet.until("the host has left", lambda: not host.is_powered, within_s=120)  # noqa: B023
        fleet.lose_host(host)
        stack.release(host)
        await_in_service(stack.launch(), "db")
    stack.verify()


@pytest.mark.parametrize("keeps_ring", [True, False])
def test_a_group_has_no_leader_until_all_volumes_are_back(fleet, operators, keeps_ring):
    stack = Stack(fleet, 3, operators=operators)
    for _ in range(2):
        if keeps_ring:
            stack.terminate(*stack.hosts)
        else:
            stack.scale_to_zero()
        for _ in range(3):
            assert not stack.list_tokens()
            host = stack.launch()
            fleet.wait_for(stack.list_tokens, 120)
        assert not host.internals.leases.get_recovery_term(GROUP)  # No loss is accepted.
        stack.verify()
    apply(fleet, stack.text, "--dry-run")


def test_a_survivor_waits_for_the_volumes_of_a_terminated_majority(fleet):
    stack = Stack(fleet, 3)
    stack.terminate(*stack.hosts[:2], has_notice=False)
    fleet.wait(300)
    assert not stack.list_tokens()
    stack.launch()
    stack.launch()
    stack.verify()


def test_neither_a_claim_nor_a_partition_restores_the_electors(fleet):
    stack = Stack(fleet, 1)
    stack.scale_to_zero()
    claimant = launch(fleet, "web", roles=("db",))
    fleet.wait(200)
    assert not list_electors(claimant)

    fleet.lose_host(claimant)
    sides = [stack.launch(), launch(fleet, "db")]
    fleet.isolate(sides[0])
    fleet.wait(1200)
    assert not any(host.internals.leases.electorate(GROUP) for host in sides)

    fleet.lose_host(sides[1])
    fleet.heal()
    stack.verify()


@pytest.mark.parametrize("seed", range(3))
def test_any_sequence_of_replacements_keeps_the_data(fleet, seed):
    rng = Random(seed)
    stack = Stack(fleet, 3)
    for _ in range(4):
        has_notice = rng.random() < 0.5
        match rng.choice(["one host", "the role", "all roles"]):
            case "one host":
                stack.terminate(rng.choice(stack.hosts), has_notice=has_notice)
            case "the role":
                stack.terminate(*stack.hosts, has_notice=has_notice)
            case _:
                stack.scale_to_zero(has_notice=has_notice)
        rng.shuffle(stack.free_volumes)
        while stack.free_volumes:
            fleet.wait(90 * rng.random() ** 2)
            stack.launch()
        stack.verify()
