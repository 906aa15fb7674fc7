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
    """Return the plan, or None unless most of the group's electors do not respond."""
    host, electorate = leases.host, leases.electorate(group)
    if electorate is None or not (lost := tuple(leases.missing_electors(group, electorate))):
        return None
    reachable = host.ring.get_responsive_member_ids()
    members = [member for member in list_group_hosts(leases, group) if member in reachable]
    members.sort(key=lambda member: is_leaving(host.records, member))
    return RecoveryPlan(
        electorate=electorate,
        lost=lost,
        electors=recovery.choose_electors(electorate, reachable, members) if members else (),
        host_count=len(members),
    )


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
    leases: Leases,
    group: ServiceGroup,
    plan: RecoveryPlan,
    *,
    is_requested: bool,
    is_data_lost: bool = True,
) -> None:
    host, rounds = leases.host, [plan.electorate.first_token]
    for member in (*plan.electorate.members, *plan.electors):
        fact = read_host_fact(host.records, member, documents.fact_name(group))
        if (vote := documents.read_snapshot(fact)) is not None:
            rounds += [vote.promised, vote.round]
    await write_electorate(
        leases,
        group,
        plan.electors,
        size=plan.electorate.full_size,
        first_token=recovery.choose_first_token(rounds, clock.wall()),
        is_recovering=is_data_lost,
        is_requested=is_requested,
    )
    lost, electors = (
        summarize_names([leases.get_member_name(member) for member in members])
        for members in (plan.lost, plan.electors)
    )
    source = "an operator has confirmed" if is_requested else "the cloud has terminated them"
    text = f"has made {electors} the electors, because {lost} are lost: {source}"
    host.journal.write(
        "lease", group.service, f"this host {text}", level="warning", group=str(group)
    )
    host.local_timeline.record(
        clock.wall(), EntryKind.LEADER, text, group=str(group), code=EntryCode.PROBLEM
    )
    host.changed.notify_all()
