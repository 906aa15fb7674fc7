"""Announce a revision whose cause has no line of its own in the plan.

These are the conditions under which supervisor/fleet/publisher.py writes a revision. The
declarations are compared as a whole, so a new field needs no line to be announced.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration


def plan_other_causes(
    new: Declaration, state: RingState, edited_groups: Collection[str]
) -> Iterator[PlanLine]:
    """Yield the lines for a plan that has no others. Without any, no revision is published."""
    fleet = state.fleet
    for group in sorted(edited_groups):
        yield PlanLine("change", group, "its entry in the ring's declaration differs")
    if not fleet.revision:
        yield PlanLine("add", "fleet", "the ring has no declaration yet")
    elif fields := new.list_differences(fleet.declaration):
        names = summarize_names([name.replace("_", " ") for name in fields])
        yield PlanLine("change", "fleet", f"the ring's declaration differs in: {names}")
    elif any(host.is_reachable and host.revision > fleet.revision for host in fleet.hosts):
        yield PlanLine("renew", "fleet", "a host has followed a revision that the ring has lost")
    if fleet.has_outdated_permits:
        yield PlanLine("renew", "permits", "the ring's lock, operators or members have changed")
