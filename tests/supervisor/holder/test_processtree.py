"""Tests for listing the processes of one service instance, with and without cgroups."""

from __future__ import annotations

import asyncio
import signal
import sys

import pytest

from steadlib.linux import procfs
from supervisor.holder import processtree
from supervisor.holder.cgroup import ControlGroup
from supervisor.holder.processtree import iter_instance_pids
from tests.support.supervisor.real_holder import HolderHarness, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

# This script starts a child, a grandchild and a daemonized process.
PROCESS_TREE_SCRIPT = """
import os, subprocess, sys, time
subprocess.Popen(["/bin/sh", "-c", f"/bin/sleep {sys.argv[1]} & wait"])
if not os.fork():
    os.setsid()
    subprocess.Popen(["/bin/sleep", sys.argv[1]])
    os._exit(0)
os.wait()
time.sleep(1000)
"""


@pytest.mark.parametrize("use_cgroups", [True, False])
async def test_exactly_the_processes_of_the_instance_are_listed(
    harness: HolderHarness, use_cgroups: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other services and unrelated processes with the same command line are excluded."""
    if not use_cgroups:
        monkeypatch.setattr(processtree, "find_instance_cgroup", lambda *_: ControlGroup([]))
    harness.launch()
    client = await harness.client()
    instance = await client.start(
        "web", harness.request(sys.executable, "-c", PROCESS_TREE_SCRIPT, harness.sleep_arg)
    )
    other = await client.start(
        "other", harness.request("/bin/sleep", harness.sleep_arg, log=str(harness.log("other")))
    )
    unrelated = harness.start_unrelated_process()

    def list_children() -> list[int]:
        return procfs.find_live_processes(lambda process: process.ppid == instance.pid)

    try:
        await eventually(
            # The four sleeps are the grandchild, the daemon, `other` and `unrelated`.
            lambda: len(harness.list_sleeper_pids()) == 4 and len(list_children()) == 1,
            "all processes are running",
        )
        pids = await asyncio.to_thread(
            lambda: list(iter_instance_pids(instance.pid, instance.start_id))
        )
        assert pids[0] == instance.pid
        assert sorted(pids) == sorted(
            {instance.pid, *list_children(), *harness.list_sleeper_pids()}
            - {other.pid, unrelated.pid}
        )
        assert list(iter_instance_pids(other.pid, other.start_id)) == [other.pid]
    finally:
        unrelated.kill()
        unrelated.wait()


async def test_exited_instance_has_no_processes(harness: HolderHarness) -> None:
    """The main process is still a zombie at this point and must not be listed."""
    harness.launch()
    client = await harness.client()
    instance = await client.start("web", harness.sleeper_request())
    await client.signal("web", instance.start_id, signal.SIGKILL)
    await eventually(lambda: not procfs.is_alive(instance.pid), "the process has exited")
    assert list(iter_instance_pids(instance.pid, instance.start_id)) == []
