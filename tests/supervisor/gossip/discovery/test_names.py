"""Tests for resolving peer host names, including DNS failures and hanging lookups."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from supervisor.gossip.discovery import names, static
from supervisor.gossip.discovery.names import CachingResolver, normalize_ip, resolve
from supervisor.gossip.discovery.static import StaticSource

IPV4, IPV6 = "192.0.2.7", "2001:db8::7"


def make_addrinfo(*hosts: str) -> list[Any]:
    return [(socket.AF_INET, socket.SOCK_DGRAM, 17, "", (host, 0)) for host in hosts]


@pytest.fixture
def set_resolver(
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Callable[[Callable[[str], list[Any]]], None]]:
    """Return a function that replaces `getaddrinfo` with the given lookup function."""

    def install(lookup: Callable[[str], list[Any]]) -> None:
        monkeypatch.setattr(
            "steadlib.http.resolver.socket.getaddrinfo", lambda host, *_, **__: lookup(host)
        )

    return install


@pytest.mark.parametrize(
    ("host", "normalized"),
    [
        ("192.0.2.7", "192.0.2.7"),
        ("2001:DB8:0::7", "2001:db8::7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("db-1", ""),
        ("", ""),
        ("192.0.2", ""),
    ],
)
def test_ip_address_is_normalized(host: str, normalized: str) -> None:
    assert normalize_ip(host) == normalized


@pytest.mark.asyncio
async def test_localhost_resolves_with_the_system_resolver() -> None:
    assert ("127.0.0.1", 7000) in await resolve("localhost", 7000)


@pytest.mark.asyncio
@pytest.mark.parametrize("name", ["a..b", "x" * 64 + ".example", "no-such-host.invalid"])
async def test_invalid_name_raises_a_descriptive_error(name: str) -> None:
    """This includes names that Python cannot encode."""
    with pytest.raises(OSError, match=r"no such host|are not responding"):
        await resolve(name, 1)


@pytest.mark.asyncio
async def test_ipv4_and_ipv6_are_resolved_and_link_local_addresses_are_dropped(
    set_resolver: Any,
) -> None:
    """Other members cannot use a link-local address."""
    set_resolver(lambda _: make_addrinfo(IPV4, IPV6, "fe80::1%eth0", IPV4))
    assert await resolve("db", 1) == {(IPV4, 1), (IPV6, 1)}
    set_resolver(lambda _: make_addrinfo("fe80::1%eth0"))
    with pytest.raises(OSError, match="no IP address"):
        await resolve("db", 1)


@pytest.mark.asyncio
async def test_cached_addresses_are_used_during_a_dns_outage(set_resolver: Any) -> None:
    """DNS often fails during network problems, when peers are needed most.

    A name that is no longer requested is evicted from the cache.
    """

    def fail(host: str) -> list[Any]:
        raise socket.gaierror(socket.EAI_AGAIN, "later")

    caching_resolver = CachingResolver()
    set_resolver(lambda _: make_addrinfo(IPV4))
    assert await caching_resolver.resolve_all([("db", 1), ("web", 2)]) == (
        {(IPV4, 1), (IPV4, 2)},
        [],
    )
    set_resolver(fail)
    assert await caching_resolver.resolve_all([("db", 1)]) == (
        {(IPV4, 1)},
        ["db: the DNS servers are not responding"],
    )
    assert await caching_resolver.resolve_all([("web", 2)]) == (
        frozenset(),
        ["web: the DNS servers are not responding"],
    )


@pytest.mark.asyncio
async def test_hanging_lookup_blocks_neither_other_peers_nor_shutdown(
    set_resolver: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Literal addresses are yielded immediately, and the lookup runs in a daemon thread."""
    monkeypatch.setattr(names, "DISCOVERY_NAME_S", 0.2)
    monkeypatch.setattr(static, "DISCOVERY_INTERVAL_S", 0.01)
    unblock, messages = threading.Event(), list[str]()

    def hang(_: str) -> list[Any]:
        unblock.wait(20)
        return make_addrinfo(IPV6)

    set_resolver(hang)
    source = StaticSource("--peer", ["db", IPV4], messages.append)
    updates = []
    async with asyncio.timeout(20):
        async for addresses in source.addresses():
            updates.append((addresses, len(messages)))
            if len(updates) == 4:
                break
    # The literal address arrives, with the default port, before any error is logged.
    assert updates[0] == ({(IPV4, 9638)}, 0)
    assert messages == ["db: the DNS servers are not responding; retrying every 0.01 s"]
    assert source.error_reporter.current_error
    assert all(thread.daemon for thread in threading.enumerate() if thread.name == "resolve db")
    unblock.set()


@pytest.mark.asyncio
async def test_error_and_recovery_are_each_logged_once(
    set_resolver: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(static, "DISCOVERY_INTERVAL_S", 0.001)
    messages, lookups = list[str](), list[str]()

    def lookup(host: str) -> list[Any]:
        lookups.append(host)
        if len(lookups) <= 3:
            raise socket.gaierror(socket.EAI_NONAME, "no")
        return make_addrinfo(IPV4)

    set_resolver(lookup)
    source = StaticSource("--peer", ["db"], messages.append)
    async with asyncio.timeout(20):
        async for addresses in source.addresses():
            if addresses:
                break
    assert messages == ["db: no such host; retrying every 0.001 s", "all names resolve again"]
    assert not source.error_reporter.current_error
