"""Diagnose a port conflict after a failed start.

This module finds the process that occupies the service's port and suggests a command that moves the
service to another port. It changes nothing, and each search has a timeout.

The port is taken from the service's readiness probe or health check. It is not blamed if the
program's last output points to a different cause.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import TYPE_CHECKING, Any, Final

from supervisor.service.part import ServicePart
from supervisor.service.run.port_owner_lookup import SEARCH_S, describe_listener, is_free

if TYPE_CHECKING:
    from supervisor.service.instance import Service

BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")  # A TOML key that needs no quotes.
PRIVILEGED_PORT_LIMIT: Final = 1024  # Only root may bind ports below this number.
# Matches a bind error in a program's output. The number 98 (EADDRINUSE) covers localized messages.
PORT_IN_USE: Final = re.compile(r"(?i)\bin.?use\b|\bbind|addr_?in_?use|errno:? ?-?98\b|\(98\b")


class PortConflict(ServicePart):
    """The port conflict diagnosis of one service.

    `reason` is a message for the user, or empty if there is no conflict.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self.reason = ""
        self._port = 0

    def before_start(self) -> None:
        self.reason = ""
        self._port = 0

    def record_port(self, port: int) -> None:
        """Record that another process responded on the service's port."""
        self._port = port

    async def find_owner(self, last_lines: list[str]) -> None:
        """Check whether another process occupies the port after the service has exited.

        `last_lines` is the final output of the service's process.
        """
        self.reason = ""
        self._port = 0
        prepared = self._service.run.prepared
        if prepared is None or prepared.listen or self._service.overlap.serving_old_run is not None:
            return  # The port belongs to Stead itself or to the service's old instance.
        for host, port in self._service.monitor.list_probe_addresses():
            if not may_be_cause(port, last_lines):
                continue
            try:
                async with asyncio.timeout(SEARCH_S):
                    self.reason = await asyncio.to_thread(describe_listener, host, port)
            except TimeoutError:
                return
            if self.reason:
                self._port = port
                return

    @property
    def suggested_command(self) -> str:
        """A shell command that configures the service to use the next free port.

        This is empty if the port does not appear in the configuration or the schema allows no
        other.
        """
        service = self._service
        if not self._port or service.run.cfg is None or service.run.prepared is None:
            return ""
        path = next(find_port_keys(service.run.cfg, self._port), None)
        if self._port >= PRIVILEGED_PORT_LIMIT:
            first_candidate = self._port + 1
        else:
            first_candidate = self._port + 8000  # For example, 8080 instead of 80.
        candidates = range(first_candidate, min(first_candidate + 100, 65536))
        free_port = next(filter(is_free, candidates), None)
        if path is None or free_port is None:
            return ""
        new_config, value = replace_port(service.run.cfg, path, free_port)
        schema = service.run.prepared.schema
        if schema is not None and schema.check(new_config, complete=False):
            return ""  # The schema reports errors for the new port.
        key = ".".join(path)
        return f"echo '{key} = {value}' | stead config apply {service.spec.service_group}"


def may_be_cause(port: int, last_lines: list[str]) -> bool:
    """Return whether a program may have exited because its port was in use.

    This is the case if its output reports a bind error, mentions the port, or is empty.
    """
    output = "\n".join(last_lines)
    return (
        not output
        or PORT_IN_USE.search(output) is not None
        or str(port) in re.compile(r"\d+").findall(output)
    )


def find_port_keys(
    cfg: Mapping[str, object], port: int, parents: tuple[str, ...] = ()
) -> Iterator[tuple[str, ...]]:
    """Yield the path of each key that has "port" in its name and `port` as its value."""
    for key, value in cfg.items():
        if not BARE_KEY.fullmatch(key):
            continue
        if isinstance(value, Mapping):
            yield from find_port_keys(value, port, (*parents, key))
        elif "port" in key.lower() and str(value) == str(port):
            yield *parents, key


def replace_port(
    cfg: Mapping[str, Any], path: tuple[str, ...], port: int
) -> tuple[dict[str, Any], str]:
    """Return a copy of the configuration with a new port, and that port as a TOML value.

    The value is a number or a string, matching the type of the old value.
    """
    new_config = deepcopy(dict(cfg))
    table = new_config
    *parents, last_key = path
    for key in parents:
        table = table[key]
    if isinstance(table[last_key], str):
        table[last_key] = str(port)
        return new_config, f'"{port}"'
    table[last_key] = port
    return new_config, str(port)
