"""The keys that describe a site. They mean the same in stead.toml and in a fleet file."""

from __future__ import annotations

import ipaddress
from typing import Final

from steadlib.errors import FormatError
from steadlib.fields import Fields
from supervisor.model import reverse_proxy
from supervisor.model.groups.web_table import parse_domain

TRUSTED_PROXIES_KEY: Final = "trusted-proxies"  # The proxy's configuration has the same key.
DEFAULT_AUTHORITY: Final = reverse_proxy.DEFAULT_AUTHORITY
NO_AUTHORITY: Final = "none"
AUTHORITIES: Final = (DEFAULT_AUTHORITY, "letsencrypt-staging", "internal", NO_AUTHORITY)


def parse_domains(fields: Fields) -> tuple[str, ...]:
    domains = (parse_domain(text, fields.subject) for text in fields.texts("domains", []))
    return tuple(dict.fromkeys(domains))


def parse_canonical_domain(fields: Fields) -> str:
    if not (text := fields.text("canonical-domain", "")):
        return ""
    domain = parse_domain(text, fields.subject)
    if domain not in parse_domains(fields) or "*" in domain or ":" in domain:
        raise fields.build_type_error("canonical-domain", "one of the domains, without a wildcard")
    return domain


def parse_authority(fields: Fields, default: str) -> str:
    """Parse `certificates`, which is one of AUTHORITIES or the URL of an ACME directory."""
    authority = fields.text("certificates", default)
    is_known = authority in AUTHORITIES or authority.startswith("https://")
    if "certificates" in fields and not is_known:
        raise fields.build_type_error(
            "certificates", f"one of {', '.join(AUTHORITIES)}, or an ACME directory URL"
        )
    return authority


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
