"""Offer the log archive to a PostgreSQL member, and fetch from it when the member asks.

A standby that has been elected may lack commits that the lost leader had already archived. If
OFFER_FILE exists in its `var` directory, it writes REQUEST_FILE there before its promotion, and a
worker process then downloads the missing write-ahead log.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.fleet.core.data_reports import FIRST_GENERATION
from supervisor.fleet.data.backup_scheduler import read_location
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.model.backups.log_requests import OFFER_FILE, REQUEST_FILE
from supervisor.model.backups.tasks import FetchLog, ServerLogin
from supervisor.model.spec.spec import Topology
from supervisor.service.instance import Service

RETRY_S: Final = (2.0, 30.0)
POLL_S: Final = 0.5  # No event tells of a request. Only an elected member's directory is polled.
# A standby can still count as serving for this long after its election. A request that comes even
# later is found with the next check of the service's files.
ELECTED_S: Final = 60.0


class StandbyLog:
    def __init__(self, host: Host, name: str, wake: Callable[[], None]) -> None:
        self._host, self._name = host, name
        self._fetching = Activity(host, name, wake, RETRY_S)
        self._elected_at = inf

    def stop(self) -> None:
        self._fetching.cancel()
        self._elected_at = inf

    def step(self, view: RingView, service: Service | None, login: ServerLogin | None) -> float:
        """Act once, and return the time of the next step. `login` is None without an archive."""
        if service is None or service.spec.topology is not Topology.LEADER:
            self.stop()
            return inf
        var_dir = self._host.root.service(service.name) / "var"
        with suppress(OSError, SteadError):  # The directory exists once the service is prepared.
            if self._name not in view.declaration.backups.services:
                (var_dir / OFFER_FILE).unlink(missing_ok=True)
            elif login is not None and not os.path.lexists(var_dir / OFFER_FILE):
                write_atomic(var_dir / OFFER_FILE, b"")
        if login is None or self._host.leases.token(service.spec.service_group) is None:
            self.stop()
            return inf
        if os.path.lexists(var_dir / REQUEST_FILE):
            self._fetching.ensure(login, partial(self._fetch, view, login))
        self._elected_at = min(self._elected_at, clock.now())
        is_settled = service.serving and clock.now() > self._elected_at + ELECTED_S
        return inf if is_settled else clock.now() + POLL_S

    async def _fetch(self, view: RingView, login: ServerLogin) -> None:
        task = FetchLog(
            service=self._name,
            kind="postgresql",
            location=read_location(self._host, view.declaration.backups, self._name),
            generation=(view.records.get(self._name).held or FIRST_GENERATION).number,
            port=login.port,
        )
        await run_task(self._host, task)
