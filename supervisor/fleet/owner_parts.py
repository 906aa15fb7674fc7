"""Run one instance of a host part for each owner, the fleet file or a project's environment.

Each instance has its own task, so one owner's slow depot, slow check or error delays no other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.fleet.core.owner_lookup import list_owners
from supervisor.fleet.core.owners import describe_owner
from supervisor.service import error_isolation

RESTART_DELAY_S: Final = 1.0


class OwnerParts[Part: HostPart](HostPart):
    """The instances that `create` returns, by owner. An instance stays until the host stops."""

    def __init__(self, host: Host, create: Callable[[str], Part]) -> None:
        self._host, self._create = host, create
        self._parts: dict[str, Part] = {}
        self._add_new_owners()

    def __iter__(self) -> Iterator[Part]:
        return iter(list(self._parts.values()))

    def _add_new_owners(self) -> None:
        for owner in list_owners(self._host.records):
            if owner not in self._parts:
                self._parts[owner] = self._create(owner)

    def get(self, owner: str) -> Part:
        """Return an owner's instance. That of an owner without a declaration is not kept."""
        if owner not in self._parts:
            self._add_new_owners()
        return self._parts.get(owner) or self._create(owner)

    def facts(self) -> Mapping[str, bytes]:
        return {name: body for part in self for name, body in part.facts().items()}

    async def run(self) -> None:
        running = set[str]()
        async with asyncio.TaskGroup() as tasks:
            while not self._host.shutdown_reason:
                self._add_new_owners()
                for owner in sorted(self._parts.keys() - running):
                    running.add(owner)
                    tasks.create_task(
                        self._keep_running(owner), name=f"{self.name} {owner}".strip()
                    )
                await self._host.ring.documents_changed.wait()

    async def _keep_running(self, owner: str) -> None:
        """Run an instance, and again after an unexpected error, which must not stop the others."""
        while True:
            try:
                return await self._parts[owner].run()
            except Exception as error:  # noqa: BLE001  The other owners' instances must keep running.
                error_isolation.report(self._host, self.name, describe_owner(owner), error)
            await asyncio.sleep(RESTART_DELAY_S)
