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
FULL_ELECTORATE = Electorate(1, IDS)


class ElectorGroup:
    """Three electors that are ready to vote, with no startup delay left."""

    def __init__(self) -> None:
        self.leases = {
            member_id: Lease(
                member_id, FULL_ELECTORATE, promised=0, now=0.0, rng=Random(1), fresh=True
            )
            for member_id in IDS
        }
        self.orders = LeaseOrders()

    def update_elector(
        self,
        elector: bytes,
        now: float,
        *,
        reachable: tuple[bytes, ...] = IDS,
        suitability: int = 0,
    ) -> Snapshot:
        """Update one elector with the states of the peers that it can reach, and return its
        state.
        """
        peer_states = {
            member_id: self.leases[member_id].state
            for member_id in reachable
            if member_id != elector
        }
        self.leases[elector].update(
            now, peer_states, self.orders, suitability=suitability, alive=frozenset(IDS)
        )
        return self.leases[elector].state

    def grant(self, elector: bytes, now: float) -> int:
        """Make the elector acquire the lease at time `now`, and return its fencing token."""
        self.leases[elector].next_request_at = now - 60
        for _ in range(3):
            self.update_elector(elector, now)
            for other in IDS:
                if other != elector:
                    self.leases[other].next_request_at = now + 60
                    self.update_elector(other, now)
        self.update_elector(elector, now)
        token = self.leases[elector].get_held_token(now)
        assert token is not None, self.leases[elector].status_reason
        return token
