"""The base class of simulated hosts, which run the real supervisor code in virtual time."""

from __future__ import annotations

import asyncio
import os
import subprocess
from abc import abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from supervisor.api.commands import table
from supervisor.api.host import Host
from supervisor.model.groups.census import GroupMember
from supervisor.service.run import hook_runner, sockets
from tests.support.supervisor import simulated_command
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.simulated_holder import SimulatedHolder
from tests.support.supervisor.simulated_programs import Program


class SimulatedHost(Operator):
    """A real supervisor with simulated processes. It keeps the last command's progress messages."""

    holder: SimulatedHolder
    progress_messages: list[str]

    @property
    @abstractmethod
    def internals(self) -> Host:
        """The running supervisor's components."""

    @abstractmethod
    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the supervisor's event loop, and advance the time until it returns."""

    def send_command(self, command: str, **fields: Any) -> Any:
        """Run a command and return its response, or the list of its parts if it is a stream."""
        self.progress_messages, parts = [], list[Any]()
        response = self._run(
            self._dispatch(
                {"command": command, **fields}, self.progress_messages.append, parts.append
            )
        )
        return parts if response is None else response

    def send_concurrently(self, *requests: Mapping[str, Any]) -> list[Any]:
        """Run requests that arrive at the same moment."""

        async def send_all() -> list[Any]:
            return await asyncio.gather(
                *(
                    self._dispatch(request, self.progress_messages.append, lambda _: None)
                    for request in requests
                )
            )

        return self._run(send_all())

    async def _dispatch(
        self,
        request: Mapping[str, Any],
        on_progress: Callable[[str], None],
        on_part: Callable[[Any], None],
    ) -> Any:
        response = await table.dispatch_request(self.internals, request, on_progress)
        if not isinstance(response, AsyncGenerator):
            return response
        async for item in response:
            on_part(item)
        return None

    def stead(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command line."""
        return simulated_command.run(
            self.root, lambda _, *request: self._run(self._dispatch(*request)), arguments, stdin
        )

    def log(self) -> str:
        return self.settings.journal.read_text()

    def member(self, service: str) -> GroupMember | None:
        """Return a service as this host has published it to the other hosts."""
        return self.internals.services[service].published.last_member

    def stub_hook(self, service: str, hook: str, *programs: Program) -> None:
        """Replace a hook's script for its next starts. The last program stays in effect.

        The hook `run` is the service's process, and `probe` is the command of a probe.
        """
        self.holder.override_hook(service, hook, *programs)

    def start_times(self, service: str, hook: str = "run") -> list[float]:
        """Return the start times of a process or hook, in seconds since the host was created."""
        return [start.at for start in self.holder.starts[service, hook]]


@contextmanager
def without_processes(run_hook: Callable[..., Awaitable[Any]]) -> Iterator[None]:
    """Replace hook processes with `run_hook`, and disable service sockets and fsync."""
    no_sockets = dict.fromkeys(
        ("provide_sockets", "prepare_port_sharing", "route_connections", "reset_routing", "close"),
        lambda *_, **__: None,
    )
    with (
        patch.object(os, "fsync", lambda _: None),
        patch.object(hook_runner, "run", run_hook),
        patch.multiple(
            sockets, **no_sockets, has_opened_port=lambda *_: True, can_share=lambda *_: True
        ),
    ):
        yield
