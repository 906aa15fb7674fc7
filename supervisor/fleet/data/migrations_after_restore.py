"""Repeat a service's release hook after the data of a service that it binds has been replaced.

A restored database has the schema of its backup, which may be older than the running release. Once
the server runs with that data, its clients restart in turn, and each runs its release hook first.
service_data.py requests the same for a service's own data.

Each restore or move begins a new *generation* of the data, and `known` is the latest one. Only a
*replacement*, such as a restore, needs the hook, because a move keeps the schema. A client's
`migrated` has the last generation of each server for which it has requested the hook.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from supervisor.base import clock
from supervisor.fleet.core.data_reports import DataReport, Migration
from supervisor.fleet.data.ring_view import RingView
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, Event
from supervisor.service.instance import Service

RESTART_CAUSE: Final = "repeating the release hook for replaced data"
POLL_S: Final = 1.0  # A reservation of a turn expires unless it is repeated.


def is_in_service(view: RingView) -> bool:
    """Return whether a group serves, and only with the latest generation of its data."""
    serving = {member.sys.member_id for member in view.host.census.serving_members(view.group)}
    return bool(serving) and serving <= view.list_switched_members()


def list_migrations(view: RingView) -> Iterator[tuple[str, str, Migration]]:
    """Yield the service, member ID and state for each member that uses a service's data."""
    # A client has no permit for the server's group, and can at most delay the result.
    server_reports = view.records.read_reports(view.name) | view.read_all_reports(view.name)
    for name in (view.name, *view.declaration.list_clients(view.name)):
        client = view.view_other(name)
        reports = client.read_all_reports(name)
        for member_id, server_report in server_reports.items():
            if not (client.is_assigned(member_id) and view.is_reachable(member_id)):
                continue
            # A host's report of its hook is outdated until that host knows the generation.
            is_informed = server_report.known == view.known
            state = reports.get(member_id, DataReport()).migration
            yield name, member_id, state if is_informed else Migration.PENDING


def _list_replaced_servers(view: RingView, service: Service) -> Iterator[tuple[RingView, int]]:
    """Yield the bound services whose replaced data is new to a service, with its generation."""
    migrated = view.records.get(view.name).migrated
    for bind in service.spec.binds:
        name = bind.group.partition(".")[0]
        if name == view.name or view.declaration.find_service(bind.group) is None:
            continue
        server = view.view_other(name)
        known = server.known
        if known is not None and known.is_replacement and known.number > migrated.get(name, 0):
            yield server, known.number


class Migrator:
    """The part of one service of this host that follows the data of its servers."""

    def __init__(self) -> None:
        self._has_restarted = False  # A start that fails must not cause further restarts.
        self._has_reservation = False
        self.status = Migration.NONE

    def step(self, view: RingView, service: Service | None) -> float:
        """Act once, and return the monotonic time of the next step."""
        self.status = Migration.NONE
        if service is None:
            return inf
        awaits_server = self.note_replacements(view, service)
        hook = service.release_hook
        is_affected = hook.exists and service.spec.should_run and not service.spec.is_job
        must_repeat = is_affected and hook.must_repeat
        if must_repeat and hook.has_failed and not awaits_server:
            self.status = Migration.FAILED
        elif must_repeat or (is_affected and awaits_server):
            self.status = Migration.PENDING
        awaits_restart = service.machine.state in (*UP_STATES, *BACKOFF_STATES)
        if must_repeat and awaits_restart and not (self._has_restarted or hook.has_failed):
            self._restart_in_turn(service)
        elif self._has_reservation and service.is_idle:
            self._has_reservation = False
            service.turn.cancel_reservation(RESTART_CAUSE)
        self._has_restarted = self._has_restarted and hook.must_repeat
        is_busy = self._has_reservation or self.status is Migration.PENDING
        return clock.now() + POLL_S if is_busy else inf

    def note_replacements(self, view: RingView, service: Service) -> bool:
        """Request the hook for each server that is ready, and return whether any other remains."""
        awaits_server = False
        for server, number in _list_replaced_servers(view, service):
            # A hook that is running may have begun with the former data.
            if service.release_hook.is_in_progress or not is_in_service(server):
                awaits_server = True
                continue
            service.release_hook.request_repeat()
            self._has_restarted = False
            migrated = view.records.get(view.name).migrated | {server.name: number}
            view.records.save(view.name, migrated=migrated)
        return awaits_server

    def _restart_in_turn(self, service: Service) -> None:
        self._has_reservation = True
        if service.turn.reserve(RESTART_CAUSE):
            self._has_restarted = True
            service.send(Event.RESTART, RESTART_CAUSE, hands_over=True)
