"""Excuse the silence of a member that has announced an upgrade of its supervisor.

The old supervisor publishes the fact `member/<id>/pause`, and the new one withdraws it. The host's
services keep running in between, so unanswered probes must not take them out of their groups.
"""

from __future__ import annotations

from typing import Final

from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.membership.members import Members
from supervisor.gossip.messages import Record

FACT_NAME: Final = "pause"
PAUSE_MAX_S: Final = 30.0  # An upgrade takes about 6 s on an overloaded host.
# The time in which probes of the old supervisor expire, and the new one's other facts arrive.
RESUME_S: Final = 5.0


def observe_fact(members: Members, fact: Record, now: float) -> None:
    """Begin or end a member's pause if a new record publishes or withdraws its announcement."""
    if fact.key.split("/", 2)[-1] != FACT_NAME:
        return
    if (member := members.get(member_id(fact.author))) is None:
        return
    if fact.body is not None and fact.version.major == member.generation:
        member.paused_until = now + PAUSE_MAX_S
    else:
        member.paused_until = min(member.paused_until, now + RESUME_S)
