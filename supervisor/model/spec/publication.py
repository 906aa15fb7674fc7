"""Parse the values of `--publish`, which have the form `[PORT=]SOURCE`."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Final

from hart.ident import NAME
from steadlib.errors import FormatError

ANY_SOURCE: Final = "any"
PUBLIC_SOURCES: Final = frozenset({ANY_SOURCE, "0.0.0.0/0", "::/0"})  # These admit everyone.
ALL_PORTS: Final = 0


@dataclass(frozen=True, slots=True, order=True)
class Publication:
    """A permission for a source to connect to one port, or to all ports, of an isolated service.

    `source` is `any`, a service group, or a network in CIDR notation.
    """

    port: int
    source: str

    @classmethod
    def parse(cls, text: str) -> Publication:
        """Parse `[PORT=]SOURCE`. Raise FormatError if it is invalid."""
        port, equals, source = text.rpartition("=")
        if equals and not (re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) <= 65535):
            raise FormatError(
                f"publish {text!r}",
                f"{port!r} is not a port from 1 to 65535",
                next="for example --publish 8080=any",
            )
        number = int(port) if equals else ALL_PORTS
        if source == ANY_SOURCE or is_service_group(source):
            return cls(number, source)
        if "%" not in source:  # The firewall cannot match the zone of an IPv6 address.
            with suppress(ValueError):
                return cls(number, str(ip_network(source)))
        raise FormatError(
            f"publish {text!r}",
            f"{source!r} is not `any`, an IP address, a network without host bits or SERVICE.GROUP",
            next="for example --publish any, --publish 10.0.0.0/16 or --publish shop.default",
        )

    def __str__(self) -> str:
        return self.source if self.port == ALL_PORTS else f"{self.port}={self.source}"

    @property
    def is_group(self) -> bool:
        return is_service_group(self.source)

    def covers(self, port: int) -> bool:
        return self.port in (ALL_PORTS, port)


def is_service_group(text: str) -> bool:
    service, _, group = text.partition(".")
    return bool(NAME.fullmatch(service) and NAME.fullmatch(group))
