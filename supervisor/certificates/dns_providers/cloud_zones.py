"""A provider for a cloud's DNS service, authenticated by this host's cloud role."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager

from steadlib.clouds.registry import Feature
from steadlib.fields import Fields
from supervisor.certificates.dns_providers.provider import TTL_S, ProviderHost
from supervisor.certificates.dns_providers.visibility import DnsServer
from supervisor.model.cloud import Clouds, TxtRecords


class CloudZones:
    """A DNS provider for the cloud named by `cloud`. An empty `zone` is looked up by name."""

    def __init__(self, cloud: str, zone: str, environ: Mapping[str, str]) -> None:
        self._cloud = cloud
        self._zone = zone
        self._environ = environ

    async def add(self, name: str, text: str) -> Sequence[DnsServer]:
        async with self._open_records() as records:
            await records.add(name, text, TTL_S)
        return []  # No name server needs to be checked, because `add` waits for the propagation.

    async def remove(self, name: str, text: str) -> None:
        async with self._open_records() as records:
            await records.remove(name, text)

    @asynccontextmanager
    async def _open_records(self) -> AsyncIterator[TxtRecords]:
        clouds = Clouds(self._environ)
        try:
            cloud = clouds.get_provider(Feature.DNS, self._cloud)
            yield cloud.txt_records(self._zone)
        finally:
            await clouds.close()


def open_provider(settings: Fields, host: ProviderHost) -> CloudZones:
    return CloudZones(settings.text("provider"), settings.text("zone"), host.environ)
