"""An in-memory group of three electors for unit tests of the leader lease protocol."""

from __future__ import annotations

from random import Random

from supervisor.cluster.lease.core.lease import (
    Electorate,
    Lease,
    LeaseOrders,
    Snapshot,
)

IDS = tuple(bytes([number]) * 16 for number in (1, 2, 3))
ALL = Electorate(1, IDS)


class Table:
    """Three electors that are ready to vote, with no startup delay left."""

    def __init__(self) -> None:
        self.leases = {
            member_id: Lease(member_id, ALL, promised=0, now=0.0, rng=Random(1), fresh=True)
            for member_id in IDS
        }
        self.wish = LeaseOrders()

    def look(
        self, elector: bytes, now: float, *, hears: tuple[bytes, ...] = IDS, suits: int = 0
    ) -> Snapshot:
        """Update one elector with the states of the peers that it can reach, and return its
        state.
        """
        peer_states = {
            member_id: self.leases[member_id].state for member_id in hears if member_id != elector
        }
        self.leases[elector].update(
            now, peer_states, self.wish, suitability=suits, alive=frozenset(IDS)
        )
        return self.leases[elector].state

    def grant(self, elector: bytes, now: float) -> int:
        """Make the elector acquire the lease at time `now`, and return its fencing token."""
        self.leases[elector].next_request_at = now - 60
        for _ in range(3):
            self.look(elector, now)
            for other in IDS:
                if other != elector:
                    self.leases[other].next_request_at = now + 60
                    self.look(other, now)
        self.look(elector, now)
        token = self.leases[elector].get_held_token(now)
        assert token is not None, self.leases[elector].status_reason
        return token
