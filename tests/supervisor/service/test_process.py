"""Tests for tracking a service's process from the reports of the holder, its parent process."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hart.root import Root
from steadlib.linux import procfs
from supervisor.holder.client.connection import Exited
from supervisor.holder.protocol import HeldProcess
from supervisor.service.run.process import ServiceProcess, age_s


@pytest.mark.asyncio
async def test_duplicate_exit_event_is_ignored(tmp_path: Path) -> None:
    """The duplicate is recognized even after several other processes have exited."""

    async def forget(*_: str) -> None:
        return None

    async with asyncio.TaskGroup() as tasks:
        host: Any = SimpleNamespace(
            root=Root(tmp_path), tasks=tasks, holder=SimpleNamespace(forget=forget)
        )
        process, handled = ServiceProcess(host, "web"), list[bool]()
        starts = [f"start-{number}" for number in range(12)]
        # Report each of the 12 exits twice. Only the first round is handled.
        for _ in range(2):
            for process.start_id in starts:
                handled.append(
                    await process.handle_exit(
                        Exited(
                            service="web",
                            start_id=process.start_id,
                            code=1,
                            signal=None,
                            is_status_unknown=False,
                        ),
                        wait=True,
                    )
                )
    assert handled == [True] * 12 + [False] * 12


def test_process_age_is_unaffected_by_wall_clock_changes() -> None:
    """A host without a hardware clock boots in 1970.

    Once the clock is set, a new supervisor must not kill the init hook for being 50 years past its
    timeout.
    """
    with subprocess.Popen(["sleep", "60"]) as process:
        proc_stat = procfs.read_stat(process.pid)
        assert proc_stat is not None
        held = HeldProcess(
            service="web@init.1",
            start_id="1",
            pid=process.pid,
            boot_id="",
            start_time=proc_stat.start_time,
            started_at=10.0,  # A Unix time in 1970.
            running=True,
        )
        age = age_s(held)
        process.kill()
    assert 0 <= age < 60
