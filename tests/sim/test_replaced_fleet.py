"""Test that replacement hosts store the cluster's latest state on their own disks."""

from pathlib import Path

import pytest

from tests.support.sim.fleet.checkers import BOOT_S
from tests.support.sim.fleet.fleet import Fleet, simulated_fleet

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.long]

GROUP = "web.default"


def finish_rollout(fleet: Fleet, **config: str) -> None:
    fleet.until_serving(**config)
    fleet.until(
        "the rollout has ended",
        lambda: (
            not any(host.send_command("deploy status", group=GROUP)["open"] for host in fleet.hosts)
        ),
    )


def test_replacement_host_boots_in_isolation_with_the_latest_state(tmp_path: Path) -> None:
    """No peer, depot or snapshot is available to the host that restarts."""
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
        old_hosts = fleet.add_hosts(3)
        fleet.until_serving()
        # Build up a history of five releases and five configurations.
        for version in range(1, 6):
            release = fleet.publish(f"t/web/{version + 1}")
            finish_rollout(fleet, release=release)
            word = f"value-{version}"
            old_hosts[version % 3].apply(GROUP, version, f'word = "{word}"', wait_s=0)
            finish_rollout(fleet, release=release, word=word)

        # Replace every host.
        for host in old_hosts:
            fleet.add_host()
            fleet.until_serving(release=release, word=word)
            fleet.remove_host(host)

        fleet.depot.is_reachable = False
        fleet.aws.outages.add("s3")
        for host in fleet.hosts:
            host.power_off()
        for host in fleet.hosts:
            # Boot one host at a time. Its first and only start must use the latest state.
            earlier_starts = len(fleet.processes)
            host.power_on()
            fleet.wait(2 * BOOT_S)
            started = [process.config for process in fleet.processes[earlier_starts:]]
            assert [(config["release"], config["word"]) for config in started] == [(release, word)]
            assert host.serves(release=release, word=word)
            host.power_off()
