"""Stop and start an application while its database is replaced."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.running_jobs import Scope
from steadlib.cli.console import say
from supervisor.model.messages.service import StartService, StopService

START_TIMEOUT_S: Final = 300


class Instance(NamedTuple):
    host: HostConnection
    service: str


class Application(NamedTuple):
    """The services that use one database.

    Attributes:
        job_scope: The services whose running jobs must finish before the application stops.
        resume_command: The command that starts the application if the pause is interrupted.
    """

    name: str
    instances: Sequence[Instance]
    job_scope: Scope
    resume_command: str

    def list_active(self) -> list[Instance]:
        return [item for item in self.instances if item.host.services[item.service].desired == "up"]

    def stop(self, instances: Sequence[Instance], *, replaces_data: bool = False) -> None:
        """Stop instances. With `replaces_data`, their next start runs the release hook again."""
        say(f"stopping {self.name}; if this is interrupted, run {self.resume_command}")
        map_concurrently(
            instances,
            lambda item: item.host.send(
                StopService(name=item.service, replaces_data=replaces_data)
            ),
        )

    def start(self, active: Sequence[Instance]) -> None:
        say(f"starting {self.name}")
        map_concurrently(
            active,
            lambda item: item.host.send(StartService(name=item.service, wait_s=START_TIMEOUT_S)),
        )
