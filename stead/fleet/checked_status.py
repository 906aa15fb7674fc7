"""Fetch the verdict on a fleet, and complete it with visits from this machine."""

from __future__ import annotations

from msgspec.structs import replace

from stead.fleet.ring import Ring
from steadlib.cli.invocation import get_relay
from supervisor.features.fleet.messages import CheckFleetStatus, FleetStatus


def fetch_checked_status(ring: Ring, *, wait_s: float = 0) -> FleetStatus:
    """Have every host check now, and wait up to `wait_s` for what is still under way."""
    status = ring.send(CheckFleetStatus(wait_s=wait_s))
    if not (status.entrances.sites or status.entrances.ports):
        return status
    from stead.fleet.outside.visits import visit_fleet  # This import is slow.

    verdict = visit_fleet(status.entrances, has_logins=get_relay() is not None)
    problems = verdict.list_problems()
    return replace(
        status,
        drift=[*status.drift, *(problem.text for problem in problems)],
        requirements=[*status.requirements, *verdict.list_rows()],
        problems=[*problems, *status.problems],
    )
