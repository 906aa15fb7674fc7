"""Decide whether to restart a service that keeps failing its health check.

- A service is restarted only if the package or the operator sets `restart_after`, a number of
  consecutive failures. The process must also have passed a check before, since a check that has
  never passed may itself be wrong.
- A check can fail on all members at once, for example when a shared database is down. Members
  therefore restart one at a time, and only while at least half of the other members are serving.
  Members on unreachable hosts count as not serving. The only member of a group may always restart.
- Repeated restarts use the same backoff as other failures.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct, field

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState

# The delay between members whose restarts are due at the same time. It exceeds the ring's
# propagation delay.
STAGGER_S: Final = 5.0
TRANSITIONAL_STATES: Final = frozenset(
    {
        ServiceState.INITIALIZING,
        ServiceState.SPAWNING,
        ServiceState.STARTING,
        ServiceState.DRAINING,
        ServiceState.STOPPING,
        ServiceState.FINISHING,
    }
)


class Restart(Struct, frozen=True):
    """A restart decision. `wait_reason` is the reason to wait, or empty to restart now."""

    wait_reason: str = field(name="because", default="")


def decide(members: Sequence[GroupMember], me: str, *, overdue_s: float) -> Restart:
    """Decide whether the member with the ID `me` may restart now.

    `members` holds all known members of the group, and `overdue_s` is how long the restart has
    been due.
    """
    others = [
        member
        for member in members
        if member.sys.member_id != me and member.host_health is not MemberHealth.DEPARTED
    ]
    if not others:
        return Restart()
    group = others[0].group
    serving_count = sum(member.serving and member.is_reachable for member in others)
    if serving_count * 2 < len(others):
        return Restart(
            f"only {serving_count} of {len(others)} other members of {group} are serving, and at "
            "least half are required"
        )
    in_transition = next(
        (
            member
            for member in others
            if member.is_reachable and member.state in TRANSITIONAL_STATES
        ),
        None,
    )
    if in_transition is not None:
        return Restart(
            f"{group} on {in_transition.sys.hostname} is {in_transition.state}, and members "
            "restart one at a time"
        )
    # Unhealthy members take turns in the order of their IDs, STAGGER_S apart.
    unhealthy_with_lower_id = [
        member
        for member in others
        if member.is_reachable
        and member.health == ServiceHealth.UNHEALTHY
        and member.sys.member_id < me
    ]
    if overdue_s < len(unhealthy_with_lower_id) * STAGGER_S:
        return Restart(
            f"{group} on {unhealthy_with_lower_id[0].sys.hostname} is unhealthy too, and members "
            "restart one at a time"
        )
    return Restart()


def explain_no_restart(restart_after: int, *, was_healthy: bool, name: str) -> str:
    """Return why an unhealthy service is not restarted, or "" if it will be."""
    if not restart_after:
        return (
            f"not restarted automatically: restart_after is not set; next: stead svc restart {name}"
        )
    if not was_healthy:
        return "not restarted automatically: no health check has passed since the service started"
    return ""
