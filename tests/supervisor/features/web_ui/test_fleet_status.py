"""Open pages share a costly status, but never for long."""

from types import SimpleNamespace

import pytest

from supervisor.base import clock
from supervisor.base.part import HostParts
from supervisor.features.web_ui.fleet_status import read_fleet_status

pytestmark = pytest.mark.asyncio


@pytest.mark.parametrize(
    ("cost_s", "computations_max", "age_max_s"), [(0.002, 100, 0), (0.06, 20, 1), (0.5, 20, 1)]
)
async def test_ten_tabs_share_only_a_costly_status(
    monkeypatch, cost_s, computations_max, age_max_s
):
    time, statuses = SimpleNamespace(now=0.0), set()
    monkeypatch.setattr(clock, "now", lambda: time.now)

    async def send(_):
        time.now += cost_s
        return time.now  # It stands for the status at that time.

    context = SimpleNamespace(host=SimpleNamespace(parts=HostParts()), send=send)
    for _ in range(100):
        time.now += 0.2
        status = await read_fleet_status(context)
        assert time.now - status <= age_max_s
        statuses.add(status)

    assert len(statuses) <= computations_max + 1
