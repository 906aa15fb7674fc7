"""What runs beside the services."""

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
async def test_a_part_that_fails_begins_again_and_the_others_go_on(tmp_path: Path) -> None:
    """The supervisor would otherwise end, and again after its restart: nobody could manage its
    services.
    """
    async with fake_host(tmp_path) as made:
        begun: list[str] = []

        async def fail_once() -> None:
            begun.append("disk report")
            if len(begun) < 2:
                raise ValueError("planted")
            made.changed.notify_all()

        daemon.start_parts(made.host, [FunctionPart("disk report", fail_once)])
        assert await made.changed.wait_until(lambda: len(begun) == 2, 20)
        assert "internal error in disk report: ValueError: planted" in made.journal.path.read_text()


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
            supervisor.inside.rollout_driver.host.shutdown_reason
            == supervisor.inside.shutdown_reason
            != ""
        )
