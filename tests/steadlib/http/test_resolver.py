"""Tests for the DNS resolver, which uses dedicated threads so that a hang blocks nothing else."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from steadlib.http import resolver
from steadlib.http.resolver import MAX_THREADS, lookup

pytestmark = pytest.mark.asyncio


@pytest.fixture
def fake_dns(monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[str], list[Any]]], None]:
    """Return a function that replaces getaddrinfo with a callback."""
    monkeypatch.setattr(resolver, "_pending_lookups", {})
    return lambda resolve: monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, *_, **__: resolve(host)
    )


def make_addrinfo(*addresses: tuple[Any, ...]) -> list[Any]:
    return [
        (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address)
        for address in addresses
    ]


@pytest.fixture
def dns_unblocked(fake_dns: Any) -> Iterator[threading.Event]:
    """Yield an event, and make all lookups block until it is set."""
    event = threading.Event()

    def wait(host: str) -> list[Any]:
        assert event.wait(60)
        return make_addrinfo((host, 0))

    fake_dns(wait)
    yield event
    event.set()


async def test_localhost_resolves_with_the_real_resolver() -> None:
    assert "127.0.0.1" in await lookup("localhost")


async def test_link_local_address_keeps_its_zone(fake_dns: Any) -> None:
    """A connection to a link-local address requires the zone index."""
    fake_dns(
        lambda _: make_addrinfo(("192.0.2.1", 0), ("2001:db8::1", 0, 0, 0), ("fe80::1", 0, 0, 2))
    )
    assert await lookup("db") == ["192.0.2.1", "2001:db8::1", "fe80::1%2"]


@pytest.mark.parametrize("host", ["a..b", "x" * 64 + ".example"])
async def test_unencodable_name_is_not_found(host: str) -> None:
    with pytest.raises(socket.gaierror) as caught:
        await lookup(host)
    assert caught.value.errno == socket.EAI_NONAME


async def test_hanging_lookups_do_not_exhaust_the_default_executor(
    dns_unblocked: threading.Event,
) -> None:
    """Installations, health checks and file I/O share that small thread pool."""
    waiting = [asyncio.ensure_future(lookup(f"host-{number}")) for number in range(MAX_THREADS)]
    await asyncio.sleep(0)
    async with asyncio.timeout(20):
        assert await asyncio.to_thread(lambda: "free") == "free"
    with pytest.raises(OSError, match="32 other DNS lookups are still pending"):
        await lookup("one-more")
    dns_unblocked.set()
    assert [await task for task in waiting] == [[f"host-{number}"] for number in range(MAX_THREADS)]
    assert await lookup("one-more") == ["one-more"]


async def test_concurrent_callers_share_one_lookup(dns_unblocked: threading.Event) -> None:
    """Cancelling one caller does not affect the other."""
    first, second = asyncio.ensure_future(lookup("db")), asyncio.ensure_future(lookup("db"))
    await asyncio.sleep(0)
    assert list(resolver._pending_lookups) == ["db"]
    first.cancel()
    with pytest.raises(asyncio.CancelledError):
        await first
    dns_unblocked.set()
    assert await second == ["db"]
