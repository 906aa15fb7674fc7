"""Parse the `[web]` table, which lists the domains and paths routed to a service.

    [web]
    domains = ["shop.example.org"]     # or "*.example.org", or "*" for all other domains
    paths = ["/"]                      # includes everything below each path

- The table works with any package, regardless of its schema. The exception is a package that
  defines its own `web` key, which keeps its meaning.
- The table is hidden from the package's templates and schema, so changing it does not restart the
  service.
- Domains are normalized to the form used in certificates and requests, which is lowercase with
  Punycode for non-ASCII names.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from msgspec import Struct

from hart.metafiles import port_number
from steadlib.errors import FormatError, LimitError
from steadlib.fields import Fields
from steadlib.http.loopback import parse_ip_literal
from supervisor.base.domain_names import to_ascii

# The maximum size in bytes of a service's domains and paths. This is half the size limit of the
# record in which a host publishes the service.
WEB_TABLE_MAX: Final = 4096
WEB_KEY: Final = "web"
KEYS: Final = ("domains", "paths")
# The exports that may hold the HTTP port, in order of preference.
PORT_EXPORT_NAMES: Final = ("http", "web", "port")
LABEL: Final = r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?"  # One DNS label, such as "shop".
# Matches "shop.example.org", "*.example.org" or "*".
DOMAIN: Final = re.compile(rf"\*|(?:\*\.)?{LABEL}(?:\.{LABEL})*")
# Matches a path such as "/api/v1", but not the reverse proxy's wildcards and placeholders.
PATH: Final = re.compile(r"/[\w.~!$&'()+,;=:@/-]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class TrafficSplit:
    """An instruction to the local reverse proxy to divide a service's requests during an update.

    The new instance, at the address `candidate`, receives the fraction `share` of the requests. The
    `control` addresses receive the rest. The proxy counts the responses of both sides under `id`.
    """

    id: str
    share: float
    candidate: str
    control: tuple[str, ...]


class WebTable(Struct, frozen=True):
    """The domains and paths that the reverse proxy routes to a service.

    `port` is the exported port that receives the requests. `assets` pairs request paths with local
    directories. Only the domains, the paths, the port and `restricted_in` reach other hosts.
    """

    domains: tuple[str, ...]
    paths: tuple[str, ...] = ("/",)
    port: int = 0
    assets: tuple[tuple[str, str], ...] = ()
    split: TrafficSplit | None = None
    static: tuple[str, ...] = ()  # The URL paths of the static directories.
    restricted_in: int = 0  # The revision of a project's declaration that restricts the site.

    def to_wire(self) -> dict[str, list[str] | int]:
        optional = {"restricted_in": self.restricted_in} if self.restricted_in else {}
        routes = {"domains": list(self.domains), "paths": list(self.paths)}
        return {**routes, "port": self.port, **optional}

    @classmethod
    def from_wire(cls, value: object, subject: str) -> WebTable:
        """Parse a published table. Raise InputError if it is invalid."""
        fields = Fields(value, subject)
        table = read_web_table({key: fields.table.get(key) for key in KEYS}, subject)
        port = fields.integer("port", maximum=65535)
        restricted_in = fields.integer("restricted_in") if "restricted_in" in fields else 0
        return cls(table.domains, table.paths, port, restricted_in=restricted_in)


def has_web_table(cfg: Mapping[str, object]) -> bool:
    """Return whether a configuration contains a `[web]` routing table.

    Call this only for a package that defines no `web` key. The table's keys are checked because a
    package without a schema may use `[web]` for something else.
    """
    table = cfg.get(WEB_KEY)
    return isinstance(table, Mapping) and "domains" in table and table.keys() <= {*KEYS}


def has_domains(cfg: Mapping[str, Any]) -> bool:
    """Return whether the table routes anything. Empty `domains` removes all routes."""
    return has_web_table(cfg) and cfg[WEB_KEY]["domains"] != []


def without_web_table(cfg: Mapping[str, object]) -> dict[str, Any]:
    return {key: value for key, value in cfg.items() if key != WEB_KEY}


def read_web_table(table: Mapping[str, object], subject: str) -> WebTable:
    """Parse a `[web]` table. Raise FormatError or LimitError if it is invalid."""
    if unknown := sorted(table.keys() - {*KEYS}):
        raise FormatError(
            subject, f"unknown key {', '.join(unknown)}: valid keys are {' and '.join(KEYS)}"
        )
    domains = read_string_list(table, "domains", subject)
    paths = read_string_list(table, "paths", subject)
    if domains is None:
        raise FormatError(subject, "has no domains", next='domains = ["shop.example.org"]')
    if not domains or paths == []:
        empty_key = "paths" if domains else "domains"
        raise FormatError(subject, f"{empty_key} is empty")
    web_table = WebTable(
        tuple(dict.fromkeys(parse_domain(text, subject) for text in domains)),
        tuple(dict.fromkeys(parse_path(text, subject) for text in paths or ["/"])),
    )
    if sum(len(text.encode()) for text in (*web_table.domains, *web_table.paths)) > WEB_TABLE_MAX:
        raise LimitError(subject, f"domains and paths exceed {WEB_TABLE_MAX} bytes")
    return web_table


def read_string_list(table: Mapping[str, object], key: str, subject: str) -> list[str] | None:
    """Read a list, or a comma- or space-separated string from the command line."""
    value = table.get(key)
    if isinstance(value, str):
        return value.replace(",", " ").split()
    return Fields(table, subject).texts(key, None)


def parse_domain(text: str, subject: str) -> str:
    if (address := parse_ip_literal(text.removeprefix("[").removesuffix("]"))) is not None:
        return str(address)
    ascii_name = to_ascii(text)
    if len(ascii_name) > 253 or not DOMAIN.fullmatch(ascii_name):
        raise FormatError(
            subject,
            f"{text[:80]!r} is not a valid domain",
            next=(
                "use a domain such as shop.example.org or *.example.org, or * to match all other "
                "domains"
            ),
        )
    return ascii_name


def parse_path(text: str, subject: str) -> str:
    if not PATH.fullmatch(text):
        raise FormatError(
            subject,
            f"{text[:80]!r} is not a valid path",
            next="use a path prefix such as /api, which also matches /api/orders",
        )
    return text.rstrip("/") or "/"


def choose_web_port(exports: Mapping[str, object]) -> int:
    """Return the exported port that receives requests, or 0 if there is none."""
    ports = {name: port_number(str(value)) for name, value in exports.items()}
    for name in (*PORT_EXPORT_NAMES, *ports):  # Fall back to any export that is a port.
        if port := ports.get(name):
            return port
    return 0
