"""Hand a service's data over to the host that now has its role.

The *target* publishes a request, and this host responds with a series of *offers*. Each is a copy
that the target fetches, verifies and then confirms as *staged*.

1. The first copies are taken while the service runs, so that the last one has few changes.
2. The service's clients are paused (see client_pause.py). It is stopped, and the last copy is
   offered.
3. Once the target has confirmed that, this host begins a new *generation* of the data. That makes
   the target switch to its copy, and outdates the data here, which stays on disk.

Only this host decides, with one write to its disk. If anything fails before that, the service here
starts again, and the target's copy is never used.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import Final

from steadlib.errors import UnavailableError
from steadlib.limits import JOB_WAIT_S
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.fleet.core.data_reports import (
    CopyOffer,
    DataReport,
    Generation,
    choose_next_number,
)
from supervisor.fleet.data.client_pause import ClientPause
from supervisor.fleet.data.records import DataRecords
from supervisor.fleet.data.ring_view import Target
from supervisor.fleet.data.worker_tasks import run_task
from supervisor.gossip.keys.identity import seal_for
from supervisor.model.backups.tasks import ServeCopies, TakeCopy, TakenCopy

POLL_S: Final = 0.05
QUICK_COPY_S: Final = 5.0  # After a longer copy, the changes since then are copied first.
PAUSE_MARGIN_S: Final = 60.0  # The service stops for at most this much longer than a first copy.


class Handover:
    """One attempt. `is_paused` tells the owner that the service must stop."""

    def __init__(
        self,
        host: Host,
        records: DataRecords,
        target: Target,
        *,
        read_report: Callable[[], DataReport],
        is_stopped: Callable[[], bool],
        wake: Callable[[], None],
    ) -> None:
        self._host, self._records, self._target = host, records, target
        self._read_report, self._is_stopped, self._wake = read_report, is_stopped, wake
        self._name, self._key = target.request.service, secrets.token_hex(32)
        self.target_name = host.leases.get_member_name(bytes.fromhex(target.member_id))
        self.offer: CopyOffer | None = None
        self.is_paused = False

    async def run(self, own_ip: str, client_pause: ClientPause) -> None:
        started_at = clock.now()
        first = await self._take_copy(is_first=True)
        task = ServeCopies(
            service=self._name,
            key=self._key,
            ip=own_ip,
            port=first.free_port,
            client_ip=self._target.request.ip,
        )
        server = asyncio.ensure_future(run_task(self._host, task))
        try:
            await self._send(first, task, server)
            duration_s = clock.now() - started_at
            if duration_s > QUICK_COPY_S:
                await self._send(await self._take_copy(), task, server)
            async with client_pause.hold(JOB_WAIT_S, ignore):
                await self._finish(task, server, duration_s + PAUSE_MARGIN_S)
        finally:
            self.offer, self.is_paused = None, False
            self._wake()
            server.cancel()
            await asyncio.gather(server, return_exceptions=True)

    async def _finish(
        self, task: ServeCopies, server: asyncio.Future[None], limit_s: float
    ) -> None:
        self.is_paused = True
        self._wake()
        try:
            async with asyncio.timeout(limit_s):
                while not self._is_stopped():  # noqa: ASYNC110  No single event says this.
                    await asyncio.sleep(POLL_S)
                last = await self._take_copy()
                await self._send(last, task, server)
        except TimeoutError:
            cause = f"has not confirmed the last copy of {self._name}, which therefore continues"
            raise UnavailableError(self.target_name, cause) from None
        number = choose_next_number(self._records.get(self._name).known, 0, clock.wall())
        source = self._host.sys.hostname
        if self._target.service != self._name:
            source = f"{self._name} on {source}"
        origin = f"moved from {source} to {self.target_name}; nothing was lost"
        if self._target.service != self._name:
            self._records.save(self._name, other_name=self._target.service)
        generation = Generation(number, last.id, origin)
        self._records.save(self._name, self._target.service, known=generation, is_retired=True)
        self._host.journal.write("service", self._name, f"its data has {origin}")

    async def _take_copy(self, *, is_first: bool = False) -> TakenCopy:
        task = TakeCopy(
            service=self._name, key=self._key, is_first=is_first, is_stopped=self.is_paused
        )
        return await run_task(self._host, task)

    async def _send(self, copy: TakenCopy, task: ServeCopies, server: asyncio.Future[None]) -> None:
        """Offer a copy, and wait until the target has staged it."""
        member = self._host.ring.members.get(bytes.fromhex(self._target.member_id))
        if member is None:
            raise UnavailableError(self.target_name, "has left the ring")
        self.offer = CopyOffer(
            target=self._target.member_id,
            ip=task.ip,
            port=task.port,
            sealed_key=seal_for(member.announcement.public_key, self._key.encode()),
            copy_id=copy.id,
            path=copy.path,
        )
        self._wake()
        while self._read_report().staged != copy.id:
            if server.done():
                server.result()
                raise UnavailableError(f"the server for the data of {self._name}", "was stopped")
            await asyncio.sleep(POLL_S)
