"""Keep an environment from using production's mail server, payment API or database unasked.

An environment inherits `[config]`, but must state each *address* in it, which is a value that names
another machine. It may repeat production's value.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

from hart.config.layers import dotted
from stead.missing_lines import MissingLine
from supervisor.model.groups.config_form import flatten_leaves

KeyPath = tuple[str, ...]  # It begins with the group.
HOST: Final = r"(?P<host>[\w.-]+|\[[0-9a-fA-F:]+\])"
URL: Final = re.compile(rf"://(?:[^/\s]*@)?{HOST}")
HOST_AND_PORT: Final = re.compile(rf"{HOST}(?P<port>:\d+)?")
DOMAIN: Final = re.compile(r".+\.[A-Za-z][\w-]*")
# A key such as MAIL_HOST can have a name without dots. With WEB_SERVER, that would be a program.
HOST_KEY: Final = re.compile(r"(?i)host(?:name)?s?$")
ADDRESS_KEY: Final = re.compile(
    r"(?i)(?:server|endpoint|addr|address|broker|relay|url|uri)(?:e?s)?$"
)


def list_inherited_addresses(
    production: Mapping[str, Any], overrides: Mapping[str, Any]
) -> tuple[KeyPath, ...]:
    """Return the keys of production's [config] with an address that the overrides do not set."""
    # An empty table overrides nothing, because tables are merged.
    stated = [path for path, value in flatten_leaves(overrides).items() if value != {}]
    return tuple(
        path
        for path, value in flatten_leaves(production).items()
        if is_address(path[-1], value) and not any(path[: len(key)] == key for key in stated)
    )


def is_address(key: str, value: object) -> bool:
    if isinstance(value, list):
        return any(is_address(key, item) for item in value)
    if isinstance(value, Mapping):
        return any(is_address(name, item) for name, item in value.items())
    if not isinstance(value, str):
        return False
    if urls := list(URL.finditer(value)):
        return not all(_is_local(url["host"]) for url in urls)
    return any(_names_other_host(key, part.strip()) for part in value.split(","))


def _names_other_host(key: str, text: str) -> bool:
    match = HOST_AND_PORT.fullmatch(text)
    if match is None or _is_local(match["host"]):
        return False
    with suppress(ValueError):
        ip_address(match["host"].strip("[]"))
        return True
    if DOMAIN.fullmatch(match["host"]) and (match["port"] or ADDRESS_KEY.search(key)):
        return True
    return bool(HOST_KEY.search(key))


def _is_local(host: str) -> bool:
    with suppress(ValueError):
        address = ip_address(host.strip("[]"))
        return address.is_loopback or address.is_unspecified
    return host.rpartition(".")[2].lower() == "localhost"


def describe_address(environment: str, path: KeyPath) -> MissingLine:
    """Return the line for an address. It omits production's value, which may have a password."""
    return MissingLine(
        table=f"environments.{environment}",
        line=f'{dotted(("config", *path))} = "ADDRESS"',
        reason=f"{environment} would use production's address in {dotted(path[1:])} of {path[0]}",
        alternative="repeat production's value there to share it",
    )
