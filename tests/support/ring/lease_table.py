"""DESCRIBE ME."""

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
    """Three electors that have sat silently for long enough."""

    def __init__(self) -> None:
        self.leases = {
            one: Lease(one, ALL, promised=0, now=0.0, rng=Random(1), fresh=True) for one in IDS
        }
        self.wish = LeaseOrders()

    def look(
        self, who: bytes, now: float, *, hears: tuple[bytes, ...] = IDS, suits: int = 0
    ) -> Snapshot:
        heard = {one: self.leases[one].state for one in hears if one != who}
        self.leases[who].update(now, heard, self.wish, suitability=suits, alive=frozenset(IDS))
        return self.leases[who].state

    def grant(self, who: bytes, now: float) -> int:
        """Let one of them gain the lease at this moment; its token."""
        self.leases[who].next_request_at = now - 60
        for _ in range(3):
            self.look(who, now)
            for other in IDS:
                if other != who:
                    self.leases[other].next_request_at = now + 60
                    self.look(other, now)
        self.look(who, now)
        token = self.leases[who].get_held_token(now)
        assert token is not None, self.leases[who].status_reason
        return token
