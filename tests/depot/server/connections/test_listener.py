"""What the depot listens on, tried with real sockets on loopback."""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from depot.server.connections import listener
from depot.server.connections.listener import listen
from steadlib import limits
from steadlib.errors import UnavailableError
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.asyncio


@contextmanager
def closing(sockets: list[socket.socket]) -> Iterator[int]:
    """Their port, while the block lasts."""
    try:
        (port,) = {each.getsockname()[1] for each in sockets}
        yield port
    finally:
        for each in sockets:
            each.close()


def answers(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as client:
        client.settimeout(DEADLINE_S)
        return client.connect_ex((host, port)) == 0


needs_ipv6 = pytest.mark.skipif(not socket.has_ipv6, reason="this host has no IPv6")


@needs_ipv6
@pytest.mark.parametrize("host", ["::", "0:0::0"])
async def test_all_ipv6_addresses_means_ipv4_too(host: str) -> None:
    """As the ring and the gateway have it: who writes `[::]` means everybody."""
    with closing(await listen(host, 0)) as port:
        assert answers("127.0.0.1", port)
        assert answers("::1", port)


@needs_ipv6
async def test_one_address_is_that_address_only() -> None:
    """Nobody opens more than was asked for."""
    with closing(await listen("::1", 0)) as port:
        assert answers("::1", port)
        assert not answers("127.0.0.1", port)


async def test_a_name_is_served_at_all_its_addresses_on_one_port(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Also where the kernel chooses the port: a URL has one."""
    found = [
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, 0))
        for each in ("127.0.0.1", "127.0.0.2", "127.0.0.1")
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    with closing(await listen("depot.example", 0)) as port:
        assert answers("127.0.0.1", port)
        assert answers("127.0.0.2", port)


async def test_a_family_that_is_absent_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """`localhost` has ::1 in /etc/hosts also where IPv6 is switched off."""
    found = [
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, 0))
        for each in ("192.0.2.1", "127.0.0.1")
    ]
    # 192.0.2.1 cannot be bound here, as ::1 there
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    with closing(await listen("localhost", 0)) as port:
        assert answers("127.0.0.1", port)


async def test_a_host_without_ipv6_is_told_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """The way out is in the message."""

    def refused(*_: object) -> socket.socket:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(listener.socket, "socket", refused)
    with pytest.raises(
        UnavailableError, match=r"\[::\]:9636: cannot listen: address family not supported"
    ) as caught:
        await listen("::", 9636)
    assert "--listen 0.0.0.0" in caught.value.next


async def test_a_port_that_is_taken_is_named() -> None:
    """With the command that shows who has it."""
    with closing(await listen("127.0.0.1", 0)) as port, pytest.raises(UnavailableError) as caught:
        await listen("127.0.0.1", port)
    assert str(caught.value) == f"127.0.0.1:{port}: cannot listen: address already in use"
    assert "ss -ltnp" in caught.value.next


async def test_a_name_that_is_not_found_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """In the resolver's words."""

    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(UnavailableError, match="cannot listen: name or service not known"):
        await listen("depot.example", 80)


async def test_a_connection_whose_client_reads_nothing_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """By the kernel, also after the server has closed it."""
    monkeypatch.setattr(limits, "CLIENT_READ_TIMEOUT_S", 0.1)
    with closing(sockets := await listen("127.0.0.1", 0)) as port, socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect(("127.0.0.1", port))
        with sockets[0].accept()[0] as served:
            served.settimeout(60)
            with pytest.raises(TimeoutError) as caught:
                served.sendall(bytes(50_000_000))
            assert caught.value.errno == errno.ETIMEDOUT, "not the timeout of this test"
