"""Look for a cause of a service's errors other than its update."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Final

from steadlib.limits import MIB
from supervisor.base import clock
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.traffic.dependencies import Dependencies

if TYPE_CHECKING:
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

CONNECT_TIMEOUT_S: Final = 1.0
RETRY_S: Final = 5.0


async def accepts_connections(member: GroupMember) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            port = choose_web_port(member.exports)
            _, writer = await asyncio.open_connection(member.sys.ip, port)
    except OSError:
        return False
    writer.close()
    return True


def is_disk_full(path: Path) -> bool:
    try:
        return shutil.disk_usage(path).free < MIB
    except OSError:
        return False


class OtherCauses:
    """The checks for a full disk, and for a dependency that is down or cannot be reached.

    The ring takes seconds to notice a lost host, and does not notice a broken route to it, so this
    host also connects to the dependencies. It does so rarely, because databases log such probes.
    """

    def __init__(self, host: HostResources, service: Service) -> None:
        self._host, self._service = host, service
        self._dependencies = Dependencies()
        self._probed: set[str] = set()
        self._reached: set[str] = set()
        # A group may never accept probes. It explains errors once, while the ring checks its host.
        self._doubted: set[str] = set()
        self._retry_at: float | None = None  # This is None if the last probe found no problem.

    async def check(self, *, has_new_errors: bool) -> bool:
        """Return whether there is such a cause."""
        service = self._service
        history = self._host.request_counters.get_history(str(service.spec.service_group))
        self._dependencies.update(service.host.census, service.spec, history, clock.now())
        groups = {str(member.group) for member in self._dependencies.serving}
        is_retry_due = self._retry_at is not None and clock.now() >= self._retry_at
        if has_new_errors or is_retry_due or groups - self._probed:
            self._probed |= groups
            has_cause = await self._probe(has_new_errors=has_new_errors)
            self._retry_at = clock.now() + RETRY_S if has_cause else None
        return self._dependencies.is_down or self._retry_at is not None

    async def _probe(self, *, has_new_errors: bool) -> bool:
        host = self._host
        for member in self._dependencies.serving:
            if member.sys.member_id == host.sys.member_id:
                continue
            if await accepts_connections(member):
                self._reached.add(str(member.group))
            elif str(member.group) in self._reached or self._service.host.tunnel.problem:
                return True
            elif has_new_errors and str(member.group) not in self._doubted:
                self._doubted.add(str(member.group))
                return True
        return await asyncio.to_thread(is_disk_full, host.root.service(self._service.name) / "data")
