"""Decide how a group that has lost the majority of its electors gets a new electorate.

A *recovery* replaces the electorate without the consent of a majority. That is safe only if no
majority of the former electors can meet again, which one of two sources must vouch for:

- The cloud has terminated so many electors that the rest are no majority. One host then acts, and
  only while it reaches all other hosts that could.
- An operator confirms that the unreachable electors are lost.

Only an operator can tell the service to do without the data of the lost members. If the group's
hosts have data volumes, that data returns on new hosts, and an automatic recovery waits for them.

The last lease must have expired first. The lost electors may have issued tokens that no survivor
has seen, so the next token is at least the Unix time, which round numbers do not overtake. An
elector that returns adopts the new electorate before it votes, and gives up any older lease.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from supervisor.cluster.lease.core.lease import Electorate
from supervisor.gossip.messages import MemberId

TOKEN_MARGIN: Final = 100_000  # This covers ten days of unseen rounds if the clock is wrong.


def choose_electors(
    electorate: Electorate, reachable: Collection[MemberId], members: Sequence[MemberId]
) -> tuple[MemberId, ...]:
    """Return the surviving electors, and as many of the group's reachable members as fit."""
    survivors = [member for member in electorate.members if member in reachable]
    others = [member for member in members if member not in survivors]
    if others and set(survivors).isdisjoint(members):
        survivors = survivors[: electorate.full_size - 1]  # One elector must be able to lead.
    return tuple([*survivors, *others][: max(electorate.full_size, len(survivors))])


def choose_full_size(electorate: Electorate) -> int:
    """Return the size to which the new electorate grows as members return. That includes pairs."""
    return max(electorate.full_size, min(len(electorate.members), 2))


def choose_first_token(known_rounds: Iterable[int], wall_s: float) -> int:
    return max(max(known_rounds, default=0) + TOKEN_MARGIN, int(wall_s))


def find_automatic_writer(
    electorate: Electorate,
    members: Collection[MemberId],
    *,
    terminated: Collection[MemberId],
    reachable: Collection[MemberId],
) -> MemberId | None:
    """Return the one host that recovers the group unasked, or None if only an operator may.

    `members` holds all hosts of the group, whether they are reachable or not.
    """
    survivors = [member for member in electorate.members if member not in terminated]
    if len(survivors) >= electorate.majority:
        return None
    remaining = [member for member in members if member not in terminated]
    if not remaining or any(member not in reachable for member in (*survivors, *remaining)):
        return None
    # In a locked ring, only a member of the group has a permit to write its electorate.
    return min(remaining, key=lambda member: (member not in survivors, member))
