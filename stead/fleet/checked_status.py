"""Complete the hosts' verdict on a fleet with visits from this machine."""

from __future__ import annotations

from msgspec.structs import replace

from steadlib.cli.invocation import get_relay
from supervisor.features.fleet.messages import FleetStatus


def add_visits(status: FleetStatus) -> FleetStatus:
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
