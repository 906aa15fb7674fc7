"""Tests for the standby process, which handles intercepted bind(2) calls while the holder is down.

The holder, the parent process of all services, intercepts bind(2) so that instances can share
ports. The request field `own_ports` enables this for a service.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys

import pytest

from steadlib.linux import procfs
from supervisor.holder.standby import PROCESS_NAME
from tests.support.supervisor.real_holder import HolderHarness, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

# This script closes all descriptors, as daemons do, and binds sockets in a loop. It appends one
# byte to a file per bind and exits on any error.
BIND_LOOP_SCRIPT = """
import os, socket, sys, time
os.closerange(3, 1000)
while True:
    with socket.socket(type=socket.SOCK_DGRAM) as asking, open(sys.argv[1], "a") as count:
        asking.bind(("127.0.0.1", 0))
        count.write(".")
    time.sleep(0.005)
"""
# This holder kills itself after receiving an intercepted call and before responding.
DIES_IN_A_CALL = """
import os
from supervisor.holder import main, own_ports
holder = os.getpid()
own_ports.OwnPorts._enable_port_sharing = lambda *_: os.getpid() == holder and os.kill(holder, 9)
main.main()
"""


async def start_bind_loop(harness: HolderHarness) -> None:
    (harness.state_dir / "count").touch()
    client = await harness.client()
    await client.start(
        "web",
        harness.request(
            sys.executable,
            "-S",
            "-c",
            BIND_LOOP_SCRIPT,
            str(harness.state_dir / "count"),
            own_ports="web",
        ),
    )


async def wait_for_binds(harness: HolderHarness) -> None:
    count = harness.state_dir / "count"
    before = count.stat().st_size
    await eventually(lambda: count.stat().st_size > before + 3, "the service binds more sockets")


def list_standby_pids(harness: HolderHarness) -> list[int]:
    def is_standby(process: procfs.Stat) -> bool:
        return procfs.read_proc_file(
            f"/proc/{process.pid}/comm"
        ).strip() == PROCESS_NAME and harness.token.encode() in procfs.read_environment(process.pid)

    return procfs.find_live_processes(is_standby)


async def test_bind_works_during_and_after_a_holder_restart(harness: HolderHarness) -> None:
    """One standby serves all holders, and is replaced when it is killed."""
    harness.launch()
    await start_bind_loop(harness)
    (first,) = list_standby_pids(harness)
    harness.kill_holder()
    await wait_for_binds(harness)
    harness.launch()
    await harness.client()
    await wait_for_binds(harness)
    assert list_standby_pids(harness) == [first]
    os.kill(first, signal.SIGKILL)
    await eventually(
        lambda: list_standby_pids(harness) not in ([], [first]), "another standby runs"
    )
    await harness.client()  # The new standby has received the descriptors by now.
    harness.kill_holder()
    await wait_for_binds(harness)


async def test_call_received_by_a_killed_holder_still_completes(harness: HolderHarness) -> None:
    """The kernel delivers each intercepted call only once."""
    holder = harness.launch(script=DIES_IN_A_CALL)
    await start_bind_loop(harness)
    assert await asyncio.to_thread(holder.wait, 20) == -signal.SIGKILL
    await wait_for_binds(harness)


@pytest.mark.parametrize("holder_lives", [True, False])
async def test_standby_exits_with_the_last_intercepted_service(
    harness: HolderHarness, holder_lives: bool
) -> None:
    harness.launch()
    client = await harness.client()
    await client.start("other", harness.sleeper_request())
    assert not list_standby_pids(harness)
    held = await client.start(
        "web", harness.request("/bin/sleep", harness.sleep_arg, own_ports="web")
    )
    assert list_standby_pids(harness)
    if not holder_lives:
        harness.kill_holder()
    os.kill(held.pid, signal.SIGKILL)
    if holder_lives:
        await eventually(lambda: not procfs.is_alive(held.pid), "the service has exited")
        # Replace the exited process with one whose calls are not intercepted.
        await client.start("web", harness.sleeper_request())
    await eventually(lambda: not list_standby_pids(harness), "the standby has ended")


async def test_hung_standby_is_killed_and_calls_fail(harness: HolderHarness) -> None:
    """Otherwise, the calls would block forever."""
    harness.launch()
    await start_bind_loop(harness)
    await wait_for_binds(harness)
    (stopped,) = list_standby_pids(harness)
    os.kill(stopped, signal.SIGSTOP)
    harness.kill_holder()
    harness.launch(
        script=(
            "from supervisor.holder import main, standby\nstandby.HOLDER_STANDBY_S = 0.2\n"
            "main.main()"
        )
    )
    await harness.client()
    await eventually(
        # The kernel returns ENOSYS for an intercepted call that has no handler.
        lambda: "Function not implemented" in harness.log("web").read_text(),
        "bind() fails",
    )
    assert "stead svc restart" in harness.read_stderr()
