"""The holder keeps listening sockets for services, and exchanges the names of two processes."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from steadlib.errors import ServiceError
from supervisor.holder.client import holder_sockets
from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.protocol import StartRequest
from supervisor.holder.server import HOLDER_CONNECTIONS
from tests.support.supervisor.real_holder import Stand

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

ANSWERS = """
import os, socket
assert os.environ["LISTEN_PID"] == str(os.getpid())
assert os.environ["LISTEN_FDS"] == "1"
while True:
    connection, _ = socket.socket(fileno=os.dup(3)).accept()
    connection.sendall(str(os.getpid()).encode())
    connection.close()
"""


def listening() -> socket.socket:
    return socket.create_server(("127.0.0.1", 0), reuse_port=True)


def program(stand: Stand) -> StartRequest:
    return stand.request("/usr/bin/env", "python3", "-c", ANSWERS, listen=True)


async def answer(port: int) -> int:
    """The pid of the process that answers there."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    async with asyncio.timeout(20):
        said = await reader.read()
    writer.close()
    return int(said)


async def keep(stand: Stand, service: str, **sockets: socket.socket) -> None:
    await asyncio.to_thread(holder_sockets.store_sockets, stand.socket, service, sockets)


async def test_a_connection_waits_for_the_next_process(stand: Stand) -> None:
    """The socket stays open while the process is away, and in the next image of the holder."""
    stand.launch()
    client = await stand.client()
    with listening() as opened:
        port = opened.getsockname()[1]
        await keep(stand, "web", http=opened)
    first = await client.start("web", program(stand))
    assert await answer(port) == first.pid
    await client.signal("web", first.start_id, signal.SIGKILL)
    await end_of(client, first.start_id)
    async with asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(answer(port))
        await client.forget("web", first.start_id)
        second = await client.start("web", program(stand))
    assert waiting.result() == second.pid
    await keep(stand, "web")
    await client.signal("web", second.start_id, signal.SIGKILL)
    await end_of(client, second.start_id)
    with pytest.raises(ConnectionRefusedError):
        await answer(port)


async def test_the_next_holder_keeps_the_sockets_of_a_running_process(stand: Stand) -> None:
    """Also of one that has moved them to other descriptors."""
    stand.launch()
    client = await stand.client()
    with listening() as opened, listening() as second:
        port = opened.getsockname()[1]
        await keep(stand, "web", http=opened, admin=second)
    moves = "import os; os.dup2(4, 20); os.close(4); os.environ['LISTEN_FDS'] = '1'"
    first = await client.start(
        "web", stand.request("/usr/bin/env", "python3", "-c", moves + ANSWERS, listen=True)
    )
    assert await answer(port) == first.pid
    stand.kill_holder()
    stand.launch()
    client = await stand.client()
    await client.signal("web", first.start_id, signal.SIGKILL)
    await end_of(client, first.start_id)
    kept = await asyncio.to_thread(holder_sockets.fetch_sockets_by_address, stand.socket, "web")
    assert [*kept] == ["http", "admin"]
    with kept["http"], kept["admin"]:
        assert kept["http"].getsockname()[1] == port


async def end_of(client: HolderClient, start_id: str) -> str:
    """The name under which it was held."""
    async for event in client.events():
        if isinstance(event, Exited) and event.start_id == start_id:
            return event.service
    raise AssertionError("the holder is gone")


async def held(client: HolderClient) -> dict[str, int]:
    return {each.service: each.pid for each in await client.list()}


async def test_two_processes_exchange_their_names(stand: Stand) -> None:
    """Their sockets and their ends go with them, also when a holder is killed in between."""
    stand.launch()
    client = await stand.client()
    old = await client.start("web", stand.request("/bin/sleep", stand.number))
    with listening() as opened:
        await keep(stand, "web._next", http=opened)
    new = await client.start("web._next", program(stand))
    with pytest.raises(ServiceError, match="the holder has no process named web"):
        await client.promote("web", by="web._other", former="web._former")
    left = await client.start("web._former", stand.request("/bin/true"))
    await end_of(client, left.start_id)  # a copy that nobody has forgotten is not in the way
    await client.promote("web", by="web._next", former="web._former")
    assert await held(client) == {"web": new.pid, "web._former": old.pid}
    kept = await asyncio.to_thread(holder_sockets.fetch_sockets_by_address, stand.socket, "web")
    assert [*kept] == ["http"]
    kept["http"].close()
    await client.signal("web._former", old.start_id, signal.SIGKILL)
    assert await end_of(client, old.start_id) == "web._former"
    # as a holder leaves it that was killed between the two records
    copy = stand.state / "held" / "web._next.json"
    copy.write_bytes(
        (stand.state / "held" / "web.json")
        .read_bytes()
        .replace(b'"service": "web"', b'"service": "web._next"')
    )
    assert stand.holder is not None
    os.kill(stand.holder.pid, signal.SIGKILL)
    stand.holder.wait()
    stand.launch()
    client = await stand.client()
    assert (await held(client))["web"] == new.pid
    assert not copy.exists()


async def test_many_services_ask_for_their_sockets_at_once(stand: Stand) -> None:
    """The holder has few connections, and a start without an answer would never end."""
    stand.launch()
    await stand.client()
    names = [f"web{number}" for number in range(20 * HOLDER_CONNECTIONS)]
    with ThreadPoolExecutor(len(names)) as threads:
        assert list(
            threads.map(partial(holder_sockets.fetch_sockets_by_address, stand.socket), names)
        ) == [{}] * len(names)


async def test_a_process_without_sockets_may_open_the_port_itself(stand: Stand) -> None:
    """The release before it got the socket from the holder."""
    stand.launch()
    client = await stand.client()
    with listening() as opened:
        port = opened.getsockname()[1]
        await keep(stand, "web", http=opened)
    await client.start("web", stand.sleeper())
    socket.create_server(("127.0.0.1", port)).close()


async def test_sockets_of_a_forgotten_copy_are_closed_when_another_gets_its_name(
    stand: Stand,
) -> None:
    """The next copy has crashed while it served. Its socket would get connections, and keep the
    port in use after a stop.
    """
    stand.launch()
    client = await stand.client()
    with listening() as crashed, listening() as earlier:
        port = crashed.getsockname()[1]
        await keep(stand, "web", http=crashed)
        await keep(stand, "web._former", http=earlier)
    await client.start("web._former", program(stand))
    await client.promote("web", by="web._former", former="web._next")
    socket.create_server(("127.0.0.1", port)).close()


async def test_a_copy_is_found_by_its_start_when_its_name_has_just_changed(stand: Stand) -> None:
    """The supervisor asks under the old name until it has the answer to `promote`."""
    stand.launch()
    client = await stand.client()
    await client.start("web", stand.sleeper())
    new = await client.start("web._next", stand.sleeper())
    await client.promote("web", by="web._next", former="web._former")
    assert not await client.signal("shop", new.start_id, signal.SIGKILL)
    assert await client.signal("web._next", new.start_id, signal.SIGKILL)
    await end_of(client, new.start_id)
    await client.forget("web._next", new.start_id)
    assert [*await held(client)] == ["web._former"]
