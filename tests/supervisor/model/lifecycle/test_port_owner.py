"""Tests for deciding whether the service or another process responded to a probe of a local
port.
"""

from __future__ import annotations

import pytest

from steadlib.linux.listeners import Listener
from supervisor.model.lifecycle.port_owner import (
    ListeningProcess,
    Owner,
    classify_owner,
    describe_port_conflict,
    find_accepting_sockets,
    seconds_until_trusted,
)


@pytest.mark.parametrize(
    ("sockets", "host", "inodes"),
    [
        ([("127.0.0.1", 1)], "127.0.0.1", {1}),
        ([("0.0.0.0", 1)], "127.0.0.1", {1}),
        ([("::", 1)], "127.0.0.1", {1}),  # A dual-stack socket.
        ([("::", 1), ("0.0.0.0", 2)], "127.0.0.1", {2}),  # The first socket is IPv6-only.
        ([("0.0.0.0", 1), ("127.0.0.1", 2)], "127.0.0.1", {2}),
        ([("0.0.0.0", 1), ("0.0.0.0", 2)], "127.0.0.1", {1, 2}),  # SO_REUSEPORT
        ([("0.0.0.0", 1), ("::", 2)], "::1", {2}),
        ([("0.0.0.0", 1)], "::1", set()),
        ([("127.0.0.1", 1)], "10.0.0.5", set()),
        ([("127.0.0.1", 1)], "::ffff:127.0.0.1", {1}),
        ([("::ffff:7f00:1", 1)], "127.0.0.1", {1}),  # Java binds IPv4-mapped addresses.
        ([], "127.0.0.1", set()),
    ],
)
def test_accepting_socket_follows_kernel_precedence(
    sockets: list[tuple[str, int]], host: str, inodes: set[int]
) -> None:
    """Each socket is (bound address, inode). `inodes` are those that get connections to `host`."""
    assert (
        find_accepting_sockets([Listener(bound, 8900, inode) for bound, inode in sockets], host)
        == inodes
    )


def make_process(
    name: str = "node", *, started: int = 50, service: bool = False
) -> ListeningProcess:
    return ListeningProcess(pid=123, name=name, start_ticks=started, is_other_service=service)


@pytest.mark.parametrize(
    ("is_own_socket", "other_process", "owner"),
    [
        (True, None, Owner.SERVICE),
        (True, make_process(service=True), Owner.SERVICE),  # Both processes share the socket.
        # The owner cannot be inspected, or the port is forwarded by NAT.
        (False, None, Owner.UNKNOWN),
        # A process that is older than the service cannot belong to it.
        (False, make_process(started=50), Owner.OTHER),
        (False, make_process(started=150), Owner.UNKNOWN),  # a helper that left the session
        (
            False,
            make_process(started=150, service=True),
            Owner.OTHER,
        ),  # two services that start together
        # Docker's proxy may forward the port to the service's own container.
        (False, make_process("docker-proxy", started=50), Owner.UNKNOWN),
        # Docker itself runs as a service.
        (False, make_process("docker-proxy", started=150, service=True), Owner.UNKNOWN),
    ],
)
def test_port_owner_is_classified(
    is_own_socket: bool, other_process: ListeningProcess | None, owner: Owner
) -> None:
    """The service's process started at tick 100."""
    assert (
        classify_owner(
            is_own_socket=is_own_socket, other_process=other_process, service_start_ticks=100
        )
        is owner
    )


@pytest.mark.parametrize(
    ("owner", "up_s", "remaining_s"),
    [
        (Owner.SERVICE, 0.0, 0.0),
        (Owner.UNKNOWN, 0.25, 0.75),
        (Owner.UNKNOWN, 1.0, 0.0),
        (Owner.UNKNOWN, 9.0, 0.0),
    ],
)
def test_unknown_owner_is_trusted_after_the_settle_time(
    owner: Owner, up_s: float, remaining_s: float
) -> None:
    assert seconds_until_trusted(owner, up_s=up_s, settle_s=1.0) == remaining_s


def test_a_conflict_names_port_and_process() -> None:
    assert (
        describe_port_conflict(8900, make_process())
        == "port 8900 is in use by another process (node, pid 123)"
    )
