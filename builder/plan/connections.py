"""Parse the [connections] table, which passes a server's address and login to an application.

See connection_script.py for the shell code that the table becomes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from builder.plan.model import Plan, Service
from builder.plan.table_reader import TableReader, brief
from hart.image.settings import is_storable_path
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.server_login import read_declared_login
from steadlib.errors import FormatError
from steadlib.spelling import find_nearest

ENV: Final = "env"
VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
REFERENCE: Final = re.compile(rf"\{{({'|'.join([ENV, *BACKING_SERVICES])})\.(\w+)\}}", re.ASCII)
FIELDS: Final = ("host", "port", "url", "password", "user", "database")
ANY_REFERENCE: Final = re.compile(rf"(?:^|\{{)(\w+)\.(?:{'|'.join(FIELDS)})(?:\}}|$)")


def add_braces(value: str) -> str:
    """Convert the short form `redis.url` to `{redis.url}`, and leave other values unchanged."""
    return f"{{{value}}}" if REFERENCE.fullmatch(f"{{{value}}}") else value


def list_references(value: str) -> list[tuple[str, str]]:
    """Return the source and the field of each reference in a value."""
    return REFERENCE.findall(add_braces(value))


def list_fields(bind: str) -> tuple[str, ...]:
    server = BACKING_SERVICES[bind]
    if server.account:
        return FIELDS
    return ("host", "port", "url", *(["password"] if server.password_key else []))


def read_connections(parent: TableReader, *, allows_files: bool) -> dict[str, str]:
    table = parent.take_table("connections")
    connections = table.names(TableReader.take_text)
    for key, value in connections.items():
        if key.startswith("/") and not allows_files:
            table.problem(key, f"{key} is a file, which only [connections] of an image can have")
        elif not (VARIABLE.fullmatch(key) or is_storable_path(key)):
            table.problem(key, f"{brief(key)} is neither a variable name nor an absolute path")
        for source, field in list_references(value):
            if source != ENV and field not in list_fields(source):
                fields = ", ".join(list_fields(source))
                table.problem(key, f"{source} has no field {field!r}; valid fields: {fields}")
        for source in sorted(set(ANY_REFERENCE.findall(value)) - {ENV, *BACKING_SERVICES}):
            nearest = find_nearest(source, BACKING_SERVICES)
            if nearest or "{" in value:  # Otherwise, it is plain text, such as `auth.user`.
                servers = nearest or ", ".join(BACKING_SERVICES)
                table.problem(key, f"{source!r} is not a server that Stead manages; use {servers}")
    return connections


def add_default_port(target: str) -> str:
    """Complete an entry of [image] hosts, such as `redis`, with its server's usual port."""
    return f"{target}:{BACKING_SERVICES[target].port}" if target in BACKING_SERVICES else target


def list_all_connections(service: Service) -> list[tuple[str, str]]:
    """Return the entries of the shared table and those of each process."""
    tables = [service.connections or {}, *(p.connections for p in service.processes.values())]
    return [entry for table in tables for entry in table.items()]


def list_servers(plan: Plan) -> list[str]:
    """Return the backing services that the connections and the image's host names refer to."""
    entries = list_all_connections(plan.service or Service())
    sources = {source for _, value in entries for source, _ in list_references(value)}
    if plan.image is not None:
        sources.update(target.partition(":")[0] for target in plan.image.hosts.values())
    return sorted(sources & BACKING_SERVICES.keys())


def add_implied_binds(plan: Plan) -> Plan:
    implied = {name: ("port",) for name in list_servers(plan) if name not in plan.binds}
    return replace(plan, binds_optional={**implied, **plan.binds_optional})


def find_login_problems(plan: Plan, defaults: Mapping[str, object]) -> Iterator[str]:
    """Yield the reasons why default.toml cannot hold the login for one of the plan's servers."""
    for kind in list_servers(plan):
        if not BACKING_SERVICES[kind].password_key:
            continue
        if not isinstance(table := defaults.get(kind), Mapping) or "password" not in table:
            yield f'has no key for the generated password: add password = "" under [{kind}]'
        try:
            read_declared_login(kind, defaults)
        except FormatError as error:
            yield error.cause
