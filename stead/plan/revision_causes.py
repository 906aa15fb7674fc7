"""Announce a revision whose cause has no line of its own in the plan.

These are the conditions under which supervisor/fleet/publisher.py writes a revision. The
declarations are compared as a whole, so a new field needs no line to be announced.

A *revision* is one published *declaration*, which is the fleet file as the ring stores it.
*Permits* are the signed permissions that hosts need to run services in a locked ring.
"""

from __future__ import annotations

from collections.abc import Collection

from stead.plan.lines import RECORD_ACTION, PlanLine
from stead.plan.ring_state import RingState
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration


def plan_other_causes(
    new: Declaration, state: RingState, edited_groups: Collection[str]
) -> tuple[PlanLine, ...]:
    """Return the lines for a plan that has no others. Without any, no revision is published."""
    fleet, reasons = state.fleet, {}
    for group in sorted(edited_groups):
        reasons[group] = "the ring's declaration has other settings for it"
    if not fleet.revision:
        reasons["fleet"] = "the ring has no declaration yet"
    elif fields := new.list_differences(fleet.declaration):
        names = summarize_names([name.replace("_", " ") for name in fields])
        reasons["fleet"] = f"these parts of the ring's declaration differ: {names}"
    elif any(host.is_reachable and host.revision > fleet.revision for host in fleet.hosts):
        reasons["fleet"] = "a host has followed a revision that the ring has lost"
    if fleet.has_outdated_permits:
        reasons["permits"] = "the ring's lock, operators or members have changed"
    return tuple(PlanLine(RECORD_ACTION, subject, reason) for subject, reason in reasons.items())
