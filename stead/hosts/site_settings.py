"""Parse the settings of the reverse proxy that stead.toml and a fleet file share."""

from __future__ import annotations

import ipaddress
from typing import Final

from steadlib.errors import FormatError
from steadlib.fields import Fields

TRUSTED_PROXIES_KEY: Final = "trusted-proxies"  # The proxy's configuration has the same key.


def parse_trusted_proxies(table: Fields) -> tuple[str, ...] | None:
    """Return the networks of the proxies in front, or None to keep the proxy's present value."""
    if TRUSTED_PROXIES_KEY not in table:
        return None
    return parse_networks(table, TRUSTED_PROXIES_KEY)


def parse_networks(table: Fields, key: str) -> tuple[str, ...]:
    """Return a list of addresses and networks in CIDR notation."""
    return tuple(_parse_network(text, f"{table.subject}: {key}") for text in table.texts(key, []))


def _parse_network(text: str, subject: str) -> str:
    try:
        return str(ipaddress.ip_network(text, strict=False))
    except ValueError:
        raise FormatError(
            f"{subject} {text[:80]!r}",
            "is not an IP address or network",
            next='use a value such as "192.0.2.7" or "10.0.0.0/8"',
        ) from None
