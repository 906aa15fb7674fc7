"""Tests of host parts: the supervisor's background tasks, such as monitors."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from supervisor import daemon
from supervisor.base.part import FunctionPart, HostPart, HostParts
from tests.support.gateway.fake_host import fake_host
from tests.support.supervisor.simulated_supervisor import simulated


@pytest.mark.slow
@pytest.mark.asyncio
async def test_failed_part_is_restarted(tmp_path: Path) -> None:
    """Otherwise, the supervisor would crash repeatedly and its services could not be managed."""
    async with fake_host(tmp_path) as fake:
        starts: list[str] = []

        async def fail_once() -> None:
            starts.append("disk report")
            if len(starts) < 2:
                raise ValueError("planted")
            fake.changed.notify_all()

        daemon.start_parts(fake.host, [FunctionPart("disk report", fail_once)])
        assert await fake.changed.wait_until(lambda: len(starts) == 2, 20)
        assert "internal error in disk report: ValueError: planted" in fake.journal.path.read_text()


def test_a_part_is_found_by_its_class() -> None:
    class DiskReport(HostPart):
        pass

    parts, report = HostParts(), DiskReport()
    parts.extend([HostPart(), report])
    assert parts[DiskReport] is report
    with pytest.raises(KeyError, match="FunctionPart"):
        parts[FunctionPart]


def test_components_see_the_state_changes_of_their_host(tmp_path: Path) -> None:
    with simulated(Root(tmp_path)) as supervisor:
        supervisor.stop_all()
        assert (
            supervisor.internals.rollout_driver.host.shutdown_reason
            == supervisor.internals.shutdown_reason
            != ""
        )
