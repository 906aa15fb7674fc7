"""Warn when a service group or the ring approaches a size limit.

A group's members are the instances of one service.

A warning appears at 90% of the limit and suggests a command. Departed members are never counted,
and unreachable members are counted only where they use up capacity. Rollouts that exceed a limit
are rejected in rollout/core/proposal.py.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from steadlib.limits import (
    RING_FACTS_BYTES,
    ROLLOUT_MEMBERS_MAX,
    ROLLOUT_ROSTER_MAX,
)
from steadlib.sizes import format_size
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember
from supervisor.model.spec.spec import ServiceGroup, Strategy

# The number of reachable hosts for which a ring is designed and benchmarked. A larger ring is
# allowed but causes a warning.
RING_DESIGN_HOSTS: Final = 5000
REMOVE_HOSTS_HINT: Final = (
    "list dead hosts with `stead ring members`, and remove permanently lost hosts with `stead ring "
    "depart HOST`"
)
_LIMIT_CONSEQUENCE: Final = (
    "release and configuration rollouts are rejected if the number of members exceeds"
)


class CapacityWarning(NamedTuple):
    """A warning that consists of a condition, its consequence and a suggested command."""

    condition: str
    consequence: str
    hint: str

    def __str__(self) -> str:
        return f"{self.condition}: {self.consequence}; next: {self.hint}"


def is_near_limit(count: int, limit: int) -> bool:
    """Return whether `count` has reached 90% of `limit`."""
    return 10 * count >= 9 * limit


def suggest_group_split(group: ServiceGroup) -> str:
    return (
        "move some hosts to another group by running on each: stead svc load "
        f"ORIGIN/{group.service} --group NAME --force"
    )


def group_warnings(members: Sequence[GroupMember]) -> Iterator[CapacityWarning]:
    """Yield the warnings for one group. Only groups that use rollouts have limits.

    ROLLOUT_MEMBERS_MAX limits the reachable members, and ROLLOUT_ROSTER_MAX limits all members,
    including unreachable ones.
    """
    current_members = [
        member for member in members if member.host_health is not MemberHealth.DEPARTED
    ]
    if not is_near_limit(len(current_members), ROLLOUT_MEMBERS_MAX):
        return
    if not any(member.strategy == Strategy.ROLLING for member in current_members):
        return
    group = current_members[0].group
    reachable = sum(member.is_reachable for member in current_members)
    if is_near_limit(reachable, ROLLOUT_MEMBERS_MAX):
        yield CapacityWarning(
            f"{group} has {reachable:,} reachable members",
            f"{_LIMIT_CONSEQUENCE} {ROLLOUT_MEMBERS_MAX:,}",
            suggest_group_split(group),
        )
    if is_near_limit(len(current_members), ROLLOUT_ROSTER_MAX) and reachable < len(current_members):
        condition = (
            f"{group} has {len(current_members):,} members, of which "
            f"{len(current_members) - reachable:,} are unreachable"
        )
        yield CapacityWarning(
            condition, f"{_LIMIT_CONSEQUENCE} {ROLLOUT_ROSTER_MAX:,}", REMOVE_HOSTS_HINT
        )


def ring_warnings(reachable: int, facts_bytes: int) -> Iterator[CapacityWarning]:
    """Yield the warnings for the ring.

    `facts_bytes` is the total size of the records that the hosts publish about themselves and their
    services, as counted against the ring's quota.
    """
    suggestion = "create another ring for additional hosts: stead ring key generate NAME"
    if is_near_limit(reachable, RING_DESIGN_HOSTS):
        reason = (
            f"a ring is designed for up to {RING_DESIGN_HOSTS:,} hosts, because each host stores "
            "the metadata of all hosts"
        )
        yield CapacityWarning(f"the ring has {reachable:,} reachable hosts", reason, suggestion)
    if is_near_limit(facts_bytes, RING_FACTS_BYTES):
        reason = f"above {format_size(RING_FACTS_BYTES)}, this host stops discovering new services"
        yield CapacityWarning(
            f"the metadata of all hosts uses {format_size(facts_bytes)}",
            reason,
            f"{REMOVE_HOSTS_HINT}; or {suggestion}",
        )
