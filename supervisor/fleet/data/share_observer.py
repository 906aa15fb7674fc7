"""Describe what the ring says about a service whose files are on a share.

All members use one directory, so it has the latest *generation* as soon as any of them has switched
to that. No mark is stored on the share, which may lack extended attributes.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from supervisor.fleet.core.data_reports import DataReport
from supervisor.fleet.core.data_start_rules import Situation
from supervisor.fleet.core.shared_data_rules import Peer, Sharing
from supervisor.fleet.data.ring_view import RingView
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.lifecycle.events import ServiceState

PREPARING_STATES: Final = (
    ServiceState.WAITING,
    ServiceState.INITIALIZING,
    ServiceState.SPAWNING,
    ServiceState.STARTING,
)


def list_peers(view: RingView) -> tuple[Peer, ...]:
    reports = view.read_reports(view.name)
    shares = {key: report.share for key, report in reports.items() if report.share is not None}
    member_ids = {*filter(None, view.list_receivers(view.name)), *shares} - {view.own_id}
    return tuple(
        Peer(
            member_id=member_id,
            name=view.host.leases.get_member_name(bytes.fromhex(member_id)),
            report=shares.get(member_id),
        )
        for member_id in sorted(member_ids)
        if view.is_reachable(member_id)
    )


def list_unshared_holders(view: RingView) -> tuple[str, ...]:
    """Return the other hosts that are expected to bring the data from their own disks."""
    reports = view.read_reports(view.name)
    joined = {key for key, report in reports.items() if report.share and report.share.has_joined}
    return tuple(
        holder.name
        for holder in view.list_holders()
        if holder.member_id not in joined and (holder.is_reachable or holder.is_listed)
    )


def list_adding_holders(view: RingView) -> tuple[str, ...]:
    """Return the other hosts that are expected to add their files to the shared ones."""
    reports = view.read_reports(view.name)
    adding = {key for key, report in reports.items() if report.share and report.share.is_adding}
    return tuple(
        holder.name
        for holder in view.list_holders()
        if holder.member_id in adding and (holder.is_reachable or holder.is_listed)
    )


def is_preparing(view: RingView) -> bool:
    service = view.host.services.get(view.name)
    if service is None or not service.spec.should_run:
        return False
    if service.spec.is_job:
        return view.records.get(view.name).held is None
    return service.machine.state in PREPARING_STATES


def _precedes(peer: Peer, own_id: str) -> bool:
    report = peer.report
    is_coming = report is not None and report.is_preparing and not report.is_stuck
    return is_coming and peer.member_id < own_id


def read_epoch(view: RingView) -> object:
    """Return a value that changes whenever a restore has replaced the files."""
    return view.known, bool(view.list_switched_members())


def observe(view: RingView, seen: Sharing) -> Situation:
    """Return the situation, as far as it follows from the ring and from the probe."""
    local, reports = view.records.get(view.name), view.read_reports(view.name)
    members = [peer.report for peer in seen.peers if peer.report and peer.report.has_joined]
    serving = view.host.census.serving_members(view.group)
    switched = view.list_switched_members()
    holders = tuple(
        replace(holder, is_switching=not switched)
        for holder in view.list_holders()
        if reports.get(holder.member_id, DataReport()).share is not None
    )
    is_current = local.held is not None and view.known in (None, local.held)
    has_had_files = local.has_had_files and is_current
    return Situation(
        is_shared=True,
        has_several_hosts=view.has_several_hosts,
        has_backups=view.name in view.declaration.backups.services,
        has_host_backups=view.backup_place == HOST_PLACE,
        known=view.known,
        holders=holders,
        has_serving_peer=any(member.sys.member_id != view.own_id for member in serving),
        has_started_peer=any(report.has_started for report in members),
        has_peer_had_files=any(report.has_had_files for report in members),
        is_first_member=not any(_precedes(peer, view.own_id) for peer in seen.peers),
        is_assigned=seen.is_assigned,
        is_empty=seen.probe is not None and seen.probe.is_attached and seen.probe.is_empty,
        held=local.held,
        has_same_directory=True,
        has_had_files=has_had_files,
        staged=local.staged,
        is_accepted=local.is_accepted,
    )
