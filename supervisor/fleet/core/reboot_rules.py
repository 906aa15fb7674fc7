"""Decide when a host that needs a reboot may have it, so that a fleet reboots one host at a time.

There is no lock. During a *window*, each such host publishes a `RebootReport`:

1. The host *queues*, and gives the others QUEUE_S to learn of that.
2. It goes once no host is ahead of it or rebooting, and all other hosts are reachable and healthy.
   Followers go before leaders, so that fewer leaders change.
3. It reports that it is *rebooting* until it has been healthy for HEALTHY_S after its boot. If that
   never happens, no further host goes.

A host reboots at most once in each window.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from steadlib.listing import summarize_names
from steadlib.schedules import schedule
from supervisor.fleet.core.declaration import DeclaredReboots

FACT_NAME: Final = "reboot"
QUEUE_S: Final = 20.0
HEALTHY_S: Final = 30.0
RETURN_S: Final = 600.0  # This allows for the drain, the firmware and the recovery of a database.


class RebootReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    is_rebooting: bool = False
    is_leader: bool = False  # Whether it led a group when it queued.


class Surroundings(Struct, frozen=True, kw_only=True):
    """What a queued host sees. `queued` has the reports of the other reachable hosts, by ID."""

    queued: Mapping[str, RebootReport] = {}
    awaited: Sequence[str] = ()  # The names of the hosts that have yet to recover from a reboot.
    unreachable: Sequence[str] = ()
    unhealthy: Sequence[str] = ()  # The hosts on which a service should serve, but does not.
    has_pending_change: bool = False


def find_window_start(declared: DeclaredReboots, wall_s: float) -> float | None:
    """Return the Unix time at which the open window began, or None if none is open."""
    if not declared.schedule:
        return None
    starts = schedule.read({"cron": declared.schedule}, "reboot-at")
    assert starts is not None
    start = schedule.due_after(starts, wall_s - declared.window_s)
    return start if start <= wall_s else None


def explain_wait(own_id: str, own: RebootReport, queued_s: float, seen: Surroundings) -> str:
    """Return why a queued host must not reboot yet, or "" if it may take its turns."""
    if seen.awaited:
        return f"{summarize_names(seen.awaited)} must first recover from its reboot"
    if seen.unreachable:
        return f"cannot reach {summarize_names(seen.unreachable)}"
    if seen.unhealthy:
        return f"a service is not serving on {summarize_names(seen.unhealthy)}"
    if seen.has_pending_change:
        return "the fleet is being changed"
    places = ((report.is_leader, member_id) for member_id, report in seen.queued.items())
    if queued_s < QUEUE_S or any(place < (own.is_leader, own_id) for place in places):
        return "another host may go first"
    return ""
