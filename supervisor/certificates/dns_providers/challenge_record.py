"""Create and delete the TXT record for a DNS challenge, using any provider."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module

from steadlib.errors import FormatError, SteadError, with_next
from steadlib.fields import Fields
from supervisor.certificates.dns_providers.provider import DnsProvider, ProviderHost
from supervisor.certificates.dns_providers.table import PROVIDERS, RFC_2136
from supervisor.certificates.dns_providers.visibility import wait_until_visible


def open_provider(
    stored_settings: Mapping[str, object],
    environ: Mapping[str, str],
    allowed_programs: Collection[str],
) -> DnsProvider:
    """Create the configured DNS provider without connecting to it.

    Raise FormatError if the settings are invalid, and DeniedError if they name a program that this
    host does not allow.
    """
    settings = Fields(stored_settings, "DNS provider of the group")
    kind = PROVIDERS.get(settings.text("provider", RFC_2136))
    if kind is None:
        raise FormatError(
            settings.subject,
            "is not supported by this host's version of Stead",
            next="stead sup upgrade",
        )
    module = import_module(f"{__package__}.{kind.module_name}")
    host = ProviderHost(environ=environ, programs=allowed_programs)
    provider: DnsProvider = module.open_provider(settings, host)
    return provider


@contextmanager
def challenge_record(
    provider: DnsProvider, name: str, text: str, warn: Callable[[str], object]
) -> Iterator[None]:
    """Publish a TXT record for the duration of the context.

    The record is visible in DNS on entry, or SteadError is raised. If the record cannot be deleted
    afterwards, `warn` is called with the reason.
    """
    added = False
    try:
        servers = asyncio.run(provider.add(name, text))
        added = True
        asyncio.run(wait_until_visible(name, text, servers))
        yield
    finally:
        try:
            # Delete the record even if adding it failed, because only the response may have been
            # lost.
            asyncio.run(provider.remove(name, text))
        except SteadError as error:
            if added:
                warn(f"the TXT record {name} was not deleted: {with_next(error)}")
