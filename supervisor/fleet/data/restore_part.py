"""Carry out one service's part in an operator's restore. core/restore_rules.py has the rules.

The host that *leads* the restore publishes an order, which names the parts that must have their
clients paused. Each of their hosts publishes a reply.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from steadlib.errors import UnavailableError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.base.text import shorten_line
from supervisor.fleet import fleet_view
from supervisor.fleet.core import restore_rules
from supervisor.fleet.core.change import Change, ChangeProgress, ChangeRestore
from supervisor.fleet.core.data_reports import (
    TEXT_MAX,
    Generation,
    PendingRestore,
    RestoreOrder,
    RestoreReply,
    RestoreSource,
    choose_next_number,
    format_return_token,
)
from supervisor.fleet.core.owner_lookup import find_document, iter_documents
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.restore_rules import ChangeStanding, Hold, PartAction, PartSituation
from supervisor.fleet.data.client_pause import ClientPause
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.worker_tasks import Activity
from supervisor.model.backups.generations import format_generation
from supervisor.model.spec.spec import Topology
from supervisor.service.data.guard import DataObstacle
from supervisor.service.instance import Service

PAUSE_RETRY_S: Final = (60.0, 60.0)
# Data that may still return is not backed up, because a replacement host would restore it.
BACKUP_DELAY_MAX_S: Final = 600.0


def list_restore_changes(host: Host) -> list[tuple[Change, ChangeProgress]]:
    """Return each change that has a restore, with the progress of its present round."""
    pairs: list[tuple[Change, ChangeProgress]] = []
    for document in iter_documents(host.records):
        changes = document.content.changes
        # This condition spares each start of a service the states of all steps.
        if any(change.restore for change in changes):
            pairs += zip(changes, fleet_view.FleetView(host, document).changes, strict=True)
    return [(change, progress) for change, progress in pairs if change.restore]


def find_change(host: Host, restore_id: str) -> tuple[ChangeStanding, ChangeProgress | None]:
    for change, progress in list_restore_changes(host):
        if change.restore is not None and change.restore.id == restore_id:
            return restore_rules.judge_change(progress, change), progress
    return ChangeStanding.NONE, None


def find_kept_source(view: RingView) -> RestoreSource | None:
    """Return what a service's last restore has chosen, unless the other parts have returned."""
    if (known := view.known) is None or known.source is None:
        return None
    others = (view.view_other(name).known for name in view.declaration.services)
    has_returned = any(restore_rules.has_returned(other, known.restore_id) for other in others)
    is_undone = find_change(view.host, known.restore_id)[0] is ChangeStanding.UNDONE
    return None if has_returned or is_undone else known.source


def is_taken_over(view: RingView, pending: PendingRestore) -> bool:
    """Return whether a replicated part has its restored data on a host that may lead instead."""
    hosts = {pending.lead: pending.lead_host, **pending.followers, view.name: view.own_id}
    for name, member_id in hosts.items():
        part = view.view_other(name)
        spec = part.declared.parse() if part.declared else None
        if spec is None or spec.topology is not Topology.LEADER:
            continue
        holders = part.list_switched_members() - {member_id}
        leader_id, _ = view.host.leases.leader(spec.service_group) or ("", 0)
        is_leading = leader_id == member_id and view.is_reachable(member_id)
        if restore_rules.has_begun(part.known, pending.id) and holders and not is_leading:
            return True
    return False


def iter_restores(
    view: RingView, standing: ChangeStanding = ChangeStanding.OPEN
) -> Iterator[tuple[Change, ChangeRestore]]:
    """Yield the changes that restore a service's data, or that of one of its servers."""
    for change, progress in list_restore_changes(view.host):
        assert change.restore is not None
        is_affected = view.group in change.restore.groups
        is_wanted = restore_rules.judge_change(progress, change) is standing
        if is_affected and is_wanted and progress.change.id == change.id:
            yield change, change.restore


def find_hold(view: RingView, service: Service, release: str) -> DataObstacle | None:
    """Return why a restore's change keeps a release from starting, or None."""
    if service.spec.topology is Topology.LEADER:
        return None  # The member whose turn it is needs the others.
    for _, restore in iter_restores(view, ChangeStanding.UNDONE):
        if any(_is_about_to_return(view.view_other(name), restore) for name in restore.services):
            return DataObstacle("is waiting for the data from before a failed restore")
    for change, restore in iter_restores(view):
        has_all_data = all(
            restore_rules.has_begun(view.view_other(name).known, restore.id)
            for name in restore.services
        )
        hold = restore_rules.find_hold(change, view.group, release, has_all_data=has_all_data)
        if hold is Hold.DATA:
            return DataObstacle("is waiting for the restored data")
        if hold is Hold.OWN_STEP:
            return DataObstacle("is waiting for the release that belongs to the restored data")
    return None


def _is_recovery_on_trial(view: RingView) -> bool:
    """Return whether a project has begun with restored data, and has yet to work with it."""
    known, earliest = view.known, format_generation(clock.wall() - BACKUP_DELAY_MAX_S)
    if known is None or not known.is_replacement or known.number < earliest:
        return False
    document = find_document(view.host.records, view.name)
    if document.owner == FLEET_FILE or document.revision != 1:
        return False
    return not all(item.is_complete for item in fleet_view.FleetView(view.host, document).changes)


def _is_about_to_return(part: RingView, restore: ChangeRestore) -> bool:
    return any(
        report.restore_reply is not None
        and report.restore_reply.id == restore.id
        and part.is_reachable(member_id)
        for member_id, report in part.read_all_reports(part.name).items()
    )


def report_failed_migration(view: RingView, service: Service) -> None:
    """Fail the step of a restore's change, whose earlier release starts despite a failed hook."""
    if service.serving and any(iter_restores(view)):
        reason = "its release hook fails with the restored data"
        view.host.rollout_driver.on_failure(service, reason)


class RestorePart:
    """The part of one service on this host."""

    def __init__(
        self, host: Host, name: str, client_pause: ClientPause, wake: Callable[[], None]
    ) -> None:
        self._host, self._name, self._client_pause, self._wake = host, name, client_pause, wake
        self._pausing = Activity(host, name, wake, PAUSE_RETRY_S)
        self._reply: RestoreReply | None = None

    def close(self) -> None:
        self._pausing.cancel()

    def get_pending(self, view: RingView) -> PendingRestore | None:
        return view.records.get(self._name).restore

    def is_busy(self, view: RingView) -> bool:
        return self._pausing.is_running or self.delays_backups(view)

    def delays_backups(self, view: RingView) -> bool:
        pending = self.get_pending(view)
        if pending is None or not pending.number:
            return _is_recovery_on_trial(view)
        is_recent = 0 <= clock.wall() - pending.begun_at < BACKUP_DELAY_MAX_S
        return is_recent and view.is_reachable(pending.lead_host)

    def build_reply(self, view: RingView) -> RestoreReply | None:
        pending = self.get_pending(view)
        if pending is None or not (self._reply or pending.number):
            return None
        return self._reply or RestoreReply(id=pending.id)

    def decide(self, view: RingView, *, is_leading: bool) -> PartAction:
        """Return what is due. `is_leading` says that this host is working as the lead just now."""
        local = view.records.get(self._name)
        if (pending := local.restore) is None:
            return PartAction.WAIT
        is_lead = pending.lead == self._name
        seen = PartSituation(
            pending=pending,
            known=view.known,
            lead_known=view.view_other(pending.lead).known,
            change=find_change(self._host, pending.id)[0],
            is_staged=local.staged == pending.token,
            has_switched=local.held == view.known,
            is_taken_over=is_taken_over(view, pending),
            elapsed_s=clock.wall() - pending.begun_at,
            is_lead=is_lead,
            is_lead_reachable=view.is_reachable(pending.lead_host),
            is_lead_active=is_leading if is_lead else _read_order(view, pending) is not None,
        )
        return restore_rules.decide_part(seen)

    def begin(self, view: RingView) -> None:
        pending = self.get_pending(view)
        assert pending is not None
        number = choose_next_number(view.known, pending.stored_number, clock.wall())
        generation = Generation(number, pending.token, pending.origin)
        pending = replace(pending, number=number, begun_at=clock.wall())
        view.records.save(self._name, known=generation, restore=pending)
        self._wake()

    def begin_return(self, view: RingView, failure: str) -> None:
        pending = self.get_pending(view)
        assert pending is not None
        number = choose_next_number(view.known, pending.stored_number, clock.wall())
        origin = shorten_line(f"put back after a restore, because {failure}", TEXT_MAX)
        generation = Generation(number, format_return_token(pending.id), origin)
        view.records.save(self._name, known=generation, staged=generation.token)
        self._wake()

    def follow_order(self, view: RingView) -> None:
        """Keep the clients paused for as long as a reachable lead asks for that."""
        pending, order = self.get_pending(view), None
        if pending is not None and pending.lead != self._name:
            order = _read_order(view, pending) if view.is_reachable(pending.lead_host) else None
        if pending is None or order is None or self._name not in order.pausing:
            self._pausing.cancel()
            self._reply = None
        else:
            self._pausing.ensure(order.is_return, partial(self._pause, pending, order))

    async def _pause(self, pending: PendingRestore, order: RestoreOrder) -> None:
        reply = RestoreReply(id=pending.id, is_return=order.is_return)
        self._reply = reply
        try:
            async with self._client_pause.hold(order.job_wait_s, ignore):
                self._reply = replace(reply, is_paused=True, may_return=pending.may_return)
                self._wake()
                await asyncio.Event().wait()
        except UnavailableError as error:
            problem = shorten_line(str(error), TEXT_MAX)
            self._reply = replace(reply, problem=problem, advice=error.next[:TEXT_MAX])
            raise


def _read_order(view: RingView, pending: PendingRestore) -> RestoreOrder | None:
    report = view.view_other(pending.lead).read_report(pending.lead_host, pending.lead)
    order = report.restore_order if report is not None else None
    return order if order is not None and order.id == pending.id else None
