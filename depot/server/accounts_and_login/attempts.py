"""Rate limiting of failed attempts by client address and by account.

The limiter is a leaky bucket that allows an initial burst of failures and then one per period. Each
bucket is a single table cell that holds the time at which it will have drained.

The table has a fixed size, however many names are tried. Each name hashes to two cells and the
emptier one decides, so a hash collision rarely penalizes another name.
"""

from __future__ import annotations

import hashlib
from array import array
from typing import Final

from msgspec import Struct

CELLS: Final = 1 << 16  # The number of cells in each half of the table, which takes 1 MiB in total.


class RateLimit(Struct, frozen=True):
    """A rate limit that allows a burst of `free` failures, then one every `period_s`."""

    free: int
    period_s: float


class FailureTable:
    """A fixed-size table of recent failures.

    The hash is keyed with `key`, so an attacker cannot choose a name that collides with another.
    """

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._drained_at = array("d", bytes(2 * CELLS * 8))  # Two halves of 8-byte floats, all 0.

    def wait_s(self, name: str, limit: RateLimit, now_s: float) -> float:
        """Return the seconds until the next attempt is allowed, or 0 if it is allowed now."""
        drained_at = min(self._drained_at[cell] for cell in self._hash_to_cells(name))
        return max(0.0, drained_at - now_s - (limit.free - 1) * limit.period_s)

    def fail(self, name: str, limit: RateLimit, now_s: float) -> None:
        """Record a failed attempt."""
        # Cap the penalty, so that the lockout after a long attack is the same as after a short one.
        latest = now_s + limit.free * limit.period_s
        for cell in self._hash_to_cells(name):
            drained_at = max(self._drained_at[cell], now_s) + limit.period_s
            self._drained_at[cell] = min(drained_at, latest)

    def _hash_to_cells(self, name: str) -> tuple[int, int]:
        """Return the indexes of a name's cells, one in each half of the table."""
        digest = hashlib.blake2b(
            name.encode(errors="surrogatepass"), digest_size=8, key=self._key
        ).digest()
        first = int.from_bytes(digest[:4], "big") % CELLS
        second = int.from_bytes(digest[4:], "big") % CELLS
        return first, CELLS + second
