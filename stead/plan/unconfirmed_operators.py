"""Decide which members must have the ring's operators before an apply succeeds.

A member that has not *confirmed* the list may still admit a removed operator. Two kinds do not
count, because the fleet could otherwise never get rid of them: a member that is being expelled, and
an unreachable one that the file does not list, such as a terminated instance.
"""

from __future__ import annotations

from stead.plan.leaving_hosts import list_leaving_hosts
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import FleetHost
from supervisor.model.messages.lock import LockStatus


def list_unconfirmed_hosts(
    lock: LockStatus, declaration: Declaration, state: RingState
) -> list[FleetHost]:
    listed = {host.member_id for host in declaration.hosts.values()}
    leaving = {host.member_id for host in list_leaving_hosts(declaration, state)}
    return [
        host
        for member_id, host in state.members.items()
        if f"{host.name} ({member_id[:8]})" in lock.unconfirmed
        if member_id in listed or (host.is_reachable and member_id not in leaving)
    ]
