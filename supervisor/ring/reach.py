"""Detect whether a host may be isolated from its ring."""

from __future__ import annotations

from collections.abc import Mapping


def describe_low_reachability(counts: Mapping[str, int]) -> str:
    """Return a warning if the host reaches fewer than half of the hosts, or else "".

    `counts` holds the number of members by health, as in `ring status`. Suspects count as
    unreachable, because an isolated host is slow to declare its peers dead.
    """
    reached = counts.get("alive", 0)
    unreachable = counts.get("suspect", 0) + counts.get("dead", 0)
    if unreachable > reached:
        return f"can reach only {reached} of {reached + unreachable} hosts"
    return ""
