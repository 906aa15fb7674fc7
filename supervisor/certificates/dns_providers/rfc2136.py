"""A DNS provider that sends dynamic updates (RFC 2136) signed with TSIG (RFC 8945).

BIND, Knot and PowerDNS accept such updates.
"""

from __future__ import annotations

from collections.abc import Sequence

import dns.asyncquery
import dns.exception
import dns.name
import dns.rcode
import dns.rdatatype
import dns.tsigkeyring
import dns.update

from steadlib.errors import DeniedError, NotFoundError, UnavailableError
from steadlib.fields import Fields
from steadlib.http.resolver import lookup
from supervisor.certificates.dns_providers.provider import TTL_S, ProviderHost
from supervisor.certificates.dns_providers.visibility import (
    QUERY_TIMEOUT_S,
    DnsServer,
    extract_values,
    list_candidate_zones,
    public_servers,
    query_server,
)


class DynamicUpdates:
    def __init__(self, settings: Fields) -> None:
        self._server = DnsServer(settings.text("server"), settings.integer("port"))
        self._key_name = settings.text("name")
        self._algorithm = settings.text("algorithm")
        self._secret = settings.text("secret")

    async def add(self, name: str, text: str) -> Sequence[DnsServer]:
        zone = await self._find_zone(name)
        await self._update(zone, name, text, adds=True)
        response = await query_server(self._server, zone, dns.rdatatype.NS)
        name_servers = extract_values(response, zone, dns.rdatatype.NS)
        return [self._server, *public_servers(name_servers)]

    async def remove(self, name: str, text: str) -> None:
        await self._update(await self._find_zone(name), name, text, adds=False)

    async def _find_zone(self, name: str) -> str:
        # A private network may use a top-level zone.
        for zone in [*list_candidate_zones(name), name.rpartition(".")[2]]:
            response = await query_server(self._server, zone, dns.rdatatype.SOA)
            if response is None:
                raise UnavailableError(
                    self._server.host, f"is not responding on TCP port {self._server.port}"
                )
            if extract_values(response, zone, dns.rdatatype.SOA):
                return zone
        raise NotFoundError(self._server.host, f"has no zone for {name}")

    async def _update(self, zone: str, name: str, text: str, *, adds: bool) -> None:
        host = self._server.host
        keys = dns.tsigkeyring.from_text({self._key_name: self._secret})
        update = dns.update.UpdateMessage(
            zone,
            keyring=keys,
            keyname=dns.name.from_text(self._key_name),
            keyalgorithm=self._algorithm,
        )
        if adds:
            update.add(f"{name}.", TTL_S, "TXT", f'"{text}"')
        else:
            update.delete(f"{name}.", "TXT", f'"{text}"')
        try:
            addresses = await lookup(host)
            response = await dns.asyncquery.tcp(
                update, addresses[0], timeout=QUERY_TIMEOUT_S, port=self._server.port
            )
        except (dns.exception.DNSException, EOFError, OSError) as error:
            # The server closed the connection or signed its response with a different key.
            raise DeniedError(
                host, f"did not accept the update: {str(error) or type(error).__name__}"
            ) from error
        if response.rcode() != dns.rcode.NOERROR:
            raise DeniedError(
                host, f"refused to update {name}: {dns.rcode.to_text(response.rcode())}"
            )


def open_provider(settings: Fields, _: ProviderHost) -> DynamicUpdates:
    return DynamicUpdates(settings)
