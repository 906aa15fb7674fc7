"""Tests for determining whether a listening port belongs to a service, with real processes.

All processes from one start of a service share a start ID in their environment. Sockets of forked
workers and shared ports count as the service's own.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from steadlib.linux import procfs
from supervisor.model.lifecycle.port_owner import Owner
from supervisor.service.run.port_owner_lookup import (
    FoundOwner,
    PortOwnerLookup,
    find_listeners,
    find_own_listeners,
    search,
)

LISTENS = """
import os, socket, sys
family, host, port = (socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET), sys.argv[1], int(sys.argv[2])
server = socket.socket(family)
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
server.bind((host, port))
server.listen()
"""  # noqa: E501
WAITS = "print(server.getsockname()[1], flush=True)\nsys.stdin.read()\n"
FORKS = """
if os.fork():
    server.close()
    os.wait()
    sys.exit()
"""


@contextmanager
def run_server(
    program: str, start_id: str, host: str = "127.0.0.1", port: int = 0
) -> Iterator[tuple[int, int]]:
    """Run a Python program with the given start ID, and yield its PID and listening port."""
    environ = {**os.environ, procfs.START_ID_VARIABLE: start_id}
    process = subprocess.Popen(
        [sys.executable, "-c", program, host, str(port)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environ,
        start_new_session=True,
    )
    assert process.stdout is not None
    assert process.stdin is not None
    try:
        yield process.pid, int(process.stdout.readline())
    finally:
        process.stdin.close()
        process.stdout.close()
        process.wait()


@pytest.mark.parametrize(
    ("program", "host", "probed_host"),
    [
        (LISTENS + WAITS, "127.0.0.1", "127.0.0.1"),
        (LISTENS + FORKS + WAITS, "127.0.0.1", "127.0.0.1"),
        (LISTENS + WAITS, "::", "127.0.0.1"),
        (LISTENS + WAITS, "::", "::1"),
    ],
    ids=["itself", "a worker", "IPv6 for IPv4", "IPv6"],
)
def test_socket_of_any_service_process_belongs_to_service(
    program: str, host: str, probed_host: str
) -> None:
    with run_server(program, "own", host) as (pid, port):
        result = search((probed_host, port), pid, "own", service_pids=frozenset())
    assert (result.owner, result.reason) == (Owner.SERVICE, "")


def test_shared_port_belongs_to_both_services() -> None:
    """With SO_REUSEPORT, each service has its own socket."""
    with (
        run_server(LISTENS + WAITS, "one") as (one, port),
        run_server(LISTENS + WAITS, "two", port=port) as (two, _),
    ):
        for pid, start_id in ((one, "one"), (two, "two")):
            assert (
                search(("127.0.0.1", port), pid, start_id, service_pids=frozenset({one, two})).owner
                is Owner.SERVICE
            )


def test_other_process_on_port_is_identified() -> None:
    """It does not matter which process started first."""
    idle = "import sys; print(0, flush=True); sys.stdin.read()"
    with (
        run_server(idle, "early") as (early, _),
        run_server(LISTENS + WAITS, "web") as (web, port),
        run_server(idle, "late") as (late, _),
    ):
        name = procfs.read_proc_file(f"/proc/{web}/comm").decode().strip()
        expected = FoundOwner(
            Owner.OTHER, f"port {port} is in use by another process ({name}, pid {web})"
        )
        assert search(("127.0.0.1", port), late, "late", service_pids=frozenset()) == expected
        assert (
            search(("127.0.0.1", port), early, "early", service_pids=frozenset({web})) == expected
        )
        # Nothing listens on port 1.
        assert (
            search(("127.0.0.1", 1), late, "late", service_pids=frozenset()).owner is Owner.UNKNOWN
        )


@pytest.mark.asyncio
async def test_located_socket_is_cached_until_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With hundreds of services, each health check should inspect only one descriptor."""
    searches = []

    def counting_search(*arguments: object) -> FoundOwner:
        searches.append(arguments)
        return search(*arguments)  # type: ignore[arg-type]

    monkeypatch.setattr("supervisor.service.run.port_owner_lookup.search", counting_search)
    lookup = PortOwnerLookup()
    with run_server(LISTENS + WAITS, "own") as (pid, port):
        for _ in range(3):
            assert (
                await lookup.look_up(
                    ("127.0.0.1", port), pid, "own", service_pids=(), has_min_uptime=True
                )
            ).owner is Owner.SERVICE
        assert len(searches) == 1
    assert (
        await lookup.look_up(("127.0.0.1", port), pid, "own", service_pids=(), has_min_uptime=False)
    ).owner is Owner.UNKNOWN
    assert len(searches) == 2


@pytest.mark.asyncio
async def test_unknown_owner_is_cached_after_minimum_uptime(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Scanning all processes on every health check would cost more than the services themselves."""
    searches = []
    monkeypatch.setattr(
        "supervisor.service.run.port_owner_lookup.search",
        lambda *_: searches.append(1) or FoundOwner(Owner.UNKNOWN),
    )
    lookup = PortOwnerLookup()
    for _ in range(3):
        await lookup.look_up(("127.0.0.1", 1), 1, "own", service_pids=(), has_min_uptime=True)
    assert len(searches) == 1
    # A new start ID invalidates the cached result.
    await lookup.look_up(("127.0.0.1", 1), 1, "another start", service_pids=(), has_min_uptime=True)
    assert len(searches) == 2


@pytest.mark.parametrize("program", [LISTENS + WAITS, LISTENS + FORKS + WAITS])
def test_an_instance_owns_only_its_own_socket_on_a_shared_port(program: str) -> None:
    with (
        run_server(program, "old") as (pid, port),
        run_server(LISTENS + WAITS, "new", "127.0.0.2", port),
    ):
        assert len(find_listeners(port)) == 2
        assert [item.host for item in find_own_listeners(port, pid, "old")] == ["127.0.0.1"]
