"""Count the serving instances of a group, out of all those that it should have.

In a ring with a fleet file, the numbers and the judgement are those of `stead status`. Any other
group should have an instance on each host that has loaded it, even if that host is unreachable or
the instance is stopped.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import Struct

from supervisor.fleet.messages import FleetStatus
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember


class GroupCount(Struct, frozen=True, kw_only=True):
    """A group's numbers of instances. `is_complete` is true if none of them needs attention."""

    serving: int
    expected: int
    is_complete: bool


def count_instances(
    group: str, members: Sequence[GroupMember], idle_hosts: Collection[str], fleet: FleetStatus
) -> GroupCount:
    """Count a group's instances. `idle_hosts` has the IDs of the hosts that do not run theirs."""
    for declared in fleet.groups:
        if declared.group == group:
            has_problem = any(problem.group == group for problem in fleet.problems)
            return GroupCount(
                serving=declared.healthy,
                expected=declared.declared,
                is_complete=declared.matches and not has_problem,
            )
    present = [member for member in members if member.host_health is not MemberHealth.DEPARTED]
    serving = sum(member.serving and member.is_reachable for member in present)
    expected = len({member.sys.member_id for member in present}.union(idle_hosts))
    return GroupCount(serving=serving, expected=expected, is_complete=0 < serving == expected)
