"""Redact a service's configuration according to who is reading it.

A reader without access to secrets sees exported ports, and the values that the package's schema
declares and does not mark as secret. All other values are hidden, because the package has not
declared them safe. Keys are always visible.

Administrators see everything that is not marked as secret. They include the owner of the control
socket and operators with the `administer` role.

Exports are the configuration values that a service shares with other hosts. Each member publishes
which of its exports are public, because other hosts may not have its package.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import Any, Final, Protocol

from hart.config.layers import merge
from hart.config.redacted import REDACTED
from hart.config.schema import Schema, public_values, redact
from hart.installed.tree import InstalledPackage
from hart.metafiles import Metadata
from supervisor.model.groups.census import GroupMember
from supervisor.model.template_rendering.core.context import collect_exports

# Matches an export name or key that denotes a port, such as "http_port" or "adminPort", but not
# "transport".
PORT_NAME_PATTERN: Final = re.compile(
    r"(?:^|[^A-Za-z])ports?(?:$|[^A-Za-z])|[a-z]Ports?(?:$|[^a-z])"
)
PORT_MAX: Final = 65535


class PackageWithSchema(Protocol):
    """A package and its configuration schema."""

    @property
    def package(self) -> InstalledPackage: ...
    @property
    def schema(self) -> Schema | None: ...


class Disclosure(Enum):
    """How much of a configuration is shown."""

    ALL = "all"  # For `--reveal`.
    UNMARKED = "unmarked"  # For administrators.
    PUBLIC = "public"  # For all other readers.


def redact_config(
    prepared: PackageWithSchema | None, cfg: Mapping[str, object], disclosure: Disclosure
) -> dict[str, object]:
    """Return the redacted configuration. `prepared` is None if the package is unknown."""
    if disclosure is Disclosure.ALL:
        return dict(cfg)
    schema = prepared.schema if prepared is not None else None
    secret_keys = schema.secrets() if schema is not None else set[str]()
    declared_keys = schema.declared() if schema is not None else set[str]()
    if disclosure is Disclosure.UNMARKED:
        return redact(cfg, secret_keys, declared_keys)
    ports = exported_ports(prepared.package.metadata, cfg) if prepared is not None else []
    return merge(
        public_values(cfg, schema), *(redact(port, secret_keys, declared_keys) for port in ports)
    )


def exported_ports(metadata: Metadata, cfg: Mapping[str, object]) -> list[dict[str, object]]:
    """Return one nested table for each exported port in a configuration."""
    exports = collect_exports(metadata, cfg)
    return [
        nest_value(metadata.exports[name], value)
        for name, value in exports.items()
        # Either the export's name or its configuration key may denote a port.
        if is_port(f"{name} {metadata.exports[name]}", value)
        or parse_port(value) in metadata.exposes
    ]


def public_exports(prepared: PackageWithSchema, exports: Mapping[str, object]) -> frozenset[str]:
    """Return the names of the exports that any reader may see in full."""
    keys = prepared.package.metadata.exports
    tables = {
        name: nest_value(keys[name], value) for name, value in exports.items() if name in keys
    }
    return frozenset(
        name
        for name, table in tables.items()
        if redact_config(prepared, table, Disclosure.PUBLIC) == table
    )


def redact_exports(member: GroupMember, prepared: PackageWithSchema | None) -> dict[str, object]:
    """Return a member's exports with all non-public values redacted.

    If the member's fact does not say which exports are public, `prepared`, this host's release of
    the same service, is used to decide.
    """
    if member.public_exports is not None:
        public = member.public_exports
    elif prepared is not None:
        public = public_exports(prepared, member.exports)
    else:
        public = frozenset(name for name, value in member.exports.items() if is_port(name, value))
    return {name: value if name in public else REDACTED for name, value in member.exports.items()}


def is_port(name: str, value: object) -> bool:
    """Return whether an export's name and value indicate that it is a port."""
    return parse_port(value) is not None and PORT_NAME_PATTERN.search(name) is not None


def parse_port(value: object) -> int | None:
    """Convert a number or string to a port number, or return None if it is not one."""
    text = str(value)
    if not text.isascii() or not text.isdecimal() or len(text) > len(str(PORT_MAX)):
        return None
    port = int(text)
    return port if 0 < port <= PORT_MAX else None


def nest_value(key: str, value: Any) -> dict[str, object]:
    """Return a nested table that contains `value` at a dotted key."""
    for part in reversed(key.split(".")):
        value = {part: value}
    table: dict[str, object] = value
    return table
