"""Whether a host may be the one that is cut off from its ring. Pure."""

from __future__ import annotations

from collections.abc import Mapping


def few_reached(counts: Mapping[str, int]) -> str:
    """Empty: it reaches half of the hosts or more. `counts`: of the members by their health, as `ring status` has them. Suspects count as
    silent: a host that is cut off declares the others dead slowly."""
    reached, silent = counts.get("alive", 0), counts.get("suspect", 0) + counts.get("dead", 0)
    return f"reaches only {reached} of {reached + silent} hosts" if silent > reached else ""
