"""Let a service's copy hosts fetch the backups that this host writes, and stream its log.

A worker serves the repository only while a copy host asks for it, so an idle host runs nothing.
core/backup_copy_rules.py defines the terms, and backup_copy.py is the other side.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts
from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    BackupsOffer,
    BackupsRequest,
    LogOffer,
)
from supervisor.fleet.data.backup_scheduler import LOOPBACK, read_location
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.model.backups.copy_state import COPY_PORTS
from supervisor.model.backups.tasks import ServeBackups, ServerLogin
from supervisor.service.instance import Service

RETRY_S: Final = (2.0, 60.0)


def find_free_port(view: RingView) -> int:
    """Return a port that is neither in use nor offered for another service, or else 0."""
    reports = view.records.own_reports.values()
    offered = {report.backups_offer.port for report in reports if report.backups_offer}
    for port in sorted(set(COPY_PORTS) - offered):
        with suppress(OSError), socket.create_server(("", port)):
            return port
    return 0


class BackupOffers:
    def __init__(self, host: Host, name: str, wake: Callable[[], None]) -> None:
        self._host, self._name = host, name
        self._server = Activity(host, name, wake, RETRY_S)
        self._request: BackupsRequest | None = None
        self.backups: BackupsOffer | None = None
        self.log: LogOffer | None = None

    def stop(self) -> None:
        self._server.cancel()
        self._request = self.backups = self.log = None

    def step(self, view: RingView, service: Service | None, login: ServerLogin | None) -> float:
        """Act as the writer of `service`, unless it is None. Return the time of the next step."""
        copy_hosts = choose_copy_hosts(view.declaration, self._name)
        if service is None or not copy_hosts:
            self.stop()
            return inf
        self.log = self._build_log_offer(view, service, login)
        requests = self._list_requests(view, copy_hosts)
        if self._request not in requests:
            self._server.cancel()
            self._request = self.backups = None
        if requests and self._request is None and not self._server.is_running:
            self._request = requests[0]
            self.backups = BackupsOffer(
                token=self._request.token, ip=view.get_address(), port=find_free_port(view)
            )
        if self._request is not None and self.backups is not None:
            serve = partial(self._serve, view, self._request, self.backups)
            self._server.ensure(self.backups, serve)
        return self._server.retry_at if self._server.retry_at > clock.now() else inf

    def _list_requests(self, view: RingView, copy_hosts: list[str]) -> list[BackupsRequest]:
        requests = (
            report.backups_request
            for member_id, report in view.records.read_reports(self._name).items()
            if member_id in copy_hosts and view.is_reachable(member_id)
        )
        return [request for request in requests if request and request.source == view.own_id]

    def _build_log_offer(
        self, view: RingView, service: Service, login: ServerLogin | None
    ) -> LogOffer | None:
        # A copy host can only derive the password of the login that the archiver has created.
        if login is None or login.password or not service.serving:
            return None
        return LogOffer(
            ip=view.get_address() if login.host == LOOPBACK else login.host,
            port=login.port,
            release=str(service.release),
            generation=(view.records.get(self._name).held or FIRST_GENERATION).number,
        )

    async def _serve(self, view: RingView, request: BackupsRequest, offer: BackupsOffer) -> None:
        task = ServeBackups(
            service=self._name,
            location=read_location(self._host, view.declaration.backups, self._name),
            token=offer.token,
            ip=offer.ip,
            port=offer.port,
            client_ip=request.ip,
        )
        await run_task(self._host, task)
