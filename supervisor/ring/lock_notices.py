"""Describe what the lock keeps from being in effect, for statuses and incidents.

Each member of a locked ring publishes the ID of its operator list as the fact `lock`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.gossip.membership.members import RingMember
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.ring import permits
from supervisor.ring.lock.core.authority import read_authority
from supervisor.ring.lock.files import UNREADABLE

if TYPE_CHECKING:
    from supervisor.ring.member import Ring

FACT: Final = "lock"
NEXT_STEP: Final = "stead ring operators"
DROPPED_NOTICE_S: Final = 24 * 3600


class Notice(NamedTuple):
    reason: str
    next_step: str

    def __str__(self) -> str:
        return f"{self.reason}; next: {self.next_step}"


def get_list_id(ring: Ring, member: RingMember) -> bytes:
    """Return the ID of the list that a member trusts, or b"" if it has never been locked."""
    fact = read_host_fact(ring.records, member.id, FACT)
    return (fact.body or b"") if fact is not None else b""


def list_differing_peers(ring: Ring) -> list[RingMember]:
    own_id = get_list_id(ring, ring.members.me)
    return [peer for peer in ring.list_peers() if get_list_id(ring, peer) != own_id]


def explain_hold(ring: Ring) -> str:
    """Return why a new host must not start services, whose configuration it may have rejected."""
    operators = ring.lock.operators
    if not (operators.is_pin and operators.generation == 0 and ring.lock.has_rejections):
        return ""
    if 2 * len(list_differing_peers(ring)) <= len(ring.list_peers()):
        return ""
    return (
        "this host is locked for other operators than the ring; "
        "if its --operators file is outdated, update that and replace or pin this host; "
        "if the ring is not locked yet, run stead ring lock FILE on another member"
    )


def list_ring_notices(ring: Ring) -> list[Notice]:
    if ring.lock.operators == UNREADABLE:
        reason = "this host cannot read its operator list, and accepts no changes"
        return [Notice(reason, "stead ring lock --pin FILE")]
    notices = []
    if ring.lock.is_locked and (peers := list_differing_peers(ring)):
        names = summarize_names(sorted(peer.display_name for peer in peers))
        reason = f"the ring lock has other operators, or is not in force, on {names}"
        notices.append(Notice(reason, NEXT_STEP))
    cutoff = clock.now() - DROPPED_NOTICE_S
    if keys := sorted(key for key, at in ring.lock.dropped_at.items() if at > cutoff):
        reason = f"changes to {summarize_names(keys)} were dropped when the operators changed"
        notices.append(Notice(reason, "repeat the changes and revocations that you still want"))
    return notices


def describe_missing_delegation(ring: Ring, group: str) -> Notice:
    """Explain how to let hosts follow a channel. A delegation applies from the next rollout."""
    steps = [f"stead rollout start {group}"]
    if not read_authority(ring.lock.trust, ring.records, group).follows_channel:
        steps.insert(0, f"stead --on {ring.members.me.announcement.name} ring permit {group}")
    reason = (
        f"the ring lock holds back the channel's release, because {group} did not follow a channel "
        "at its last rollout"
    )
    return Notice(reason, ", then ".join(steps))


def list_service_notices(
    ring: Ring, group: str, member: GroupMember | None, *, lacks_delegation: bool
) -> list[Notice]:
    """Describe why the other hosts ignore a local service or its domains."""
    if not ring.lock.is_locked:
        return []
    if permits.lacks_permit(ring, group):
        name = ring.members.me.announcement.name
        reason = f"other hosts ignore {group} on {name}, because no operator has permitted it there"
        return [Notice(reason, permits.suggest_permit(name, group))]
    if member is not None and lacks_delegation:
        return [describe_missing_delegation(ring, group)]
    if member is not None and (domains := ring.lock.membership.list_unapproved_domains(member)):
        reason = (
            f"other hosts do not route {summarize_names(domains)} to {group}, because a locked "
            "ring uses only the routes in the group's configuration"
        )
        return [Notice(reason, f"add the [web] table with stead config apply {group} FILE")]
    return []
