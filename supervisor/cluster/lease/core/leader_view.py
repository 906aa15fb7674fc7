"""Determine a group's leader from any host, whether or not it is an elector.

The electors are the hosts that vote, and each publishes its vote as a snapshot (see lease.py). The
leader is the member that claims the lease and that a majority has accepted. Every elector publishes
each renewal. A host that sees no renewal for the maximum lease duration reports no leader, because
it may itself be partitioned.
"""

from __future__ import annotations

from collections.abc import Mapping

from supervisor.cluster.lease.core.lease import Electorate, Phase, Snapshot, count_needed_votes
from supervisor.gossip.messages import MemberId


def find_lease_holder(
    electorate: Electorate, snapshots: Mapping[MemberId, Snapshot]
) -> tuple[MemberId, int] | None:
    """Return the member whose claim a majority has accepted and its token, or None."""
    for member in electorate.members:
        claim = snapshots.get(member)
        if claim is None or not claim.token or claim.phase in (Phase.IDLE, Phase.RELEASE):
            continue
        votes = sum(
            vote.holder == member and vote.holder_token == claim.token
            for voter, vote in snapshots.items()
            if voter in electorate.members
        )
        if votes >= count_needed_votes(electorate, claim):
            return member, claim.token
    return None


class LeaderView:
    """One host's view of a group's leader.

    Call `update` after every change, and again at the time `expires_at`.
    """

    def __init__(self) -> None:
        self.expires_at = 0.0  # The time at which the observed lease expires unless it is renewed.
        # The holder, token and round of the last renewal that this host has seen.
        self._last_renewal: tuple[MemberId, int, int] | None = None

    def update(
        self, electorate: Electorate, snapshots: Mapping[MemberId, Snapshot], now: float
    ) -> tuple[MemberId, int] | None:
        """Return the leader and its fencing token, or None if there is no leader."""
        leader = find_lease_holder(electorate, snapshots)
        if leader is None:
            self._last_renewal = None
            return None
        holder, token = leader
        renewal_round = max(
            snapshot.accepted
            for snapshot in snapshots.values()
            if snapshot.holder == holder and snapshot.holder_token == token
        )
        renewal = (holder, token, renewal_round)
        if renewal != self._last_renewal:
            self._last_renewal = renewal
            self.expires_at = now + electorate.acceptor_duration_s
        return leader if now < self.expires_at else None
