"""Give a group whose majority of electors is lost a new electorate (see core/recovery.py)."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from msgspec import Struct

from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.cluster.lease.core import documents, recovery
from supervisor.cluster.lease.core.lease import Electorate
from supervisor.cluster.lease.electorate_changes import write_electorate
from supervisor.gossip.engine.core.record_exchange import is_terminated
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.at_risk import is_leaving
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.timeline.core.entry import EntryCode, EntryKind

if TYPE_CHECKING:
    from supervisor.cluster.lease.driver import Leases
    from supervisor.service.data.guard import DataSummary


class RecoveryPlan(Struct, frozen=True, kw_only=True):
    electorate: Electorate
    lost: tuple[MemberId, ...]
    electors: tuple[MemberId, ...]  # Empty if no reachable host has the service.
    host_count: int  # The number of reachable hosts that have the service.


def list_group_hosts(leases: Leases, group: ServiceGroup) -> list[MemberId]:
    """Return the hosts that have a group's service loaded, those that serve it first."""
    census = leases.census
    members = (*census.members(group), *census.inactive.get(str(group), ()))
    ordered = sorted(members, key=lambda item: (not item.serving, item.awaits_data))
    return [bytes.fromhex(member.sys.member_id) for member in ordered if not member.is_removed]


def plan_recovery(leases: Leases, group: ServiceGroup) -> RecoveryPlan | None:
    """Return the plan, or None unless the group lacks a quorum or a leader that has taken over.

    A member may refuse to take over without the data of another, even if no elector is lost.
    """
    host, electorate = leases.host, leases.electorate(group)
    if electorate is None:
        return None
    reachable = host.ring.get_responsive_member_ids()
    lost = tuple(member for member in electorate.members if member not in reachable)
    has_quorum = not leases.missing_electors(group, electorate)
    if has_quorum and leases.find_serving_token(group):
        return None
    members = [member for member in list_group_hosts(leases, group) if member in reachable]
    members.sort(key=lambda member: is_leaving(host.records, member))
    electors = electorate.members
    if lost:
        electors = recovery.choose_electors(electorate, reachable, members)
    return RecoveryPlan(
        electorate=electorate,
        lost=lost,
        electors=electors if members else (),
        host_count=len(members),
    )


def describe_loss(
    leases: Leases, group: ServiceGroup, plan: RecoveryPlan, data: DataSummary | None
) -> list[str]:
    """Say what is known about the data of each remaining member."""
    census, note = leases.census, leases.find_newest_note(group, plan.electorate)
    members = (*census.members(group), *census.inactive.get(str(group), ()))
    empty_ids = {member.sys.member_id for member in members if member.awaits_data}
    reachable = leases.host.ring.get_responsive_member_ids()
    lines = []
    for member in filter(reachable.__contains__, list_group_hosts(leases, group)):
        name = leases.get_member_name(member)
        if member.hex() in empty_ids or (data is not None and member.hex() not in data.holders):
            lines.append(f"{name} does not have the current data; {_describe_fallback(data)}")
        elif not note.text:
            continue
        elif note.permits(member):
            lines.append(f"{name} lacks only the writes since it last had contact with the leader")
        else:
            since = clock.format_timestamp(note.written_at)
            lines.append(f"{name} has not been following the leader since {since} or earlier")
    return lines


def _describe_fallback(data: DataSummary | None) -> str:
    if data is None or not data.has_backup_location:
        return "it cannot lead, because there is no backup location"
    if not data.saved:
        return "as the leader, it restores the newest backup and any archived log"
    saved = clock.format_timestamp(data.saved)
    return f"as the leader, it restores the backup of {saved} and any archived log"


def measure_wait_s(leases: Leases, plan: RecoveryPlan) -> float:
    """Return the time until any lease that the lost electors have granted has expired."""
    known = filter(None, map(leases.host.ring.members.get, plan.lost))
    times = (
        clock.now() if member.health is MemberHealth.ALIVE else member.health_changed_at
        for member in known  # A host that hears nobody is slow to suspect the others.
    )
    lost_at = max(times, default=-inf)
    return max(0.0, lost_at + plan.electorate.acceptor_duration_s - clock.now())


def is_automatic_writer(leases: Leases, group: ServiceGroup, plan: RecoveryPlan) -> bool:
    host = leases.host
    hosts = list_group_hosts(leases, group)
    known = filter(None, map(host.ring.members.get, (*plan.lost, *hosts)))
    writer = recovery.find_automatic_writer(
        plan.electorate,
        hosts,
        terminated={member.id for member in known if is_terminated(host.records, member)},
        reachable=host.ring.get_responsive_member_ids(),
    )
    return writer == leases.own_member_id


async def recover(
    leases: Leases, group: ServiceGroup, plan: RecoveryPlan, *, is_requested: bool
) -> None:
    """Write the new electorate. Only an operator's request permits a loss of data."""
    host, rounds = leases.host, [plan.electorate.first_token]
    for member in (*plan.electorate.members, *plan.electors):
        fact = read_host_fact(host.records, member, documents.fact_name(group))
        if (vote := documents.read_snapshot(fact)) is not None:
            rounds += [vote.promised, vote.round]
    await write_electorate(
        leases,
        group,
        plan.electors,
        size=recovery.choose_full_size(plan.electorate),
        first_token=recovery.choose_first_token(rounds, clock.wall()),
        is_recovering=is_requested,
        is_requested=is_requested,
    )
    lost, electors = (
        summarize_names([leases.get_member_name(member) for member in members])
        for members in (plan.lost, plan.electors)
    )
    source = "an operator has confirmed" if is_requested else "the cloud has terminated them"
    text = f"has made {electors} the electors, because {lost or 'some writes'} are lost: {source}"
    host.journal.write(
        "lease", group.service, f"this host {text}", level="warning", group=str(group)
    )
    host.local_timeline.record(
        clock.wall(), EntryKind.LEADER, text, group=str(group), code=EntryCode.PROBLEM
    )
    host.changed.notify_all()
