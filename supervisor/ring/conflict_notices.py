"""Describe the open conflicts between concurrent changes, for statuses and incidents."""

from __future__ import annotations

from typing import Final

from supervisor.gossip.concurrency.conflicts import Conflict, list_open_conflicts
from supervisor.gossip.records.records import Records

NEXT_STEP: Final = "stead ring conflicts"


def describe_conflict(conflict: Conflict) -> str:
    if (conflict.key, conflict.field) == ("ring/join", "seed"):
        return (
            "two hosts gave the ring a new fingerprint at once, so recent join tokens may not work "
            f"and should be created again (conflict {conflict.id[:8]})"
        )
    return (
        f"a change to {conflict.key} is not in effect, because a concurrent change displaced it "
        f"(conflict {conflict.id[:8]})"
    )


def list_conflict_notices(records: Records, group: str | None = None) -> list[str]:
    """Describe the open conflicts of a service group, or all of them."""
    return [
        f"{describe_conflict(conflict)}; next: {NEXT_STEP}"
        for conflict in list_open_conflicts(records)
        if group in (None, conflict.group)
    ]
