"""The interface through which tests control a real or simulated supervisor."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from hart.root import Root
from supervisor.model.settings import Settings


class Operator(ABC):
    """A client that sends commands to a supervisor and waits for their effects."""

    root: Root
    settings: Settings

    @abstractmethod
    def send_command(self, command: str, **fields: Any) -> Any:
        """Send a control socket command and return the response."""

    @abstractmethod
    def until(self, description: str, condition: Callable[[], object]) -> None:
        """Wait until the condition is true, or fail after a timeout."""

    def load(
        self, ident: str, *, wait_s: float = 60, force: bool = False, **options: Any
    ) -> dict[str, Any]:
        row: dict[str, Any] = self.send_command(
            "load", ident=ident, wait_s=wait_s, force=force, options=options
        )
        return row

    def service_status(self, name: str) -> dict[str, Any]:
        """Return the status of a service."""
        row: dict[str, Any] = self.send_command("status", name=name)[0]
        return row

    def apply(self, group: str, version: int, text: str, **fields: Any) -> dict[str, Any]:
        result: dict[str, Any] = self.send_command(
            "config apply", group=group, version=version, body=text.encode(), **fields
        )
        return result

    def until_state(self, name: str, state: str) -> dict[str, Any]:
        self.until(f"{name} is {state}", lambda: self.service_status(name)["state"] == state)
        return self.service_status(name)

    def until_restarted(self, name: str, pid: int) -> dict[str, Any]:
        """Wait until the service is ready with a PID other than `pid`, and return its status."""
        latest: list[dict[str, Any]] = []

        def has_restarted() -> bool:
            latest[:] = [self.service_status(name)]
            return latest[0]["state"] == "ready" and latest[0]["pid"] not in (None, pid)

        self.until(f"{name} has restarted", has_restarted)
        return latest[0]

    def until_listed(self, name: str, state: str) -> dict[str, Any]:
        """Wait until a service that may not be loaded yet reaches `state`."""
        self.until(
            f"{name} is {state}",
            lambda: (
                {row["service"]: row["state"] for row in self.send_command("status")}.get(name)
                == state
            ),
        )
        return self.service_status(name)

    def recorded_events(self, name: str) -> list[str]:
        """Return the events that the sample service has recorded, such as starts, without PIDs."""
        path = self.root.service(name) / "data" / "notes"
        return (
            [line.rpartition(" ")[0] for line in path.read_text().splitlines()]
            if path.exists()
            else []
        )
