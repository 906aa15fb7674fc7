"""Test that a service group's desired release and configuration outlive its hosts.

The simulated hosts belong to an AWS Auto Scaling group. Rollouts are frozen during an instance
refresh. With `snapshot=True`, the hosts back up their shared state to S3, and new hosts restore it.
"""

from pathlib import Path

import pytest

from tests.support.sim.fleet.fleet import Fleet, simulated_fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import CRASHES
from tests.support.supervisor.simulated_programs import Program

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.long]

GROUP = "web.default"


def start_hosts(fleet: Fleet, count: int) -> list[FleetHost]:
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
    hosts = fleet.add_hosts(count)
    fleet.until_serving()
    fleet.wait(15)
    return hosts


def get_result(host: FleetHost) -> str:
    return str(host.send_command("deploy status", group=GROUP)["result"])


def test_changes_during_an_instance_refresh_reach_the_new_hosts(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path) as fleet:
        old_hosts = start_hosts(fleet, 2)
        fleet.aws.is_refreshing = True
        release = fleet.publish("t/web/2")
        fleet.wait(20)
        old_hosts[0].send_command("config apply", group=GROUP, body=b'word = "second"', wait_s=0)
        for host in old_hosts:
            fleet.add_host()
            fleet.until_serving(word="first")
            fleet.remove_host(host)
        fleet.wait(30)
        assert all(process.config["release"] != release for process in fleet.processes)
        fleet.aws.is_refreshing = False
        # Both changes, which were held back so far, are rolled out once the refresh has ended.
        fleet.until_serving(release=release, word="second")


def test_a_paused_change_survives_scaling_to_zero(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        (old,) = start_hosts(fleet, 1)
        # Freeze rollouts (`hold`) until the change is paused, and then lift the freeze.
        old.send_command("deploy hold", group=GROUP)
        old.send_command("config apply", group=GROUP, body=b'word = "second"', wait_s=0)
        old.send_command("deploy pause", group=GROUP)
        old.send_command("deploy lift", group=GROUP)
        fleet.remove_host(old)
        new, _ = fleet.add_hosts(2)
        fleet.until_serving(word="first")
        fleet.wait(15)
        assert get_result(new) == "paused"
        new.send_command("deploy resume", group=GROUP)
        fleet.until_serving(word="second")


def test_new_host_rolls_back_an_inherited_bad_rollout(tmp_path: Path) -> None:
    """The previous release is a valid rollback target, although this host has never run it."""
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        (old,) = start_hosts(fleet, 1)
        good_release = old.service_status("web")["release"]
        fleet.aws.is_refreshing = True
        fleet.publish("t/web/2", CRASHES)
        fleet.wait(20)
        fleet.remove_host(old)
        fleet.aws.is_refreshing = False
        new = fleet.add_host(load=False)
        fleet.wait(240)  # The freeze of the instance refresh expires.
        new.load("t/web", strategy="rolling", wait_s=0)
        fleet.until(
            "the rollout has ended",
            lambda: not new.send_command("deploy status", group=GROUP)["open"],
        )
        assert get_result(new) == "rolled back"
        fleet.until_serving(release=good_release)


@pytest.mark.parametrize("source", ["channel", "operator"])
def test_restored_fleet_can_update_from_a_deleted_release(tmp_path: Path, source: str) -> None:
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        (old,) = start_hosts(fleet, 1)
        deleted = old.service_status("web")["release"]
        fleet.remove_host(old)
        fleet.depot.demote(deleted)
        del fleet.depot.files[deleted]
        fleet.add_hosts(3)
        fleet.wait(20)
        release = fleet.publish("t/web/2", channel="stable" if source == "channel" else "unstable")
        if source == "operator":
            bastion = fleet.add_host(load=False)
            fleet.wait(10)
            bastion.send_command("deploy start", group=GROUP, release=release, wait_s=120)
            fleet.remove_host(bastion)
        fleet.until_serving(release=release)


@pytest.mark.parametrize(("files", "result"), [({}, "done"), (CRASHES, "rolled back")])
def test_broken_new_host_does_not_affect_the_rollout_result(
    tmp_path: Path, files: dict[str, str], result: str
) -> None:
    with simulated_fleet(tmp_path) as fleet:
        (healthy,) = start_hosts(fleet, 1)
        broken = fleet.add_host(load=False)
        broken.holder.override_hook("web", "run", Program(code=1))
        broken.load("t/web", strategy="rolling", wait_s=0)
        fleet.wait(10)
        fleet.publish("t/web/2", files)
        fleet.until("the rollout has ended", lambda: get_result(healthy) in ("done", "rolled back"))
        assert get_result(healthy) == result
