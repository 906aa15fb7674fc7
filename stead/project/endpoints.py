"""Derive the addresses at which clients reach a project."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from stead.files.project_file import Project
from stead.project.agent_protocol.replies import Package
from supervisor.base.text import flatten_table
from supervisor.model.groups.web_table import choose_web_port


class Endpoint(Struct, frozen=True):
    """A domain of the reverse proxy, or a host and the application's own port."""

    name: str
    port: int = 0  # 0 for a domain.
    has_tls: bool = False

    def __str__(self) -> str:
        if self.port:  # The protocol is unknown.
            return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"
        return f"{'https' if self.has_tls else 'http'}://{self.name}"


def list_port_endpoints(
    project: Project, package: Package, applied: Mapping[str, object]
) -> list[Endpoint]:
    """Return the exported port of each host, unless the application listens only on loopback."""
    config = {**flatten_table(package.defaults), **flatten_table(applied)}
    port = choose_web_port({name: config.get(key) for name, key in package.exports.items()})
    if not port or config.get("host") in ("127.0.0.1", "::1", "localhost"):
        return []
    return [Endpoint(login.host, port) for login in project.hosts]
