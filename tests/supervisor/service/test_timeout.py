"""Tests that probe and hook timeouts allow for time in which the supervisor itself was stalled."""

from __future__ import annotations

import asyncio

import pytest

from supervisor.service.run.timeout import limit_running_time
from tests.support.sim.virtual_loop import VirtualLoop, virtual_time


def run_with_stalls(stalls: int, work_s: float) -> None:
    """Under a 2 s timeout, stall for 60 s `stalls` times and then work for `work_s` seconds."""

    async def work() -> None:
        async with limit_running_time(2):
            for _ in range(stalls):
                time.jump(60)
                await asyncio.sleep(0.01)
            await asyncio.sleep(work_s)

    with virtual_time() as time, asyncio.Runner(loop_factory=lambda: VirtualLoop(time)) as runner:
        runner.run(work())


def test_stall_extends_timeout_so_that_result_can_be_read() -> None:
    """A stall adds a short grace period, so 3 s of work do not raise TimeoutError."""
    run_with_stalls(stalls=1, work_s=3)


@pytest.mark.parametrize(
    ("stalls", "work_s"),
    [
        (0, 3),  # Without a stall, there is no grace period.
        (1, 10),  # The work outlasts the grace period.
        (20, 0),  # Repeated stalls cannot extend the timeout forever.
    ],
)
def test_the_timeout_expires_with_any_number_of_stalls(stalls: int, work_s: float) -> None:
    with pytest.raises(TimeoutError):
        run_with_stalls(stalls, work_s)
