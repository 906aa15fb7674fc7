"""The registry of DNS providers and the settings that `stead certificate dns` stores.

To add a provider, add an entry to PROVIDERS and a module to this package. The module must define
`open_provider(settings, host)`, which returns a `DnsProvider` (see provider.py). A cloud's provider
is registered by name in steadlib/clouds/registry.py instead.

The settings are a JSON object whose `provider` key names the entry and defaults to RFC 2136. This
module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from steadlib.clouds.registry import Feature, list_prefixes
from steadlib.errors import FormatError, UsageError

RFC_2136: Final = "rfc2136"
# Matches the output of tsig-keygen: key "NAME" { algorithm hmac-sha256; secret "BASE64"; };
TSIG_KEY_PATTERN: Final = re.compile(
    r"""key\s+"?(?P<name>[\w.-]+)"?\s*\{\s*algorithm\s+"?(?P<algorithm>hmac-[\w-]+)"?\s*;\s*secret\s+"(?P<secret>[A-Za-z0-9+/=]+)"\s*;""",
    re.ASCII,
)


class ProviderKind(Struct, frozen=True, kw_only=True):
    """An entry in the provider registry.

    `syntax` is the command-line syntax, and `module_name` is the module that implements the client.
    `read` builds the settings from the text after `PROVIDER:` and the provider's key.
    """

    syntax: str
    module_name: str
    read: Callable[[str, str], dict[str, str | int]]
    has_key: bool = False


def read_key_file(text: str, server: str) -> dict[str, str | int]:
    """Build the settings from a `tsig-keygen` key file and a `HOST[:PORT]` address.

    Raise FormatError if either is invalid.
    """
    match = TSIG_KEY_PATTERN.search(text)
    if match is None:
        raise FormatError(
            "TSIG key",
            "is not in tsig-keygen format",
            next='key "NAME" { algorithm hmac-sha256; secret "…"; };',
        )
    if server.count(":") == 1:
        host, _, port = server.partition(":")
    else:  # A host without a port, or an IPv6 address.
        host, port = server, "53"
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise FormatError(f"name server {server}", "must have the form HOST or HOST:PORT")
    return {"server": host, "port": int(port), **match.groupdict()}


def _parse_token(argument: str, key: str) -> dict[str, str | int]:
    """Build the settings for Cloudflare.

    Error messages quote neither argument, because either could be the token.
    """
    if argument:
        raise UsageError(
            "cloudflare",
            "does not accept an argument after a colon",
            next="stead certificate dns GROUP cloudflare --key FILE",
        )
    if not re.fullmatch(r"[!-~]{20,512}", key.strip()):  # Printable ASCII without spaces.
        raise FormatError(
            "Cloudflare key", "is not an API token", next="put only the API token in the file"
        )
    return {"token": key.strip()}


def _parse_program(path: str, _: str) -> dict[str, str | int]:
    if not re.fullmatch(r"/[ -~]{1,1000}", path):  # A slash followed by printable ASCII.
        raise UsageError(
            f"exec:{path}",
            "requires an absolute path",
            next="for example exec:/usr/local/bin/acme-dns",
        )
    return {"program": path}


def _parse_zone(zone: str, _: str) -> dict[str, str | int]:
    if not re.fullmatch(r"[A-Za-z0-9-]{0,64}", zone):
        raise UsageError(
            f"zone {zone}",
            "is not a valid zone ID",
            next="specify only the zone ID, or omit it to look up the zone by name",
        )
    return {"zone": zone}


PROVIDERS: Final = {
    RFC_2136: ProviderKind(
        syntax="HOST[:PORT] --key FILE",
        module_name="rfc2136",
        read=lambda server, key: read_key_file(key, server),
        has_key=True,
    ),
    "cloudflare": ProviderKind(
        syntax="cloudflare --key FILE", module_name="cloudflare", read=_parse_token, has_key=True
    ),
    **{
        prefix: ProviderKind(
            syntax=f"{prefix}[:ZONE_ID]", module_name="cloud_zones", read=_parse_zone
        )
        for prefix in list_prefixes(Feature.DNS)
    },
    "exec": ProviderKind(syntax="exec:/PROGRAM", module_name="program", read=_parse_program),
}
PROVIDER_SYNTAX: Final = ", ".join(kind.syntax for kind in PROVIDERS.values())


def split_provider(text: str) -> tuple[str, str]:
    """Split `PROVIDER:ARGUMENT` into its parts.

    Text that does not start with a known provider is the address of an RFC 2136 server.
    """
    provider, _, argument = text.partition(":")
    return (provider, argument) if provider in PROVIDERS else (RFC_2136, text)


def build_settings(text: str, key: str) -> dict[str, str | int]:
    """Build the provider settings, which the ring stores encrypted.

    Raise FormatError or UsageError if the input is invalid.
    """
    provider, argument = split_provider(text)
    return {"provider": provider, **PROVIDERS[provider].read(argument, key)}
