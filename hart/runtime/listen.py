"""Parse `listen` in service.toml, the addresses that Stead binds on a service's behalf.

The setting corresponds to ListenStream and ListenDatagram in systemd. `8080` binds all addresses of
the host, whereas `127.0.0.1:8080` or `[::1]:8080` binds one. The prefix `udp:` selects a UDP
port.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Final

from steadlib.errors import FormatError
from steadlib.limits import LISTEN_MAX

UDP_PREFIX: Final = "udp:"


def parse_listen_address(text: str) -> tuple[str, int]:
    """Return (host, port), or raise FormatError. An empty host means all addresses."""
    address = text.strip().removeprefix(UDP_PREFIX).replace("localhost:", "127.0.0.1:")
    host, _, port = address.rpartition(":")
    if port.isdecimal() and 0 < int(port) < 65536:
        if not host:
            return "", int(port)
        with suppress(ValueError):
            ip = ip_address(host.removeprefix("[").removesuffix("]"))
            return str(ip), int(port)
    raise FormatError(
        f"listen {text!r}",
        "is not PORT or ADDRESS:PORT",
        next='for example listen = ["{{cfg.port}}"]',
    )


def parse_listen(settings: Mapping[str, object], *, thing: str) -> tuple[str, ...]:
    """Return the address templates in service.toml, or raise FormatError."""
    addresses = settings.get("listen", [])
    if (
        not isinstance(addresses, list)
        or not all(isinstance(address, str) and address.strip() for address in addresses)
        or len(addresses) > LISTEN_MAX
    ):
        raise FormatError(thing, f"listen is not a list of at most {LISTEN_MAX} addresses")
    return tuple(addresses)
