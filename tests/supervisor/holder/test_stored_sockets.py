"""Tests for the holder's part in zero-downtime updates: stored sockets and instance promotion.

The holder is the parent process of all services. During an update, the new instance runs as
`web._next` until `promote()` renames it to `web` and the old instance to `web._former`.
"""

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
from tests.support.supervisor.real_holder import HolderHarness

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

PID_SERVER = """
import os, socket
assert os.environ["LISTEN_PID"] == str(os.getpid())
assert os.environ["LISTEN_FDS"] == "1"
while True:
    connection, _ = socket.socket(fileno=os.dup(3)).accept()
    connection.sendall(str(os.getpid()).encode())
    connection.close()
"""


def open_listener() -> socket.socket:
    return socket.create_server(("127.0.0.1", 0), reuse_port=True)


def make_server_request(harness: HolderHarness) -> StartRequest:
    return harness.request("/usr/bin/env", "python3", "-c", PID_SERVER, listen=True)


async def fetch_pid(port: int) -> int:
    """Return the PID of the process that responds on `port`."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    async with asyncio.timeout(20):
        response = await reader.read()
    writer.close()
    return int(response)


async def store_sockets(harness: HolderHarness, service: str, **sockets: socket.socket) -> None:
    await asyncio.to_thread(holder_sockets.store_sockets, harness.socket, service, sockets)


async def test_connection_is_queued_until_the_service_restarts(harness: HolderHarness) -> None:
    """The holder keeps the listening socket open while no process is running."""
    harness.launch()
    client = await harness.client()
    with open_listener() as listener:
        port = listener.getsockname()[1]
        await store_sockets(harness, "web", http=listener)
    first = await client.start("web", make_server_request(harness))
    assert await fetch_pid(port) == first.pid
    await client.signal("web", first.start_id, signal.SIGKILL)
    await wait_for_exit(client, first.start_id)
    async with asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(fetch_pid(port))
        await client.forget("web", first.start_id)
        second = await client.start("web", make_server_request(harness))
    assert waiting.result() == second.pid
    # Storing no sockets releases the stored one.
    await store_sockets(harness, "web")
    await client.signal("web", second.start_id, signal.SIGKILL)
    await wait_for_exit(client, second.start_id)
    with pytest.raises(ConnectionRefusedError):
        await fetch_pid(port)


async def test_restarted_holder_recovers_sockets_from_a_running_process(
    harness: HolderHarness,
) -> None:
    """Recovery works even if the process has moved the sockets to other descriptors."""
    harness.launch()
    client = await harness.client()
    with open_listener() as listener, open_listener() as second:
        port = listener.getsockname()[1]
        await store_sockets(harness, "web", http=listener, admin=second)
    move_fds = "import os; os.dup2(4, 20); os.close(4); os.environ['LISTEN_FDS'] = '1'"
    first = await client.start(
        "web", harness.request("/usr/bin/env", "python3", "-c", move_fds + PID_SERVER, listen=True)
    )
    assert await fetch_pid(port) == first.pid
    harness.kill_holder()
    harness.launch()
    client = await harness.client()
    await client.signal("web", first.start_id, signal.SIGKILL)
    await wait_for_exit(client, first.start_id)
    stored = await asyncio.to_thread(holder_sockets.fetch_sockets_by_address, harness.socket, "web")
    assert [*stored] == ["http", "admin"]
    with stored["http"], stored["admin"]:
        assert stored["http"].getsockname()[1] == port


async def wait_for_exit(client: HolderClient, start_id: str) -> str:
    """Wait for a process to exit and return its service name."""
    async for event in client.events():
        if isinstance(event, Exited) and event.start_id == start_id:
            return event.service
    raise AssertionError("the holder is gone")


async def list_pids(client: HolderClient) -> dict[str, int]:
    return {process.service: process.pid for process in await client.list()}


async def test_promote_renames_both_instances(harness: HolderHarness) -> None:
    """Sockets and exit events follow the new names, even if the holder is killed midway."""
    harness.launch()
    client = await harness.client()
    old = await client.start("web", harness.request("/bin/sleep", harness.sleep_arg))
    with open_listener() as listener:
        await store_sockets(harness, "web._next", http=listener)
    new = await client.start("web._next", make_server_request(harness))
    with pytest.raises(ServiceError, match="the holder has no process named web"):
        await client.promote("web", by="web._other", former="web._former")
    stale = await client.start("web._former", harness.request("/bin/true"))
    await wait_for_exit(client, stale.start_id)  # An exited instance must not block promotion.
    await client.promote("web", by="web._next", former="web._former")
    assert await list_pids(client) == {"web": new.pid, "web._former": old.pid}
    stored = await asyncio.to_thread(holder_sockets.fetch_sockets_by_address, harness.socket, "web")
    assert [*stored] == ["http"]
    stored["http"].close()
    await client.signal("web._former", old.start_id, signal.SIGKILL)
    assert await wait_for_exit(client, old.start_id) == "web._former"
    # Simulate a holder that was killed between updating the two records.
    copy = harness.state_dir / "held" / "web._next.json"
    copy.write_bytes(
        (harness.state_dir / "held" / "web.json")
        .read_bytes()
        .replace(b'"service": "web"', b'"service": "web._next"')
    )
    assert harness.holder is not None
    os.kill(harness.holder.pid, signal.SIGKILL)
    harness.holder.wait()
    harness.launch()
    client = await harness.client()
    assert (await list_pids(client))["web"] == new.pid
    assert not copy.exists()


async def test_concurrent_socket_requests_all_succeed(harness: HolderHarness) -> None:
    """The holder accepts few connections, and an unanswered request would hang a service's
    start.
    """
    harness.launch()
    await harness.client()
    names = [f"web{number}" for number in range(20 * HOLDER_CONNECTIONS)]
    with ThreadPoolExecutor(len(names)) as threads:
        assert list(
            threads.map(partial(holder_sockets.fetch_sockets_by_address, harness.socket), names)
        ) == [{}] * len(names)


async def test_stored_socket_is_released_if_the_new_process_does_not_use_it(
    harness: HolderHarness,
) -> None:
    """A new release may bind the port itself although the previous release inherited the socket."""
    harness.launch()
    client = await harness.client()
    with open_listener() as listener:
        port = listener.getsockname()[1]
        await store_sockets(harness, "web", http=listener)
    await client.start("web", harness.sleeper_request())
    socket.create_server(("127.0.0.1", port)).close()  # This fails if the port is still in use.


async def test_promote_closes_the_sockets_of_a_crashed_instance(
    harness: HolderHarness,
) -> None:
    """Otherwise, the stale socket would receive connections and keep the port in use after a
    stop.
    """
    harness.launch()
    client = await harness.client()
    with open_listener() as crashed, open_listener() as earlier:
        port = crashed.getsockname()[1]
        await store_sockets(harness, "web", http=crashed)
        await store_sockets(harness, "web._former", http=earlier)
    await client.start("web._former", make_server_request(harness))
    # Roll back from the crashed instance to the old one.
    await client.promote("web", by="web._former", former="web._next")
    socket.create_server(("127.0.0.1", port)).close()  # This fails if the port is still in use.


async def test_renamed_instance_is_found_by_its_start_id(harness: HolderHarness) -> None:
    """The supervisor uses the old name until it receives the response to `promote`."""
    harness.launch()
    client = await harness.client()
    await client.start("web", harness.sleeper_request())
    new = await client.start("web._next", harness.sleeper_request())
    await client.promote("web", by="web._next", former="web._former")
    # The start ID is not accepted under the name of an unrelated service.
    assert not await client.signal("shop", new.start_id, signal.SIGKILL)
    assert await client.signal("web._next", new.start_id, signal.SIGKILL)
    await wait_for_exit(client, new.start_id)
    await client.forget("web._next", new.start_id)
    assert [*await list_pids(client)] == ["web._former"]
