"""What a test asks of a supervisor, real or simulated: commands, and waiting for their effects."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from hart.root import Root
from supervisor.model.settings import Settings


class Operator(ABC):
    root: Root
    settings: Settings

    @abstractmethod
    def ask(self, command: str, **fields: Any) -> Any:
        """Carry out a command of the control socket."""

    @abstractmethod
    def until(self, what: str, true: Callable[[], object]) -> None:
        """Wait for it, with a deadline."""

    def load(
        self, ident: str, *, wait_s: float = 60, force: bool = False, **options: Any
    ) -> dict[str, Any]:
        row: dict[str, Any] = self.ask(
            "load", ident=ident, wait_s=wait_s, force=force, options=options
        )
        return row

    def row(self, name: str) -> dict[str, Any]:
        row: dict[str, Any] = self.ask("status", name=name)[0]
        return row

    def apply(self, group: str, version: int, text: str, **fields: Any) -> dict[str, Any]:
        result: dict[str, Any] = self.ask(
            "config apply", group=group, version=version, body=text.encode(), **fields
        )
        return result

    def until_state(self, name: str, state: str) -> dict[str, Any]:
        self.until(f"{name} is {state}", lambda: self.row(name)["state"] == state)
        return self.row(name)

    def until_again(self, name: str, pid: int) -> dict[str, Any]:
        """Ready with another process than this one."""
        seen: list[dict[str, Any]] = []

        def again() -> bool:
            seen[:] = [self.row(name)]
            return seen[0]["state"] == "ready" and seen[0]["pid"] not in (None, pid)

        self.until(f"{name} runs again", again)
        return seen[0]

    def until_listed(self, name: str, state: str) -> dict[str, Any]:
        """As until_state, for a service that is not known yet."""
        self.until(
            f"{name} is {state}",
            lambda: {row["service"]: row["state"] for row in self.ask("status")}.get(name) == state,
        )
        return self.row(name)

    def notes(self, name: str) -> list[str]:
        """What the service has noted, without pids."""
        path = self.root.service(name) / "data" / "notes"
        return (
            [line.rpartition(" ")[0] for line in path.read_text().splitlines()]
            if path.exists()
            else []
        )
