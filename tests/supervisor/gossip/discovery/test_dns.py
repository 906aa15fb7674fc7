"""Tests for peer discovery through SRV records, using a real DNS server on loopback."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import dns.asyncresolver
import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from supervisor.gossip.discovery.dns import SrvSource

WAIT_S = 20.0


class NameServer(asyncio.DatagramProtocol):
    """A DNS server that returns `records`, or NXDOMAIN if there are none.

    It does not respond while `silent` is set.
    """

    def __init__(self) -> None:
        self.records: list[str] = []
        self.silent = False
        self.transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        self.transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        if self.silent or self.transport is None:
            return
        query = dns.message.from_wire(data)
        response = dns.message.make_response(query)
        response.flags |= dns.flags.AA
        if self.records:
            response.answer.append(
                dns.rrset.from_text(query.question[0].name, 0, "IN", "SRV", *self.records)
            )
        else:
            response.set_rcode(dns.rcode.NXDOMAIN)
        self.transport.sendto(response.to_wire(), addr)


@asynccontextmanager
async def name_server() -> AsyncIterator[tuple[NameServer, dns.asyncresolver.Resolver]]:
    transport, server = await asyncio.get_running_loop().create_datagram_endpoint(
        NameServer, local_addr=("127.0.0.1", 0)
    )
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], transport.get_extra_info("sockname")[1]
    yield server, resolver
    transport.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_srv_source_follows_record_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Known peers are kept during a DNS outage, and each error is logged once.

    A target of "." is ignored.
    """
    monkeypatch.setattr("supervisor.gossip.discovery.dns.DISCOVERY_INTERVAL_S", 0.01)
    monkeypatch.setattr("supervisor.gossip.discovery.dns.DISCOVERY_NAME_S", 0.3)
    messages: list[str] = []
    async with name_server() as (server, resolver), asyncio.timeout(WAIT_S):
        source = SrvSource("_stead._udp.example.org", messages.append, resolver=lambda: resolver)
        updates = source.addresses()
        assert await anext(updates) == frozenset()
        assert messages == ["_stead._udp.example.org: no such host; retrying every 0.01 s"]
        # The fields are priority, weight, port and target. The last two records are unusable.
        server.records = [
            "0 0 7001 127.0.0.1.",
            "0 0 7002 localhost.",
            "0 0 9 .",
            "0 0 0 127.0.0.1.",
        ]
        addresses = await anext(updates)
        assert {("127.0.0.1", 7001), ("127.0.0.1", 7002)} <= addresses
        assert {port for _, port in addresses} == {7001, 7002}
        assert messages[1:] == ["the SRV records resolve again"]
        server.silent = True
        assert await anext(updates) == addresses
        assert await anext(updates) == addresses
        assert messages[2:] == [
            "_stead._udp.example.org: the DNS servers are not responding; retrying every 0.01 s"
        ]
        server.silent, server.records = False, ["0 0 7003 127.0.0.1."]
        assert await anext(updates) == {("127.0.0.1", 7003)}


@pytest.mark.asyncio
@pytest.mark.parametrize("record", ["a..b", "x" * 64, "\\"])
async def test_invalid_record_name_is_reported(record: str) -> None:
    messages: list[str] = []
    async with name_server() as (_, resolver), asyncio.timeout(WAIT_S):
        source = SrvSource(record, messages.append, resolver=lambda: resolver)
        assert await anext(source.addresses()) == frozenset()
    assert len(messages) == 1
    assert source.error_reporter.current_error
