"""Smoke tests of the fleet simulator, which runs production supervisors in virtual time.

`word` and `password` are settings of the test service. `until_serving` waits until every host runs
the service with the given values.
"""

from pathlib import Path

import pytest

from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet

pytestmark = pytest.mark.simulation


def test_a_fleet_recovers_from_a_partition_a_power_cut_and_a_reboot(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling", load_balancers=[BALANCER])
        a, b, c = fleet.add_hosts(3)
        fleet.until_serving(word="first")

        # A change reaches a partitioned host only after the partition heals.
        fleet.partition([a], [b, c])
        b.apply("web.default", 1, 'word = "second"', wait_s=0)
        fleet.wait(10)
        assert a.serves(word="first")
        fleet.heal()
        fleet.until_serving(word="second")

        # A host without power is not healthy at the load balancer.
        c.power_off()
        assert fleet.balancer.healthy == ["h1", "h2"]
        c.power_on()
        # One host reboots. Another loses its supervisor, but keeps its service's process.
        a.restart()
        process = b.process()
        b.kill_supervisor()
        fleet.until_serving(word="second")
        assert b.process() is process
        assert fleet.balancer.healthy == ["h1", "h2", "h3"]


def test_new_hosts_restore_the_release_and_the_secret_from_the_snapshot(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling")
        old = fleet.add_host()
        fleet.until_serving()
        release = fleet.publish("t/web/2")
        fleet.until_serving(release=release)
        fleet.wait(15)
        result = old.stead("config", "apply", "--secret", "web.default", "password", stdin="new")
        assert result.returncode == 0, result.stderr
        # The rules allow future hosts to decrypt the secret.
        old.send_command("config secret-readers", group="web.default", rules=SECRET_RULES)
        fleet.until_serving(password="new")

        fleet.remove_host(old)
        fleet.add_hosts(2)
        fleet.until_serving(release=release, password="new")
