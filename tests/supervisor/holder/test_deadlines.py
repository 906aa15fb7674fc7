"""The holder kills a leader's processes at its deadline, without a supervisor."""

import sys

import pytest

from supervisor.base import clock
from supervisor.holder.client.connection import Exited
from supervisor.holder.protocol import CauseCode
from tests.support.supervisor.real_holder import eventually

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


async def list_running(client):
    return {process.service for process in await client.list() if process.running}


@pytest.mark.parametrize("use_cgroups", [True, False])
async def test_all_processes_of_the_service_are_killed(harness, use_cgroups):
    """Like PostgreSQL's backends, the child has a session of its own."""
    harness.launch(use_cgroups=use_cgroups)
    client = await harness.client()
    script = f"setsid /bin/sleep {harness.sleep_arg} & wait"
    await client.start("db", harness.shell_request(script))
    await client.start("db.worker", harness.request("/bin/sleep", "600"))
    await client.start("db2", harness.request("/bin/sleep", "600"))
    await eventually(harness.list_sleeper_pids, "the child runs")

    deadline = clock.now() + 0.3
    client.set_deadline("db", deadline)

    event = await anext(client.events())
    assert clock.now() >= deadline
    assert isinstance(event, Exited)
    assert event.was_caused_by(CauseCode.LEASE_EXPIRED)
    assert harness.list_sleeper_pids() == []
    assert await list_running(client) == {"db2"}


async def test_a_deadline_can_be_moved_and_cleared(harness):
    harness.launch()
    client = await harness.client()
    for name in ("moved", "cleared", "expired"):
        await client.start(name, harness.sleeper_request())
    deadline = clock.now() + 2
    for name in ("moved", "cleared", "expired"):
        client.set_deadline(name, deadline)
    client.set_deadline("moved", deadline + 600)
    client.set_deadline("cleared", None)
    client.set_deadline("moved", float("inf"))  # This one is refused.

    await anext(client.events())

    assert await list_running(client) == {"moved", "cleared"}


async def test_a_deadline_survives_an_upgrade_of_the_holder(harness):
    harness.launch()
    client = await harness.client()
    await client.start("db", harness.sleeper_request())
    client.set_deadline("db", clock.now() + 3)
    await client.upgrade_holder(sys.executable)
    await eventually(lambda: not harness.list_sleeper_pids(), "the service is killed")
