"""Decide how long a restart waits if only other members have changed.

- A host that is suspected or has shut down usually returns, and its return would undo the restart.
- A member that keeps coming and going must not keep other services from working.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import inf
from typing import Final

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, index_members, update_census
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.spec.spec import ServiceSpec

PERIOD_S: Final = 900.0  # How long a restart counts as recent.
FREE_RESTARTS: Final = 4  # The number of recent restarts that delay nothing.
DELAYS_S: Final = (15.0, 30.0, 60.0, 120.0)  # The minimum intervals between the further ones.
INCIDENT_RESTARTS: Final = 7
QUIET_S: Final = 300.0  # The time without a restart that ends an incident.


def select_recent(restart_times: Iterable[float], now: float) -> list[float]:
    return [at for at in restart_times if now - at < PERIOD_S]


def get_earliest_restart(restart_times: Sequence[float]) -> float:
    """Return the time before which the service must not restart again."""
    excess = len(restart_times) - FREE_RESTARTS
    return -inf if excess < 0 else restart_times[-1] + DELAYS_S[min(excess, len(DELAYS_S) - 1)]


def is_incident(restart_times: Sequence[float], now: float) -> bool:
    return len(restart_times) >= INCIDENT_RESTARTS and now - restart_times[-1] < QUIET_S


def list_absent(spec: ServiceSpec, census: Census, *, awaits_reboots: bool) -> list[GroupMember]:
    """Return the members whose hosts are expected back.

    A bound member that has shut down is not among them, because its clients need another one now.
    """
    own_group = str(spec.service_group)
    return [
        member
        for group in (own_group, *(bind.group for bind in spec.binds))
        for member in (*census.members(group), *census.inactive.get(group, ()))
        if member.host_health is MemberHealth.SUSPECT
        or (awaits_reboots and group == own_group and _has_shut_down(member))
    ]


def _has_shut_down(member: GroupMember) -> bool:
    is_off = member.host_health is MemberHealth.DEPARTED and not member.is_removed
    return is_off and member.state == ServiceState.DOWN


def assume_returned(census: Census, absent: Iterable[GroupMember]) -> Census:
    """Return the census as it will be if the hosts of these members return."""
    returned = index_members(replace(member, host_health=MemberHealth.ALIVE) for member in absent)
    return replace(update_census(census, returned), leaders=census.leaders)
