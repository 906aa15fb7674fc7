"""Tests for the depot's listening sockets, using real connections on loopback."""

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
    """Yield the port that the sockets share, and close them afterwards."""
    try:
        (port,) = {sock.getsockname()[1] for sock in sockets}
        yield port
    finally:
        for sock in sockets:
            sock.close()


def can_connect(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as client:
        client.settimeout(DEADLINE_S)
        return client.connect_ex((host, port)) == 0


needs_ipv6 = pytest.mark.skipif(not socket.has_ipv6, reason="this host has no IPv6")


@needs_ipv6
@pytest.mark.parametrize("host", ["::", "0:0::0"])
async def test_ipv6_wildcard_also_accepts_ipv4(host: str) -> None:
    """This matches how the supervisor treats `[::]`."""
    with closing(await listen(host, 0)) as port:
        assert can_connect("127.0.0.1", port)
        assert can_connect("::1", port)


@needs_ipv6
async def test_specific_address_binds_only_that_address() -> None:
    with closing(await listen("::1", 0)) as port:
        assert can_connect("::1", port)
        assert not can_connect("127.0.0.1", port)


async def test_hostname_binds_all_its_addresses_on_one_port(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A URL has only one port, so this must also hold when the kernel chooses the port."""
    address_info = [
        (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (address, 0))
        for address in ("127.0.0.1", "127.0.0.2", "127.0.0.1")
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: address_info)
    with closing(await listen("depot.example", 0)) as port:
        assert can_connect("127.0.0.1", port)
        assert can_connect("127.0.0.2", port)


async def test_unavailable_address_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    """/etc/hosts maps `localhost` to ::1 even when IPv6 is disabled."""
    address_info = [
        (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (address, 0))
        for address in ("192.0.2.1", "127.0.0.1")
    ]
    # 192.0.2.1 cannot be bound, so it stands in for ::1 on a host without IPv6.
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: address_info)
    with closing(await listen("localhost", 0)) as port:
        assert can_connect("127.0.0.1", port)


async def test_missing_ipv6_support_suggests_an_ipv4_address(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    def fail_socket(*_: object) -> socket.socket:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(listener.socket, "socket", fail_socket)
    with pytest.raises(
        UnavailableError, match=r"\[::\]:9636 cannot listen: address family not supported"
    ) as caught:
        await listen("::", 9636)
    # An error's `next` is the suggested next step.
    assert "--listen 0.0.0.0" in caught.value.next


async def test_port_in_use_error_suggests_how_to_find_the_process() -> None:
    with closing(await listen("127.0.0.1", 0)) as port, pytest.raises(UnavailableError) as caught:
        await listen("127.0.0.1", port)
    assert str(caught.value) == f"127.0.0.1:{port} cannot listen: address already in use"
    assert "ss -ltnp" in caught.value.next


async def test_unresolvable_hostname_reports_the_resolver_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    def fail_lookup(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    with pytest.raises(UnavailableError, match="cannot listen: name or service not known"):
        await listen("depot.example", 80)


async def test_connection_times_out_when_the_client_stops_reading(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The kernel enforces the timeout, so it also applies after the server closes the socket."""
    monkeypatch.setattr(limits, "CLIENT_READ_TIMEOUT_S", 0.1)
    with closing(sockets := await listen("127.0.0.1", 0)) as port, socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect(("127.0.0.1", port))
        with sockets[0].accept()[0] as connection:
            connection.settimeout(60)
            with pytest.raises(TimeoutError) as caught:
                connection.sendall(bytes(50_000_000))
            assert caught.value.errno == errno.ETIMEDOUT, "expected the kernel's timeout"
