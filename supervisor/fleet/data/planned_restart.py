"""Let the clients' jobs and workers finish before a rollout or a reboot stops their server.

A restart closes the connections of a group's leader or only member, which would fail a running job
or task. The clients' main processes keep serving, because their requests are short and a stop would
cost more of them. client_pause.py has the requests and replies.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from supervisor.api.host import Host
from supervisor.fleet.data.client_pause import RETURN_S, ClientPause
from supervisor.fleet.data.worker_tasks import Activity
from supervisor.model.lifecycle.events import ServiceState
from supervisor.service.instance import Service

RETRY_S: Final = (15.0, 60.0)  # The clients' other jobs run between two attempts.
BEGIN_S: Final = 30.0  # A rollout that has not restarted the server by then has been aborted.


class PlannedRestart:
    """The pause of one server's clients during its restarts."""

    def __init__(self, host: Host, name: str, pause: ClientPause, wake: Callable[[], None]) -> None:
        self._host, self._pause, self._wake = host, pause, wake
        self._activity = Activity(host, name, wake, RETRY_S)
        self._is_paused = False
        self._wait_reason = ""

    def prepare(self, service: Service, *, is_reboot: bool) -> str:
        """Pause the clients if necessary, and return why the restart must still wait, or ""."""
        if self._is_paused or not self._is_irreplaceable(service) or not self._pause.has_clients:
            return ""
        if service.overlap.can_start_alongside and not is_reboot:
            return ""
        # A reboot has already waited for the jobs, for as long as the operator has allowed.
        hold = partial(self._hold, service, awaits_jobs=not is_reboot)
        self._activity.ensure((service.run.process.start_id, is_reboot), hold)
        return self._activity.problem or self._wait_reason or "pausing the clients' work"

    def cancel(self) -> None:
        self._activity.cancel()

    def _is_irreplaceable(self, service: Service) -> bool:
        if not service.serving:
            return False
        members = self._host.census.serving_members(service.spec.service_group)
        has_peer = any(member.sys.member_id != self._host.sys.member_id for member in members)
        return service.handover.is_leader or not has_peer

    async def _hold(self, service: Service, *, awaits_jobs: bool) -> None:
        start_id = service.run.process.start_id

        def has_begun() -> bool:
            is_same_process = service.run.process.start_id == start_id
            return not is_same_process or service.machine.state is not ServiceState.READY

        def has_ended() -> bool:
            leader = self._host.leases.leader(service.spec.service_group)
            has_successor = leader is not None and leader[0] != self._host.sys.member_id
            return has_successor or service.machine.state is ServiceState.READY

        try:
            async with self._pause.hold_workers(self._report_wait, awaits_jobs=awaits_jobs):
                self._is_paused = True
                self._wake()
                await self._host.changed.wait_until(has_begun, BEGIN_S)
                await self._host.changed.wait_until(has_ended, RETURN_S)
        finally:
            self._is_paused, self._wait_reason = False, ""

    def _report_wait(self, reason: str) -> None:
        self._wait_reason = reason
        self._wake()
