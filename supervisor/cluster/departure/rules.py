"""Decide what a member waits for before it leaves its group, whatever the cause.

The *concerns* are checked in the order of `ORDER`. Under a deadline that Stead does not control,
they are given up in the order of `GIVE_UP_BEFORE_S`, the least important one first:

    REPLACEMENT  A member that will not return waits until its replica and its vote have successors.
    TURN         The group stays within `max-unavailable`, and has taken in the last departure.
    MAJORITY     The electors that stay can elect a leader.
    CLIENTS      Before a reboot, the workers that use a leader or an only member have stopped.
    HANDOVER     Another member leads.

The replacement of a host with a data volume starts only when that host has gone. Such a member
therefore waits for the replacements of the members that have left before it, and not for its own.

A member that returns hands over when it stops. A group in which nothing serves, or from which all
members are leaving, has nothing to lose.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from msgspec import Struct


class Absence(Enum):
    REBOOT = auto()  # The host returns.
    LOST_ROLE = auto()  # The service goes, but the host can still vote.
    TERMINATION = auto()


class Concern(Enum):
    REPLACEMENT = "the replacement of its replica or vote"
    TURN = "its turn"
    MAJORITY = "a majority of other electors"
    CLIENTS = "the tasks of its clients"
    HANDOVER = "a successor as the leader"


ORDER: Final = (
    Concern.REPLACEMENT,
    Concern.MAJORITY,
    Concern.TURN,
    Concern.CLIENTS,
    Concern.HANDOVER,
)
# How long before the deadline each concern is given up, so that the later ones have time. A new
# leader changes the electorate only after a lease period.
GIVE_UP_BEFORE_S: Final = {
    Concern.REPLACEMENT: 90.0,
    Concern.TURN: 35.0,
    Concern.CLIENTS: 35.0,
    Concern.MAJORITY: 0.0,
    Concern.HANDOVER: 0.0,
}
# The time in which replicas notice that a member has gone, and hosts that were told to leave
# together learn of each other. A successor would otherwise wait for the member that has gone.
SETTLE_S: Final = 10.0
OUTAGE_S: Final = 60.0  # An election and the restarts that follow it take less time.


class Standing(Struct, frozen=True, kw_only=True):
    """The place of the leaving host in one group."""

    is_serving: bool = True  # False once no member has served for OUTAGE_S.
    has_staying_member: bool = True
    is_replicated: bool = False  # Whether this host has a replica, of a leader or in a cluster.
    expects_replica: bool = False  # Whether a new member is on its way.
    volume_count: int = 0  # The number of the group's data volumes, or 0 if this host has none.
    serving_peers: int = 0
    stable_s: float = SETTLE_S  # The time since this departure began or a member went.
    elector_count: int = 0  # 0 unless this host is an elector of a group with a quorum.
    staying_voters: int = 0  # The other electors that vote for the leader, and are not leaving.
    is_electorate_changing: bool = False  # Whether the leader has a change to make.
    has_leader: bool = True
    is_leader: bool = False
    is_pinned: bool = False


def list_concerns(remaining_s: float) -> list[Concern]:
    """Return the concerns for which there is still time."""
    return [concern for concern in ORDER if remaining_s > GIVE_UP_BEFORE_S[concern]]


def is_harmless(standing: Standing, absence: Absence) -> bool:
    """Return whether the member may go without a turn or a handover."""
    if absence is Absence.REBOOT:
        return False  # It keeps its turn until it has recovered.
    return not (standing.is_serving and standing.has_staying_member)


def explain_replacement_wait(standing: Standing, absence: Absence) -> str:
    if absence is Absence.REBOOT or not standing.is_serving:
        return ""
    if standing.is_replicated and standing.expects_replica:
        if not standing.volume_count:
            return "a new member is not serving yet"
        is_whole = standing.serving_peers + 1 >= standing.volume_count
        if not is_whole and standing.has_staying_member:
            return "a host with another of the group's volumes is not serving yet"
    if absence is Absence.LOST_ROLE or not standing.elector_count or is_harmless(standing, absence):
        return ""
    if not standing.has_leader:
        return "an election is in progress"
    return "the leader is changing the electors" if standing.is_electorate_changing else ""


def explain_majority_wait(standing: Standing, absence: Absence) -> str:
    count, majority = standing.elector_count, standing.elector_count // 2 + 1
    if absence is Absence.LOST_ROLE or not count or not standing.is_serving:
        return ""
    if absence is Absence.REBOOT and count - 1 < majority:
        return ""  # No wait would help.
    if absence is Absence.TERMINATION and (standing.is_leader or is_harmless(standing, absence)):
        return ""  # Only its successor can remove the leader from the electorate.
    if standing.staying_voters >= majority:
        return ""
    if not standing.has_leader:
        return "an election is in progress"
    return f"only {standing.staying_voters} other electors vote, and {majority} must"


def explain_settling_wait(standing: Standing, absence: Absence) -> str:
    must_settle = absence is not Absence.REBOOT and standing.is_replicated
    return "the members are settling" if must_settle and standing.stable_s < SETTLE_S else ""


def must_hand_over(standing: Standing, absence: Absence) -> bool:
    is_final = absence is not Absence.REBOOT
    return is_final and standing.is_leader and not is_harmless(standing, absence)
