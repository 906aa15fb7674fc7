"""Deleting the line of an unreachable host takes the ring key and its database login away."""

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, refuse
from tests.support.sim.fleet.logins import Logins, publish_client, publish_server
from tests.support.sim.fleet.owners import read_state
from tests.support.sim.fleet.tunnels import linking_hosts

pytestmark = [pytest.mark.simulation, pytest.mark.long]
LOST_LINE = 'h3 = ["app"]\n'
FILE = f"""
[fleet]
private-network = false
[hosts]
h1 = ["app", "db"]
h2 = ["app"]
{LOST_LINE}
[service.db]
ident = "t/postgresql"
roles = ["db"]
update.min_healthy_time = "2s"
[service.shop]
ident = "t/shop/1"
roles = ["app"]
binds = ["postgresql:db.default", "db:db.default"]
update.min_healthy_time = "2s"
"""
REDUCED_FILE = FILE.replace(LOST_LINE, "")


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet, linking_hosts(fleet):
        publish_server(fleet, "postgresql")
        publish_client(fleet, "postgresql", 1)
        fleet.add_hosts(3)
        fleet.wait(5)
        yield fleet


def list_ring_keys(host):
    return set(host.internals.ring.keyring.keys)


def lose_third_host(fleet, *, is_forgotten):
    fleet.lose_host(fleet.hosts[2])
    if is_forgotten:
        for host in fleet.hosts:
            host.power_off()
        for host in fleet.hosts:
            host.power_on()
    fleet.wait(90)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_lost_host_loses_the_ring_key_and_its_login(fleet, is_forgotten):
    logins = Logins(fleet, "postgresql")
    apply(fleet, FILE, "--yes")
    known_keys, known_logins = list_ring_keys(fleet.hosts[2]), logins.list_accepted()
    lose_third_host(fleet, is_forgotten=is_forgotten)

    refuse(fleet, REDUCED_FILE, 6)
    apply(fleet, REDUCED_FILE, "--yes")
    fleet.wait(60)

    assert all(list_ring_keys(host).isdisjoint(known_keys) for host in fleet.hosts)
    assert logins.list_accepted().isdisjoint(known_logins)
    assert logins.list_used() <= logins.list_accepted()
    apply(fleet, REDUCED_FILE, "--dry-run")


def test_the_next_apply_expels_the_host_and_rotates_nothing_again(fleet):
    logins = Logins(fleet, "postgresql")
    apply(fleet, FILE, "--yes")
    known_keys = list_ring_keys(fleet.hosts[2])
    lose_third_host(fleet, is_forgotten=False)
    apply(fleet, REDUCED_FILE, "--yes", "--wait=0")
    fleet.wait(120)
    rotated = logins.list_used()

    apply(fleet, REDUCED_FILE, "--yes")

    assert list_ring_keys(fleet.hosts[0]).isdisjoint(known_keys)
    assert logins.list_used() == rotated
    apply(fleet, REDUCED_FILE, "--dry-run")


def test_a_host_that_is_lost_after_it_has_left_the_file_loses_its_login(fleet):
    logins = Logins(fleet, "postgresql")
    apply(fleet, FILE, "--yes")
    known_logins = logins.list_accepted()
    apply(fleet, REDUCED_FILE, "--yes", "--wait=0")
    fleet.wait(90)
    lose_third_host(fleet, is_forgotten=False)

    apply(fleet, REDUCED_FILE, "--yes")
    fleet.wait(60)

    assert logins.list_accepted().isdisjoint(known_logins)


def test_a_former_host_with_another_service_is_not_expelled_while_it_is_off(fleet):
    apply(fleet, FILE, "--yes")
    shared, keys = fleet.hosts[2], list_ring_keys(fleet.hosts[2])
    fleet.publish("t/web/1")
    shared.load("t/web")
    apply(fleet, REDUCED_FILE, "--yes")
    shared.power_off()
    fleet.wait(90)

    apply(fleet, REDUCED_FILE, "--yes")

    assert list_ring_keys(fleet.hosts[0]) == keys


def test_another_missing_host_does_not_block_the_removal(fleet):
    apply(fleet, FILE, "--yes")
    fleet.hosts[1].power_off()
    lose_third_host(fleet, is_forgotten=False)

    apply(fleet, REDUCED_FILE, "--yes", code=7)

    assert read_state(fleet.hosts[0], "").declaration.hosts.keys() == {"h1", "h2"}
