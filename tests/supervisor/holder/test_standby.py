"""A program whose `bind(2)` the holder answers can bind sockets whatever happens to the holder."""

from __future__ import annotations

import asyncio
import os
import signal
import sys

import pytest

from steadlib.linux import procfs
from supervisor.holder.standby import PROCESS_NAME
from tests.support.supervisor.real_holder import Stand, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

# Closes all descriptors, as daemons do, and binds a socket for each byte that it adds to a file. An
# error ends it.
BINDS = """
import os, socket, sys, time
os.closerange(3, 1000)
while True:
    with socket.socket(type=socket.SOCK_DGRAM) as asking, open(sys.argv[1], "a") as count:
        asking.bind(("127.0.0.1", 0))
        count.write(".")
    time.sleep(0.005)
"""
# A holder that is killed after it has taken a call from the kernel, and before its answer.
DIES_IN_A_CALL = """
import os
from supervisor.holder import main, own_ports
holder = os.getpid()
own_ports.OwnPorts._enable_port_sharing = lambda *_: os.getpid() == holder and os.kill(holder, 9)
main.main()
"""


async def start(stand: Stand) -> None:
    (stand.state / "count").touch()
    client = await stand.client()
    await client.start(
        "web",
        stand.request(
            sys.executable, "-S", "-c", BINDS, str(stand.state / "count"), own_ports="web"
        ),
    )


async def binds(stand: Stand) -> None:
    count = stand.state / "count"
    before = count.stat().st_size
    await eventually(lambda: count.stat().st_size > before + 3, "it binds sockets")


def standbys(stand: Stand) -> list[int]:
    def is_one(found: procfs.Stat) -> bool:
        return procfs.read_proc_file(
            f"/proc/{found.pid}/comm"
        ).strip() == PROCESS_NAME and stand.token.encode() in procfs.read_environment(found.pid)

    return procfs.find_live_processes(is_one)


async def test_a_program_binds_without_a_holder_and_with_the_next_one(stand: Stand) -> None:
    """One standby serves all holders, and is replaced when it is killed."""
    stand.launch()
    await start(stand)
    (first,) = standbys(stand)
    stand.kill_holder()
    await binds(stand)
    stand.launch()
    await stand.client()
    await binds(stand)
    assert standbys(stand) == [first]
    os.kill(first, signal.SIGKILL)
    await eventually(lambda: standbys(stand) not in ([], [first]), "another standby runs")
    await stand.client()  # the holder has given it the descriptors by now
    stand.kill_holder()
    await binds(stand)


async def test_a_call_that_a_killed_holder_had_taken_is_answered(stand: Stand) -> None:
    """The kernel gives each call out once."""
    holder = stand.launch(script=DIES_IN_A_CALL)
    await start(stand)
    assert await asyncio.to_thread(holder.wait, 20) == -signal.SIGKILL
    await binds(stand)


@pytest.mark.parametrize("holder_lives", [True, False])
async def test_the_standby_ends_with_the_last_program(stand: Stand, holder_lives: bool) -> None:
    stand.launch()
    client = await stand.client()
    await client.start("other", stand.sleeper())
    assert not standbys(stand)
    held = await client.start("web", stand.request("/bin/sleep", stand.number, own_ports="web"))
    assert standbys(stand)
    if not holder_lives:
        stand.kill_holder()
    os.kill(held.pid, signal.SIGKILL)
    if holder_lives:
        await eventually(lambda: not procfs.is_alive(held.pid), "it has ended")
        await client.start("web", stand.sleeper())
    await eventually(lambda: not standbys(stand), "the standby has ended")


async def test_a_standby_that_hangs_is_killed_and_calls_fail(stand: Stand) -> None:
    """They would wait for ever."""
    stand.launch()
    await start(stand)
    await binds(stand)
    (stopped,) = standbys(stand)
    os.kill(stopped, signal.SIGSTOP)
    stand.kill_holder()
    stand.launch(
        script=(
            "from supervisor.holder import main, standby\nstandby.HOLDER_STANDBY_S = 0.2\n"
            "main.main()"
        )
    )
    await stand.client()
    await eventually(
        lambda: "Function not implemented" in stand.log("web").read_text(), "its call fails"
    )
    assert "stead svc restart" in stand.said()
