"""Compute the interval between polls of EC2 for ring members.

A host that knows no other members polls frequently at first, because AWS lists new instances with a
delay, and then backs off exponentially. The same applies after a failed call.

In an established ring, one member polls on behalf of the others (see instances.py), and it does so
rarely. New hosts find the ring on their own, so these polls serve only to merge rings that formed
separately.
"""

from __future__ import annotations

from typing import Final

EC2_POLL_S: Final = (3.0, 600.0)  # The minimum and maximum polling interval.


def compute_poll_interval_s(tries: int, *, settled: bool = False) -> float:
    """Return the number of seconds to wait before the next poll.

    `settled` means that this host is in a ring and its last call succeeded. `tries` is the number
    of polls since that was last the case.
    """
    minimum, maximum = EC2_POLL_S
    if settled:
        return maximum
    backoff_s: float = minimum * 2.0 ** min(tries, 16)  # Limit the exponent to avoid an overflow.
    return min(maximum, backoff_s)
