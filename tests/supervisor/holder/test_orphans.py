"""Tests for detecting processes that outlive their service, with and without cgroups.

The holder, the parent process of all services, scans /proc if cgroups are unavailable. It kills
leftover processes when the client calls `forget()`.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from types import SimpleNamespace

import pytest

from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.process import BACKGROUND_MESSAGE, ChildProcess
from tests.support.supervisor.real_holder import HolderHarness, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

DAEMON = """
import os, sys, time
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
os.execv("/bin/sleep", ["/bin/sleep", sys.argv[1]])
"""
# This program leaves a child that reads from its pipe, like a log filter. That is not a daemon.
FILTER = (
    "import os, subprocess, sys; subprocess.Popen(['/bin/sleep', sys.argv[1]], "
    "stdin=subprocess.PIPE); os._exit(0)"
)


async def wait_for_exits(client: HolderClient, count: int) -> dict[str, Exited]:
    """Wait for `count` exit events and return them by service name."""
    exits: dict[str, Exited] = {}
    async with asyncio.timeout(60):
        async for event in client.events():
            if isinstance(event, Exited):
                exits[event.service] = event
            if len(exits) == count:
                break
    return exits


async def test_fork_and_exit_during_a_cgroup_read_does_not_hide_the_child() -> None:
    ended = await asyncio.create_subprocess_exec("true")
    await ended.wait()
    # The first read of the cgroup lists only the exited parent. The second lists the live child,
    # for which this process stands in.
    group = SimpleNamespace(pids=iter([[ended.pid], [os.getpid()]]).__next__)
    assert ChildProcess.find_leftovers(SimpleNamespace(cgroup=group)) == [os.getpid()]


@pytest.mark.parametrize("use_cgroups", [True, False])
async def test_daemonizing_is_distinguished_from_exiting(
    harness: HolderHarness, use_cgroups: bool
) -> None:
    """A program has daemonized if it exits with 0 on its own and leaves a new child running."""
    harness.launch(use_cgroups=use_cgroups)
    client = await harness.client()
    scripts = {
        "setsid": f"setsid /bin/sleep {harness.sleep_arg} & exit 0",
        "shell": f"/bin/sleep {harness.sleep_arg} & exit 0",
        "crash": f"/bin/sleep {harness.sleep_arg} & exit 1",
        "killed": f"setsid /bin/sleep {harness.sleep_arg} & kill -9 $$",
        "done": "exit 0",
    }
    programs = {"daemon": DAEMON, "filter": FILTER}
    for name, script in scripts.items():
        await client.start(name, harness.shell_request(script, log=str(harness.log(name))))
    for name, program in programs.items():
        await client.start(
            name,
            harness.request(
                sys.executable, "-c", program, harness.sleep_arg, log=str(harness.log(name))
            ),
        )
    exits = await wait_for_exits(client, len(scripts) + len(programs))
    assert {
        name
        for name, event in exits.items()
        if (event.cause, event.cause_code) == (BACKGROUND_MESSAGE, "background")
    } == {
        "setsid",
        "shell",
        "daemon",
    }
    assert {
        name: event.cause for name, event in exits.items() if event.cause != BACKGROUND_MESSAGE
    } == dict.fromkeys(("crash", "killed", "done", "filter"), "")
    for event in exits.values():
        await client.forget(event.service, event.start_id)
    assert harness.list_sleeper_pids() == []


@pytest.mark.parametrize("use_cgroups", [True, False])
async def test_requested_exit_is_not_reported_as_daemonizing(
    harness: HolderHarness, use_cgroups: bool
) -> None:
    """Child processes may take longer to stop than their parent."""
    harness.launch(use_cgroups=use_cgroups)
    client = await harness.client()
    ready = harness.state_dir / "ready"
    script = (
        f"trap 'exit 0' TERM; (trap '' TERM; touch {ready}; "
        f"exec /bin/sleep {harness.sleep_arg}) & wait"
    )
    started = await client.start("web", harness.shell_request(script))
    await eventually(ready.exists, "the service is running")
    assert await client.signal("web", started.start_id, signal.SIGTERM)
    event = (await wait_for_exits(client, 1))["web"]
    assert (event.code, event.cause) == (0, "")


def list_scanned_pids(harness: HolderHarness) -> list[str]:
    """Return the PIDs that the holder has inspected in /proc."""
    return (harness.state_dir / "reads").read_text().split()


@pytest.mark.parametrize("leaves", ["nothing", "orphans"])
async def test_simultaneous_exits_share_one_proc_scan(harness: HolderHarness, leaves: str) -> None:
    """The scan blocks log draining, so its cost must not grow with the number of exiting
    services.
    """
    harness.launch(use_cgroups=False)
    client = await harness.client()
    child = f"setsid /bin/sleep {harness.sleep_arg} & " if leaves == "orphans" else ""
    names = [f"web{number}" for number in range(25)]
    started = [
        await client.start(
            name,
            harness.shell_request(
                f"{child}exec /bin/sleep {harness.sleep_arg}", log=str(harness.log(name))
            ),
        )
        for name in names
    ]
    await eventually(
        lambda: len(harness.list_sleeper_pids()) == len(names) * (2 if child else 1),
        "all processes are running",
    )
    for process in started:
        assert await client.signal(process.service, process.start_id, signal.SIGKILL)
    exits = await wait_for_exits(client, len(names))
    assert len(harness.list_sleeper_pids()) == (len(names) if child else 0), (
        "orphans must survive until forget()"
    )
    for forgotten_count, event in enumerate(exits.values(), 1):
        await client.forget(event.service, event.start_id)
        assert len(harness.list_sleeper_pids()) == (len(names) - forgotten_count if child else 0), (
            "only this service's orphan may be killed"
        )
    scanned_pids = list_scanned_pids(harness)
    assert bool(scanned_pids) == bool(child), "/proc must be scanned only if there are orphans"
    assert len(scanned_pids) <= 2 * len(set(scanned_pids)), (
        "only processes in mid-exec may be reread"
    )


async def test_adopted_services_share_one_proc_scan(harness: HolderHarness) -> None:
    """Orphans of adopted services are reparented to init, so only a full scan finds them."""
    harness.launch(use_cgroups=False)
    client = await harness.client()
    names = [f"web{number}" for number in range(10)]
    script = f"setsid /bin/sleep {harness.sleep_arg} & exec /bin/sleep {harness.sleep_arg}"
    started = [
        await client.start(name, harness.shell_request(script, log=str(harness.log(name))))
        for name in names
    ]
    await eventually(
        lambda: len(harness.list_sleeper_pids()) == 2 * len(names), "all processes are running"
    )
    harness.kill_holder()
    harness.launch(use_cgroups=False)
    client = await harness.client()
    for process in started:
        assert await client.signal(process.service, process.start_id, signal.SIGKILL)
    await wait_for_exits(client, len(names))
    restarted = [
        await client.start(
            name,
            harness.shell_request(
                f"exec /bin/sleep {harness.sleep_arg}", log=str(harness.log(name))
            ),
        )
        for name in names
    ]
    assert sorted(harness.list_sleeper_pids()) == sorted(process.pid for process in restarted)
    scanned_pids = list_scanned_pids(harness)
    assert len(scanned_pids) <= 2 * len(set(scanned_pids)), (
        "only processes in mid-exec may be reread"
    )


async def test_a_daemon_is_found_at_every_stage_of_its_start_without_cgroups(
    harness: HolderHarness,
) -> None:
    """The search of /proc races with the daemon's forks, exits and execs."""
    harness.launch(use_cgroups=False)
    client = await harness.client()
    causes = []
    for turn in range(150):
        script = f"{'setsid --fork ' * (1 + turn % 3)}/bin/sleep {harness.sleep_arg}"
        await client.start("daemon", harness.shell_request(script))
        (event,) = (await wait_for_exits(client, 1)).values()
        causes.append(event.cause_code)
        await client.forget(event.service, event.start_id)
    # Every exit is recognized as daemonizing ("background"), and every daemon has been killed.
    assert (causes.count("background"), harness.list_sleeper_pids()) == (len(causes), [])
