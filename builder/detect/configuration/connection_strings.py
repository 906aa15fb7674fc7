"""Rebuild an example or private connection string from placeholders and harmless options."""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from hart.runtime.backing_services import BackingService

# Matches a URL, or the form of Go's MySQL driver: `user:password@tcp(host:port)/database`.
ADDRESS: Final = re.compile(
    r"(?:(?P<scheme>[a-z][\w+:]*)://(?:\S*@)?|\S*@tcp\()(?P<host>[^:/?#,()\s]*)(?::[\w${}]+)?\)?"
    r"(?:/(?P<database>[^?#\s]*))?(?:\?(?P<query>\S*))?"
)
KEYWORDS: Final = {
    "host": "host|server",
    "port": "port",
    "account": "user(?: ?id|name)?|uid",
    "password": "password|pwd",
    "database": "dbname|database",
}
HARMLESS_OPTION: Final = re.compile(
    r"(?i)(?:use)?ssl(?:mode)?=(?:disable|false|0)|(?:(?:current)?schema|search_path|charset|loc"
    r"|collation|\w*(?:encoding|timezone|timeout)|parseTime|pool\w*|connection_limit|serverVersion"
    r"|multiStatements|allowPublicKeyRetrieval|useUnicode)=[\w./%,-]*"
)
# The managed servers have TLS off.
TLS_OPTION: Final = re.compile(r"(?i)(?:(?:use)?ssl(?:mode|\w*cert|key)?|channel_?binding)=.*")


class ConnectionString(Struct, frozen=True):
    """The parts of a sample. Only `template` may enter a plan, and it lacks unknown options."""

    template: str
    scheme: str
    host: str
    database: str
    is_complete: bool


def parse_connection_string(
    text: str, service: BackingService, *, disables_tls: bool = False
) -> ConnectionString | None:
    """Parse a URL or a list of keywords. With `disables_tls`, add `sslmode=disable`."""
    address = ADDRESS.fullmatch(text)
    parts = address.groupdict("") if address else {"scheme": "", "database": "", "query": text}
    separator = "&" if address else ";" if ";" in text else " "
    options, is_complete = [], True
    for option in parts["query"].split(separator):
        key, _, value = option.strip().partition("=")
        fields = (name for name in KEYWORDS if re.fullmatch(KEYWORDS[name], key.lower()))
        if "=" in option and (field := next(fields, "")):
            parts[field] = value
            options.append(f"{key}={{{field}}}")
        elif HARMLESS_OPTION.fullmatch(option.strip()):
            options.append(option)
        elif option and not TLS_OPTION.fullmatch(option):
            is_complete = False
    if not parts.get("host"):
        return None
    if not address and "port" not in parts:  # The server may not have the driver's default port.
        options.append("Port={port}" if options[0][0].isupper() else "port={port}")
    if disables_tls and "sslmode=disable" not in options:
        options.append("sslmode=disable")
    template = separator.join(options)
    if address:
        base = _render_address(parts["scheme"], parts["database"], service)
        template = f"{base}?{template}" if template else base
    scheme = parts["scheme"].rpartition(":")[2]
    return ConnectionString(template, scheme, parts["host"], parts["database"], is_complete)


def _render_address(scheme: str, database: str, service: BackingService) -> str:
    if not scheme:
        return "{account}:{password}@tcp({host}:{port})/{database}"
    login = ":{password}@" if service.password_key else ""
    path = f"/{database}" if database.isdecimal() else ""
    if service.account:
        login = "" if scheme.startswith("jdbc:") else "{account}:{password}@"
        path = "/{database}"
    return f"{scheme.replace('rediss', 'redis')}://{login}{{host}}:{{port}}{path}"
