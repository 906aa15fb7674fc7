"""Tests for `LeaderView`, which tracks the current leader on a host that may be partitioned.

`update` returns the leader and its fencing token, or None if there is no leader.
"""

from __future__ import annotations

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.leader_view import LeaderView
from supervisor.cluster.lease.core.lease import LEASE_DRIFT, Electorate, Phase, Snapshot

A, B, C = (bytes([number]) * 16 for number in (1, 2, 3))
ELECTORATE = Electorate(revision=1, members=(A, B, C))
MAX_LEASE_S = LEASE_S * (1 + LEASE_DRIFT)


def make_snapshots(token: int, accepted: int) -> dict[bytes, Snapshot]:
    """Return elector states in which A holds the lease and B accepted it in round `accepted`."""
    vote = Snapshot(accepted=accepted, holder=A, holder_token=token)
    return {
        A: Snapshot(phase=Phase.HOLD, token=token, accepted=accepted, holder=A, holder_token=token),
        B: vote,
    }


def test_leader_expires_without_a_renewal() -> None:
    """Failure detection is not enough, because an isolated host can take a minute to react."""
    view = LeaderView()
    assert view.update(ELECTORATE, make_snapshots(token=5, accepted=5), now=100.0) == (A, 5)
    assert view.update(
        ELECTORATE, make_snapshots(token=5, accepted=5), now=100.0 + MAX_LEASE_S - 0.1
    ) == (A, 5)
    assert (
        view.update(ELECTORATE, make_snapshots(token=5, accepted=5), now=100.0 + MAX_LEASE_S)
        is None
    )


def test_renewals_keep_the_leader() -> None:
    view = LeaderView()
    for round_ in range(5, 50):
        assert view.update(
            ELECTORATE, make_snapshots(token=5, accepted=round_), now=round_ * LEASE_S / 2
        ) == (A, 5)


def test_released_or_newly_granted_lease_is_seen_immediately() -> None:
    view = LeaderView()
    view.update(ELECTORATE, make_snapshots(token=5, accepted=5), now=0.0)
    assert view.update(ELECTORATE, snapshots={}, now=1.0) is None
    assert view.update(ELECTORATE, make_snapshots(token=9, accepted=9), now=2.0) == (A, 9)
