"""A remote operator with a given role, for tests of who may read secrets."""

from __future__ import annotations

import secrets
from typing import Any

from steadlib.messages import to_plain
from supervisor.model.messages.logs import LogQuery
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor


class RemoteOperator:
    """A client that sends commands to a simulated supervisor with a token for `role`."""

    def __init__(self, host: SimulatedSupervisor, role: str) -> None:
        self._host, self._token = (
            host,
            host.send_command("sup token create", name=role, role=role)["token"],
        )

    def send_command(self, command: str, **fields: Any) -> Any:
        return self._host.send_command("remote", call=self._build_call(command, fields))

    def logs(self, name: str) -> str:
        parts = self.send_command("logs", name=name, query=to_plain(LogQuery()))
        return b"".join(raw for part in parts for _, _, raw in part).decode()

    def _build_call(self, command: str, fields: dict[str, Any]) -> dict[str, Any]:
        return {
            "token": self._token,
            "id": secrets.token_hex(16),
            "request": {"command": command, **fields},
        }
