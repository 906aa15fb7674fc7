"""The interface between the host and a DNS provider."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from supervisor.certificates.dns_providers.visibility import DnsServer

TTL_S: Final = 60  # The minimum that Cloudflare accepts.


@dataclass(frozen=True, slots=True, kw_only=True)
class ProviderHost:
    """The host settings for a provider. `programs` lists those the operator allows."""

    environ: Mapping[str, str] = field(repr=False)
    programs: Collection[str]


class DnsProvider(Protocol):
    """A service that adds and removes individual values of a TXT record.

    Other values must be preserved, because example.com and *.example.com share a record. Both
    methods are idempotent and take names without a trailing dot. They raise SteadError, whose
    message must not contain a key or token because every operator can read it in the ring.
    """

    async def add(self, name: str, text: str) -> Sequence[DnsServer]:
        """Add a value and return the name servers that must have it before validation.

        Return no servers if the provider has already confirmed that the value has propagated.
        """
        ...

    async def remove(self, name: str, text: str) -> None: ...
