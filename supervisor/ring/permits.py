"""Find the hosts that have loaded a group without a permit, which the census does not show.

Such a host is named, but its reports are never used.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.ring.lock.core.membership import claims_group

if TYPE_CHECKING:
    from supervisor.ring.member import Ring

# Hosts that get their permits together must see each other before one of them takes a turn.
PERMIT_SPREAD_S: Final = 15.0


def is_permitted(ring: Ring, member: RingMember, group: str) -> bool:
    return ring.records.may_run(member.announcement.public_key, group)


def lacks_permit(ring: Ring, group: str) -> bool:
    """Return whether this host needs a permit for a group and has none."""
    return (
        ring.lock.is_locked
        and not is_permitted(ring, ring.members.me, group)  # This saves decrypting a secret.
        and ring.prover.find_permit(group) is None
    )


def suggest_permit(host_name: str, group: str) -> str:
    return f"stead --on {host_name} ring permit {group}"


def suggest_permits(group: str) -> str:
    """Advise on other hosts' claims, which a compromised host can make too."""
    return f"for each host that should run the group: {suggest_permit('HOST', group)}"


def explain_missing_permit(ring: Ring, group: str) -> str:
    """Say that this host has no permit and how it gets one, or return "" if it may run a group."""
    if not lacks_permit(ring, group):
        return ""
    command = suggest_permit(ring.members.me.announcement.name, group)
    return f"this host has no permit for {group} ({command})"


def explain_exclusion(ring: Ring, group: str) -> str:
    """Return why this host cannot take turns with the other hosts of a group, or "" if it can.

    Nobody sees the requests of a host without a permit, so it must wait unless it is truly alone.
    """
    if not (reason := explain_missing_permit(ring, group)):
        return ""
    others = (member for member in _iter_claimants(ring, group) if member is not ring.members.me)
    if any(member.health <= MemberHealth.SUSPECT for member in others):
        return reason
    return ""


def list_unpermitted(ring: Ring, group: str) -> list[RingMember]:
    """Return the members, including this one, that have loaded a group without a permit."""
    claimants = _iter_claimants(ring, group) if ring.lock.is_locked else ()
    return [member for member in claimants if not is_permitted(ring, member, group)]


def name_unpermitted(ring: Ring, group: str) -> tuple[str, ...]:
    """Return the names of the reachable hosts that have loaded a group without a permit."""
    members = (
        host for host in list_unpermitted(ring, group) if host.health <= MemberHealth.SUSPECT
    )
    return tuple(sorted(member.announcement.name for member in members))


def _iter_claimants(ring: Ring, group: str) -> Iterator[RingMember]:
    return (
        member
        for member in ring.members
        if member.health is not MemberHealth.DEPARTED
        and claims_group(ring.records, member.id, group)
    )
