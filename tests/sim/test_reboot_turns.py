"""Test that planned reboots are coordinated with other restarts.

The members of a service group take turns to restart, so that only one is down at a time. A host
reserves its turn with the `reserve turns` command before it reboots.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from steadlib.errors import ConflictError
from supervisor.service.turn import RESERVATION_S
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.host import FleetHost

pytestmark = pytest.mark.simulation


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[FleetHost]]:
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling")
        hosts = fleet.add_hosts(3)
        fleet.until_serving(word="first")
        fleet.wait(30)
        yield hosts


def test_the_turn_is_held_until_the_host_has_recovered(hosts: list[FleetHost]) -> None:
    a, b, _ = hosts
    a.send_command("reserve turns", wait_s=30)
    with pytest.raises(ConflictError):
        b.send_command("reserve turns", wait_s=30)
    a.shut_down()
    a.until("the host is off", lambda: not a.is_powered)
    with pytest.raises(ConflictError):
        b.send_command("reserve turns", wait_s=60)
    a.power_on()
    b.send_command("reserve turns", wait_s=60)
    assert a.serves()


def test_rollout_waits_until_an_unused_reservation_expires(
    hosts: list[FleetHost],
) -> None:
    a, b, c = hosts
    a.send_command("reserve turns", wait_s=30)
    b.apply("web.default", 1, 'word = "second"', wait_s=0)
    a.wait(RESERVATION_S / 2)
    assert b.serves(word="first")
    assert c.serves(word="first")
    a.wait(RESERVATION_S)
    a.fleet.until_serving(word="second")
