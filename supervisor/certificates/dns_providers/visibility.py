"""Wait until a TXT record has propagated to the name servers of its zone.

Waiting matters because certificate authorities (CAs) rate-limit failed validations.

- The authoritative servers are queried directly, because a resolver would cache a negative
  response.
- It is an error if a server still responds without the record after PROPAGATION_TIMEOUT_S.
- A server that never responds only delays the order by PROPAGATION_TIMEOUT_S. A firewall may block
  port 53 for this host but not for the CA.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import dns.asyncquery
import dns.asyncresolver
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rdatatype
from msgspec import Struct

from steadlib.errors import UnavailableError
from steadlib.http.resolver import lookup
from supervisor.base import clock

PORT: Final = 53
QUERY_TIMEOUT_S: Final = 10.0
# Together with the CA's validation, this fits within ORDER_TIMEOUT_S in order_process.py.
PROPAGATION_TIMEOUT_S: Final = 120.0
POLL_S: Final = 1.0


class DnsServer(Struct, frozen=True):
    host: str
    port: int


def public_servers(hosts: Iterable[str]) -> list[DnsServer]:
    return [DnsServer(host.rstrip("."), PORT) for host in hosts]


async def wait_until_visible(name: str, text: str, servers: Sequence[DnsServer]) -> None:
    """Wait for the record to propagate, or raise UnavailableError if a server lacks it."""
    pending_servers = list(servers)
    stale_servers: set[DnsServer] = set()  # The servers that have responded without the record.
    deadline = clock.now() + PROPAGATION_TIMEOUT_S
    while True:
        outcomes = await asyncio.gather(
            *(_has_record(server, name, text) for server in pending_servers)
        )
        results = dict(zip(pending_servers, outcomes, strict=True))
        pending_servers = [server for server, has_record in results.items() if not has_record]
        # A result of None means no response, so such a server stays stale only if it was before.
        stale_servers = {
            server
            for server in pending_servers
            if results[server] is False or server in stale_servers
        }
        if not pending_servers or clock.now() >= deadline:
            break
        await asyncio.sleep(POLL_S)
    if stale_servers:
        host = min(server.host for server in stale_servers)
        raise UnavailableError(
            f"record {name}",
            f"is still missing on {host} after {PROPAGATION_TIMEOUT_S:g} s",
            next=f"dig TXT {name} @{host}",
        )


async def _has_record(
    server: DnsServer, name: str, text: str, *, follow_cname: bool = True
) -> bool | None:
    """Return whether a server has the record, or None without an authoritative response.

    One CNAME is followed, because operators use a CNAME to delegate the challenge to another zone.
    """
    response = await query_server(server, name, dns.rdatatype.TXT)
    if response is None or not response.flags & dns.flags.AA:
        return None
    if f'"{text}"' in extract_values(response, name, dns.rdatatype.TXT):
        return True
    targets = extract_values(response, name, dns.rdatatype.CNAME) if follow_cname else []
    if not targets:
        return False
    target = targets[0]
    checks = [
        _has_record(target_server, target, text, follow_cname=False)
        for target_server in await find_name_servers(target)
    ]
    results = await asyncio.gather(*checks)
    if False in results:
        return False
    if results and all(results):
        return True
    return None


async def query_server(
    server: DnsServer, name: str, record_type: dns.rdatatype.RdataType
) -> dns.message.Message | None:
    """Query the server's addresses in turn and return the first response, if any."""
    with suppress(OSError):
        async with asyncio.timeout(QUERY_TIMEOUT_S):
            addresses = await lookup(server.host)
        for address in addresses:
            with suppress(OSError, EOFError, dns.exception.DNSException):
                return await dns.asyncquery.tcp(
                    dns.message.make_query(name, record_type),
                    address,
                    timeout=QUERY_TIMEOUT_S,
                    port=server.port,
                )
    return None


def extract_values(
    response: dns.message.Message | None, name: str, record_type: dns.rdatatype.RdataType
) -> list[str]:
    """Return the text of the response's records that match the name and type exactly."""
    owner = dns.name.from_text(name)
    return [
        record.to_text()
        for rrset in (response.answer if response else ())
        if (rrset.rdtype, rrset.name) == (record_type, owner)
        for record in rrset
    ]


def list_candidate_zones(name: str) -> list[str]:
    """Return the zones that could contain a name.

    These are the name itself followed by its parent domains, except the top-level domain.
    """
    labels = name.rstrip(".").split(".")
    return [".".join(labels[first:]) for first in range(len(labels) - 1)]


async def find_name_servers(name: str) -> list[DnsServer]:
    """Look up the name servers of a name's zone, or return an empty list on failure.

    The lookup uses this host's resolver.
    """
    for zone in list_candidate_zones(name):
        with suppress(OSError, dns.exception.DNSException):
            answer = await dns.asyncresolver.resolve(
                f"{zone}.", dns.rdatatype.NS, lifetime=QUERY_TIMEOUT_S
            )
            if hosts := extract_values(answer.response, zone, dns.rdatatype.NS):
                return public_servers(hosts)
    return []
