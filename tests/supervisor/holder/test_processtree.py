"""Which processes are of one start: of real holders, with control groups and without."""

from __future__ import annotations

import asyncio
import signal
import sys

import pytest

from steadlib.linux import procfs
from supervisor.holder import processtree
from supervisor.holder.cgroup import ControlGroup
from supervisor.holder.processtree import iter_instance_pids
from tests.support.supervisor.real_holder import Stand, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

# A child, a child of a child, and one that has left its session and its parent.
FAMILY = """
import os, subprocess, sys, time
subprocess.Popen(["/bin/sh", "-c", f"/bin/sleep {sys.argv[1]} & wait"])
if not os.fork():
    os.setsid()
    subprocess.Popen(["/bin/sleep", sys.argv[1]])
    os._exit(0)
os.wait()
time.sleep(1000)
"""


@pytest.mark.parametrize("grouped", [True, False])
async def test_every_process_of_a_start_is_found_and_no_other(
    stand: Stand, grouped: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another service, and a stranger with the same command line, are not among them."""
    if not grouped:
        monkeypatch.setattr(processtree, "find_instance_cgroup", lambda *_: ControlGroup([]))
    stand.launch()
    client = await stand.client()
    held = await client.start("web", stand.request(sys.executable, "-c", FAMILY, stand.number))
    other = await client.start(
        "other", stand.request("/bin/sleep", stand.number, log=str(stand.log("other")))
    )
    stranger = stand.stranger()

    def shells() -> list[int]:
        return procfs.find_live_processes(lambda each: each.ppid == held.pid)

    try:
        await eventually(
            lambda: len(stand.sleepers()) == 4 and len(shells()) == 1, "they do not run"
        )
        found = await asyncio.to_thread(lambda: list(iter_instance_pids(held.pid, held.start_id)))
        assert found[0] == held.pid
        assert sorted(found) == sorted(
            {held.pid, *shells(), *stand.sleepers()} - {other.pid, stranger.pid}
        )
        assert list(iter_instance_pids(other.pid, other.start_id)) == [other.pid]
    finally:
        stranger.kill()
        stranger.wait()


async def test_an_ended_start_has_no_processes(stand: Stand) -> None:
    """Its main process is a zombie until the holder forgets it."""
    stand.launch()
    client = await stand.client()
    held = await client.start("web", stand.sleeper())
    await client.signal("web", held.start_id, signal.SIGKILL)
    await eventually(lambda: not procfs.is_alive(held.pid), "it lives")
    assert list(iter_instance_pids(held.pid, held.start_id)) == []
