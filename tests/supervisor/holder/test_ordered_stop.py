"""A planned stop reaches a program before its children, however the run hook has started it."""

from __future__ import annotations

import asyncio
import signal
import sys

import pytest

from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.protocol import CauseCode
from tests.support.supervisor.real_holder import HolderHarness, eventually
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

# The worker waits for its task, which any signal would end. The task ends after the signal.
WORKER = """
import os, signal, sys, time
def note(text):
    print(text, flush=True)
    with open(sys.argv[1], "a") as notes:
        notes.write(text + "\\n")
if (task := os.fork()) == 0:
    while not os.path.exists(sys.argv[1]) or "signal" not in open(sys.argv[1]).read():
        time.sleep(0.01)
    time.sleep(0.3)
    note("done")
    os._exit(0)
signal.signal(int(sys.argv[2]), lambda *_: note("signal"))
note("started")
os.waitpid(task, 0)
note("exit")
"""
RUN_HOOKS = {
    "exec": "exec {worker}",
    "foreground": "{worker}; true",
    "nested": "sh -c '{worker}; true'; true",
    "background": "{worker} & wait",
    "pipeline": "{worker} | cat",
    "cleanup trap": "trap true EXIT TERM; {worker}; true",
    "forwarding trap": "trap 'sleep 0.1; kill -{signal} $pid; wait' TERM INT QUIT; "
    "{worker} & pid=$!; wait",
    "wrapper program": "exec {python} -c 'import subprocess, sys; subprocess.run(sys.argv[1:])' "
    "{worker}",
}


async def wait_for_exit(client: HolderClient) -> Exited:
    async with asyncio.timeout(DEADLINE_S):
        event = await anext(client.events())
    assert isinstance(event, Exited)
    return event


async def stop_worker(harness: HolderHarness, shell: str, hook: str, signum: int) -> list[str]:
    """Stop the worker, and return what it has noted by the time its exit is reported."""
    notes, program = harness.state_dir / "notes", harness.state_dir / "worker.py"
    program.write_text(WORKER)
    worker = f"{sys.executable} {program} {notes} {int(signum)}"
    script = hook.format(worker=worker, python=sys.executable, signal=int(signum))
    client = await harness.client()
    held = await client.start("web", harness.request(shell, "-c", script))
    await eventually(lambda: "started" in notes.read_text(), "the worker runs")
    await client.stop("web", held.start_id, signum)
    await client.stop("web", held.start_id, signum)  # A new supervisor repeats the request.
    event = await wait_for_exit(client)
    assert not event.cause_code
    return notes.read_text().split()


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
@pytest.mark.parametrize("hook", RUN_HOOKS)
async def test_worker_gets_one_signal_and_finishes_its_task(
    harness: HolderHarness, shell: str, hook: str
) -> None:
    harness.launch(use_cgroups=shell == "/bin/sh")
    notes = await stop_worker(harness, shell, RUN_HOOKS[hook], signal.SIGTERM)
    assert notes == ["started", "signal", "done", "exit"]


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
@pytest.mark.parametrize("hook", ["foreground", "background"])
@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGQUIT])
async def test_other_stop_signals_pass_a_shell_that_ignores_or_defers_them(
    harness: HolderHarness, shell: str, hook: str, signum: int
) -> None:
    harness.launch()
    notes = await stop_worker(harness, shell, f"ulimit -c 0; {RUN_HOOKS[hook]}", signum)
    assert notes == ["started", "signal", "done", "exit"]


@pytest.mark.parametrize("use_cgroups", [True, False])
@pytest.mark.parametrize("ending", ["wait", "trap '' TERM; wait"])
async def test_processes_that_must_be_killed_are_named(
    harness: HolderHarness, use_cgroups: bool, ending: str
) -> None:
    harness.launch(use_cgroups=use_cgroups)
    client = await harness.client()
    stubborn = f"(trap '' TERM; exec setsid /bin/sleep {harness.sleep_arg})"
    held = await client.start("web", harness.shell_request(f"{stubborn} & {ending}"))
    await eventually(lambda: bool(harness.list_sleeper_pids()), "the child runs")
    (pid,) = harness.list_sleeper_pids()
    await client.stop("web", held.start_id, signal.SIGTERM)
    await asyncio.sleep(0.2)
    assert [process.running for process in await client.list()] == [True]
    await client.signal("web", held.start_id, signal.SIGKILL)
    event = await wait_for_exit(client)
    assert event.was_caused_by(CauseCode.STOP_TIMED_OUT)
    assert str(pid) in event.cause
    await client.forget("web", held.start_id)
    assert harness.list_sleeper_pids() == []
