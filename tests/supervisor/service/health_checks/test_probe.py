"""Tests for HTTP and TCP health probes over real sockets.

A probe returns a result and never raises.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from hart.runtime.probes import Address, parse_http_address, parse_tcp_address
from supervisor.model.lifecycle.events import Check
from supervisor.service.health_checks.probe import (
    ProbeResult,
    get_local_peer,
    probe_http,
    probe_tcp,
)

pytestmark = pytest.mark.asyncio


@asynccontextmanager
async def run_server(reply: bytes | None) -> AsyncIterator[tuple[Address, list[bytes]]]:
    """Run a server that sends `reply`, or hangs if it is None. Yield its address and requests."""
    requests: list[bytes] = []
    closing = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            requests.append(await reader.readuntil(b"\r\n\r\n"))
        except asyncio.IncompleteReadError:  # a tcp probe only connects
            writer.close()
            return
        if reply is None:
            await closing.wait()
        writer.write(reply or b"")
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    try:
        yield parse_http_address(f"http://127.0.0.1:{port}/ready?x=1"), requests
    finally:
        closing.set()
        server.close()


@pytest.mark.parametrize(
    ("reply", "check"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", Check.OK),
        (b"HTTP/1.1 503 Unavailable\r\n\r\n", Check.CRITICAL),
        (b"garbage\n", Check.UNKNOWN),
        (b"", Check.UNKNOWN),
        (b"H" * 100_000, Check.UNKNOWN),
    ],
    ids=["200", "503", "garbage", "closed", "a line without end"],
)
async def test_http_result_depends_on_status_line(reply: bytes, check: Check) -> None:
    async with run_server(reply) as (address, requests):
        result = await probe_http(address, timeout_s=10)
    assert result.check is check
    assert str(address.port) in result.reason
    assert requests[0].startswith(b"GET /ready?x=1 HTTP/1.1\r\nHost: 127.0.0.1:")


@pytest.mark.parametrize(
    ("domain", "host"),
    [
        ("", b"Host: 127.0.0.1:"),
        ("shop.example.org", b"Host: shop.example.org\r\nX-Forwarded-Proto: https\r\n"),
    ],
)
async def test_http_probe_sends_proxy_headers_and_reports_redirect_target(
    domain: str, host: bytes
) -> None:
    """The redirect target shows what the application expects."""
    async with run_server(
        b"HTTP/1.1 301 Moved\r\nServer: x\r\nLocation: https://shop.example.org/login\r\n\r\n"
    ) as (address, requests):
        result = await probe_http(address, timeout_s=10, domain=domain)
    assert result.check is Check.CRITICAL
    assert result.reason.endswith("HTTP 301, a redirect to https://shop.example.org/login")
    assert host in requests[0]


async def test_timeout_is_unknown_and_refused_connection_is_critical() -> None:
    async with run_server(None) as (address, _):
        assert await probe_http(address, timeout_s=0.2) == ProbeResult(
            Check.UNKNOWN, f"127.0.0.1:{address.port}: no response within 0.2 s"
        )
        accepted = await probe_tcp(parse_tcp_address(f"127.0.0.1:{address.port}"), timeout_s=10)
        assert (accepted.check, accepted.server) == (Check.OK, ("127.0.0.1", address.port))
    # The server has been closed.
    result = await probe_tcp(parse_tcp_address(f"127.0.0.1:{address.port}"), timeout_s=10)
    assert result.check is Check.CRITICAL
    assert "refused" in result.reason.lower()


@pytest.mark.parametrize("name", ["localhost", "web.localhost."])
async def test_localhost_needs_no_resolver(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A hanging DNS server must not make a local service unhealthy."""

    def fail_lookup(*_: object, **__: object) -> None:
        raise AssertionError("unexpected DNS lookup")

    monkeypatch.setattr("socket.getaddrinfo", fail_lookup)
    async with run_server(b"HTTP/1.1 200 OK\r\n\r\n") as (address, _):
        result = await probe_http(
            parse_http_address(f"http://{name}:{address.port}/"), timeout_s=10
        )
    assert (result.check, result.server) == (Check.OK, ("127.0.0.1", address.port))


async def test_cached_addresses_are_used_while_dns_is_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A name that has never resolved gives UNKNOWN instead of CRITICAL."""
    # A getaddrinfo() result is (family, type, protocol, canonical name, address).
    dns_records = {"web.test": [(2, 2, 17, "", ("127.0.0.1", 0))]}

    def fake_getaddrinfo(host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        if host not in dns_records:
            raise OSError(-3, "Temporary failure in name resolution")
        return dns_records[host]

    monkeypatch.setattr("socket.getaddrinfo", fake_getaddrinfo)
    async with run_server(b"HTTP/1.1 200 OK\r\n\r\n") as (address, _):
        named = parse_http_address(f"http://web.test:{address.port}/")
        assert (await probe_http(named, timeout_s=10)).check is Check.OK
        dns_records.clear()
        assert (await probe_http(named, timeout_s=10)).check is Check.OK
    assert (
        await probe_http(parse_http_address("http://never.test:1/"), timeout_s=10)
    ).check is Check.UNKNOWN


@pytest.mark.parametrize(
    ("own", "peer", "local"),
    [
        (("127.0.0.1", 5), ("127.0.0.2", 80), ("127.0.0.2", 80)),
        (("10.0.0.5", 5), ("10.0.0.5", 80), ("10.0.0.5", 80)),
        (("::1", 5), ("::1", 80), ("::1", 80)),
        (("::ffff:127.0.0.1", 5), ("::ffff:127.0.0.1", 80), ("127.0.0.1", 80)),
        (("10.0.0.5", 5), ("10.0.0.6", 80), None),
    ],
)
async def test_peer_is_local_if_loopback_or_same_as_source_address(
    own: tuple[str, int], peer: tuple[str, int], local: tuple[str, int] | None
) -> None:
    assert get_local_peer(own, peer) == local


async def test_a_connection_that_was_reset_at_once_has_no_peer() -> None:
    """asyncio returns None as the peer. The probe must report the reset instead of a TypeError."""
    assert get_local_peer(("127.0.0.1", 40000), None) is None
