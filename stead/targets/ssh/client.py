"""The client for the supervisors of a fleet's SSH hosts or AWS instances."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from stead.targets.ssh.connections import Connections
from supervisor.base.control.client import PartCallback, ProgressCallback
from supervisor.fleet.core.status_types import Problem


class SshClient:
    """The control socket of one host. Without `host`, that is the first host that responds."""

    has_logins = True

    def __init__(self, connections: Connections, host: str = "") -> None:
        self._connections, self.host = connections, host or connections.fleet.source

    def on(self, host: str) -> SshClient:
        return SshClient(self._connections, host)

    def call(
        self, request: Mapping[str, object], say: ProgressCallback, on_part: PartCallback
    ) -> Any:
        return self._connections.relay(self.host, request, say, on_part)

    def check_stack(self) -> list[Problem] | None:
        cloud = self._connections.cloud
        return cloud.check_stack() if cloud is not None else None
