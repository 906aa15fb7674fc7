"""Test a host whose disk lacks the configuration version that its service last used.

The host must open an incident, and recover once a peer supplies that version.
"""

import pytest

from supervisor.ring.disk_queue import Backlog
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation]


def list_incident_kinds(host):
    return [row["event"] for row in host.send_command("incident list")["incidents"]]


@pytest.mark.parametrize("strategy", ["rolling", "none"])
def test_a_missing_version_is_an_incident_until_a_peer_supplies_it(tmp_path, monkeypatch, strategy):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy=strategy)
        old = fleet.add_host()
        fleet.until_serving()
        for version, word in enumerate(["one", "two", "three"], start=1):
            old.apply("web.default", version, f'word = "{word}"', wait_s=60)

        # Drop the write of revision 3, like older Stead versions that stored only the oldest ones.
        with monkeypatch.context() as patch:
            put = Backlog.put
            patch.setattr(
                Backlog,
                "put",
                lambda queue, record: (
                    (record.key, record.version.major) == ("group/web.default/config", 3)
                    or put(queue, record)
                ),
            )
            new = fleet.add_host()
            fleet.until_serving(word="three")
            fleet.wait(15)
            fleet.partition([old], [new])
            new.power_off()
        new.power_on()
        fleet.wait(120)
        assert "degraded" in list_incident_kinds(new)
        # Without rollouts, the service falls back to version 2. With them, it does not start.
        assert new.serves(word="two") if strategy == "none" else new.process() is None

        fleet.heal()
        fleet.until_serving(word="three")
        fleet.until("the incident is resolved", lambda: "degraded" not in list_incident_kinds(new))
        fleet.partition([old], [new])
        # The version is now on disk, so a reboot without the peer works.
        new.restart()
        fleet.until_serving(word="three")


@pytest.mark.long
def test_service_moved_to_another_group_forgets_its_old_config_version(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
        host = fleet.add_host()
        fleet.until_serving()
        host.apply("web.default", 2, 'word = "old"', wait_s=60)
        host.apply("web.other", 1, 'word = "new"', wait_s=0)
        host.send_command("load", ident="t/web", options={"group": "other"}, force=True)
        fleet.until("the new group's configuration serves", lambda: host.serves(word="new"))
