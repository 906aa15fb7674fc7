"""What ended processes leave behind: what is said of it, and what it costs to find it where there
are no control groups.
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
from tests.support.supervisor.real_holder import Stand, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

DAEMON = """
import os, sys, time
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
os.execv("/bin/sleep", ["/bin/sleep", sys.argv[1]])
"""
FILTER = (
    "import os, subprocess, sys; subprocess.Popen(['/bin/sleep', sys.argv[1]], "
    "stdin=subprocess.PIPE); os._exit(0)"
)


async def ends(client: HolderClient, count: int) -> dict[str, Exited]:
    """The next so many ends, by service."""
    found: dict[str, Exited] = {}
    async with asyncio.timeout(60):
        async for event in client.events():
            if isinstance(event, Exited):
                found[event.service] = event
            if len(found) == count:
                break
    return found


async def test_a_process_that_forks_and_ends_while_its_group_is_read_hides_nothing() -> None:
    ended = await asyncio.create_subprocess_exec("true")
    await ended.wait()
    group = SimpleNamespace(pids=iter([[ended.pid], [os.getpid()]]).__next__)
    assert ChildProcess.find_leftovers(SimpleNamespace(cgroup=group)) == [os.getpid()]


@pytest.mark.parametrize("grouped", [True, False])
async def test_a_program_that_daemonizes_is_told_apart_from_one_that_ends(
    stand: Stand, grouped: bool
) -> None:
    """It ended well and unasked, and what it had just started goes on. A crash with children that
    it leaves is a crash.
    """
    stand.launch(grouped=grouped)
    client = await stand.client()
    scripts = {
        "setsid": f"setsid /bin/sleep {stand.number} & exit 0",
        "shell": f"/bin/sleep {stand.number} & exit 0",
        "crash": f"/bin/sleep {stand.number} & exit 1",
        "killed": f"setsid /bin/sleep {stand.number} & kill -9 $$",
        "done": "exit 0",
    }
    programs = {"daemon": DAEMON, "filter": FILTER}
    for name, script in scripts.items():
        await client.start(name, stand.shell(script, log=str(stand.log(name))))
    for name, program in programs.items():
        await client.start(
            name,
            stand.request(sys.executable, "-c", program, stand.number, log=str(stand.log(name))),
        )
    told = await ends(client, len(scripts) + len(programs))
    assert {
        name
        for name, event in told.items()
        if (event.cause, event.cause_code) == (BACKGROUND_MESSAGE, "background")
    } == {
        "setsid",
        "shell",
        "daemon",
    }
    assert {
        name: event.cause for name, event in told.items() if event.cause != BACKGROUND_MESSAGE
    } == dict.fromkeys(("crash", "killed", "done", "filter"), "")
    for event in told.values():
        await client.forget(event.service, event.start_id)
    assert stand.sleepers() == []


@pytest.mark.parametrize("grouped", [True, False])
async def test_a_program_that_was_asked_to_end_has_not_gone_to_the_background(
    stand: Stand, grouped: bool
) -> None:
    """Its children may need a moment longer."""
    stand.launch(grouped=grouped)
    client = await stand.client()
    ready = stand.state / "ready"
    script = (
        f"trap 'exit 0' TERM; (trap '' TERM; touch {ready}; exec /bin/sleep {stand.number}) & wait"
    )
    held = await client.start("web", stand.shell(script))
    await eventually(ready.exists, "it does not run")
    assert await client.signal("web", held.start_id, signal.SIGTERM)
    told = (await ends(client, 1))["web"]
    assert (told.code, told.cause) == (0, "")


def reads(stand: Stand) -> list[str]:
    """The processes that the holder has read, in /proc."""
    return (stand.state / "reads").read_text().split()


@pytest.mark.parametrize("leaves", ["nothing", "orphans"])
async def test_many_ends_at_once_read_each_process_of_the_host_once(
    stand: Stand, leaves: str
) -> None:
    """It happens in the thread that drains the logs, so it must not take longer for each service
    that ends beside others.
    """
    stand.launch(grouped=False)
    client = await stand.client()
    child = f"setsid /bin/sleep {stand.number} & " if leaves == "orphans" else ""
    names = [f"web{number}" for number in range(25)]
    held = [
        await client.start(
            name, stand.shell(f"{child}exec /bin/sleep {stand.number}", log=str(stand.log(name)))
        )
        for name in names
    ]
    await eventually(
        lambda: len(stand.sleepers()) == len(names) * (2 if child else 1), "they do not run"
    )
    for each in held:
        assert await client.signal(each.service, each.start_id, signal.SIGKILL)
    told = await ends(client, len(names))
    assert len(stand.sleepers()) == (len(names) if child else 0), (
        "what was left is not touched until it is forgotten"
    )
    for left, event in enumerate(told.values(), 1):
        await client.forget(event.service, event.start_id)
        assert len(stand.sleepers()) == (len(names) - left if child else 0), (
            "only what this one left is killed"
        )
    found = reads(stand)
    assert bool(found) == bool(child), "nothing is read where nothing was left"
    assert len(found) <= 2 * len(set(found)), "again only those that were in the middle of an exec"


async def test_adopted_services_share_the_looks_as_well(stand: Stand) -> None:
    """Their orphans went to init: nothing but a look at all processes finds them. And one that has
    left something stays one start.
    """
    stand.launch(grouped=False)
    client = await stand.client()
    names = [f"web{number}" for number in range(10)]
    script = f"setsid /bin/sleep {stand.number} & exec /bin/sleep {stand.number}"
    held = [
        await client.start(name, stand.shell(script, log=str(stand.log(name)))) for name in names
    ]
    await eventually(lambda: len(stand.sleepers()) == 2 * len(names), "they do not run")
    stand.kill_holder()
    stand.launch(grouped=False)
    client = await stand.client()
    for each in held:
        assert await client.signal(each.service, each.start_id, signal.SIGKILL)
    await ends(client, len(names))
    again = [
        await client.start(
            name, stand.shell(f"exec /bin/sleep {stand.number}", log=str(stand.log(name)))
        )
        for name in names
    ]
    assert sorted(stand.sleepers()) == sorted(each.pid for each in again)
    found = reads(stand)
    assert len(found) <= 2 * len(set(found)), "again only those that were in the middle of an exec"


async def test_a_daemon_is_found_at_every_stage_of_its_start_without_cgroups(stand: Stand) -> None:
    """The search of /proc races with the daemon's forks, exits and execs."""
    stand.launch(grouped=False)
    client = await stand.client()
    causes = []
    for turn in range(150):
        script = f"{'setsid --fork ' * (1 + turn % 3)}/bin/sleep {stand.number}"
        await client.start("daemon", stand.shell(script))
        (event,) = (await ends(client, 1)).values()
        causes.append(event.cause_code)
        await client.forget(event.service, event.start_id)
    assert (causes.count("background"), stand.sleepers()) == (len(causes), [])
