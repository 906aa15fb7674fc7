"""Decide which members of a fleet must have the ring's operators before an apply succeeds."""

from __future__ import annotations

from stead.hosts.operator_confirmation import RingHost, select_unconfirmed
from stead.plan.leaving_hosts import list_leaving_hosts
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.messages.lock import LockStatus


def list_unconfirmed_hosts(
    lock: LockStatus, declaration: Declaration, state: RingState
) -> list[RingHost]:
    listed = {host.member_id for host in declaration.hosts.values()}
    leaving = {host.member_id for host in list_leaving_hosts(declaration, state)}
    hosts = (
        RingHost(
            name=host.name, label=host.label, member_id=member_id, is_reachable=host.is_reachable
        )
        for member_id, host in state.members.items()
    )
    return select_unconfirmed(lock, hosts, listed, leaving)
