"""Choose the next change of an electorate from which electors are departing, or have departed.

The electors are the hosts that vote on a service group's leader. Together they form the electorate.
- The electorate changes one member at a time. The successor is added first, and then the departing
  elector is removed.
- Without a successor, an elector that might still vote is better than none. One that is *lost*,
  because it has left or is about to, is removed if the others then tolerate more failures.
- An electorate that has shrunk in that way grows back to its full size. Any size on the way is odd,
  except in a recovery, in which a returning member may be the only one that can lead.
- The successor must have a ready service, and comes from the zone with the fewest other electors.
- The leader makes the changes. It never removes itself, but hands over its lease first (see
  eligibility.py).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from steadlib.limits import LEASE_ELECTORS_MAX
from supervisor.cluster.lease.core.lease import Electorate
from supervisor.gossip.messages import MemberId


def choose_next_electors(
    electorate: Electorate,
    leader: MemberId,
    *,
    leaving: Sequence[MemberId],
    eligible: Collection[MemberId],
    zones: Mapping[MemberId, str],
    lost: Collection[MemberId] = (),
) -> tuple[MemberId, ...] | None:
    """Return the electors after the next change, or None if no change is needed.

    `eligible` holds the group members that are currently eligible to be electors. `lost` holds
    those of the `leaving` members that will certainly not vote again. They are removed in the
    order of `leaving`, which must begin with the unreachable ones.
    """
    members, is_even = electorate.members, len(electorate.members) % 2 == 0
    departing = [member for member in leaving if member in members]
    if len(members) > electorate.full_size:  # A successor has already been added.
        return _remove_first(members, departing, leader)
    candidates = [member for member in eligible if member not in members and member not in leaving]
    missing_count = electorate.full_size - len(members)
    avoids_even_size = missing_count == 1 or is_even or len(candidates) > 1
    may_grow = missing_count > 0 and (avoids_even_size or electorate.is_recovering)
    if candidates and (departing or may_grow) and len(members) < LEASE_ELECTORS_MAX:
        remaining_zones = [zones.get(member, "") for member in members if member not in leaving]
        successor = min(
            candidates, key=lambda member: (remaining_zones.count(zones.get(member, "")), member)
        )
        return (*members, successor)
    lost_electors = [member for member in departing if member in lost]
    if is_even or len(lost_electors) > 1:
        return _remove_first(members, lost_electors, leader)
    return None


def _remove_first(
    members: tuple[MemberId, ...], departing: Collection[MemberId], leader: MemberId
) -> tuple[MemberId, ...] | None:
    removed = next((member for member in departing if member != leader), None)
    return None if removed is None else tuple(member for member in members if member != removed)
