"""Discover peers through DNS SRV records, as in `--join srv:_stead._udp.example.org`.

Each target is resolved to all of its addresses. The port comes from the SRV record.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING

from steadlib.limits import DISCOVERY_INTERVAL_S, DISCOVERY_NAME_S, DISCOVERY_PEERS_MAX
from supervisor.gossip.discovery.names import CachingResolver, Peer
from supervisor.gossip.discovery.source import ErrorReporter, LogCallback, summarize_errors
from supervisor.gossip.messages import Address

if TYPE_CHECKING:
    from dns.asyncresolver import Resolver


class SrvSource:
    """A discovery source that polls the SRV records of a name.

    dnspython is imported on the first query to save memory on the many hosts that never need it.
    Each query uses a new resolver because `resolv.conf` changes with the network.
    """

    def __init__(
        self, record: str, log: LogCallback, *, resolver: Callable[[], Resolver] | None = None
    ) -> None:
        self.name = f"--join srv:{record}"
        self._record = record
        self._create_resolver = resolver
        self._name_resolver = CachingResolver()
        # The source's current error.
        self.error_reporter = ErrorReporter(
            log, "the SRV records resolve again", DISCOVERY_INTERVAL_S
        )
        self._peers: list[Peer] = []

    async def addresses(self) -> AsyncIterator[frozenset[Address]]:
        while True:
            query_errors = await self._query_records()
            addresses, lookup_errors = await self._name_resolver.resolve_all(self._peers)
            self.error_reporter.update(summarize_errors([*query_errors, *lookup_errors]))
            yield addresses
            await asyncio.sleep(DISCOVERY_INTERVAL_S)

    async def _query_records(self) -> list[str]:
        """Refresh the peer list from DNS and return any error messages.

        The previous peers are kept if the query fails.
        """
        import dns.asyncresolver
        import dns.exception
        import dns.resolver

        try:
            resolver = (
                self._create_resolver()
                if self._create_resolver is not None
                else dns.asyncresolver.Resolver()
            )
            response = await resolver.resolve(self._record, "SRV", lifetime=DISCOVERY_NAME_S)
        except dns.resolver.NXDOMAIN:
            return [f"{self._record}: no such host"]
        except dns.resolver.NoAnswer:
            return [f"{self._record}: has no SRV record"]
        except dns.resolver.LifetimeTimeout, dns.resolver.NoNameservers:
            return [f"{self._record}: the DNS servers are not responding"]
        except (dns.exception.DNSException, OSError, ValueError) as error:
            return [f"{self._record}: {error}"]
        targets = {(str(record.target).rstrip("."), record.port) for record in response}
        # A target of "." means that the service is not available.
        peers = sorted((host, port) for host, port in targets if host and port)
        self._peers = peers[:DISCOVERY_PEERS_MAX]
        if len(peers) > DISCOVERY_PEERS_MAX:
            return [f"using only {DISCOVERY_PEERS_MAX} of the {len(peers)} SRV records"]
        return []
