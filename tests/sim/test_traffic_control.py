"""Test the choice of the control group for a rollout's error-rate comparison.

A host that cannot run the old and the new instance side by side compares its new instance with the
hosts that have not been updated yet.
"""

import pytest

from supervisor.cluster.rollout import traffic_gate
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.long]


def test_only_hosts_that_have_not_been_updated_are_the_control(tmp_path, monkeypatch):
    control_sizes = []

    async def find_page_error(*_, **__):
        return ""

    async def shift_traffic(gate, _):
        control_sizes.append(len(gate._list_control()))
        return ""

    monkeypatch.setattr(traffic_gate, "find_page_error", find_page_error)
    monkeypatch.setattr(traffic_gate.TrafficGate, "_shift_traffic", shift_traffic)
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling", policy={"traffic_check": "errors"})
        hosts = fleet.add_hosts(3)
        fleet.until_serving()
        for word in ("second", "third"):
            body = f'word = "{word}"\nweb.domains = "shop.test"'.encode()
            hosts[0].send_command("config apply", group="web.default", body=body, wait_s=300)
    # In the last rollout, the three hosts update in turn, so 2, 1 and 0 old hosts remain.
    assert control_sizes[-3:] == [2, 1, 0]
