"""Complete the hosts' verdict on a fleet with visits from this machine."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from steadlib.cli.invocation import get_relay
from supervisor.features.fleet.core.entrances import Entrances
from supervisor.features.fleet.messages import FleetStatus
from supervisor.features.fleet.verdict.core.problems import is_unmet

if TYPE_CHECKING:
    from supervisor.features.fleet.verdict.core.judgement import Verdict


def add_visits(status: FleetStatus) -> FleetStatus:
    entrances = status.entrances
    if entrances == Entrances():
        return status
    from stead.fleet.outside.visits import visit_balancer, visit_fleet  # This import is slow.

    if entrances.balancer_url:
        status = _add_verdict(status, visit_balancer(entrances.balancer_url))
    return _add_verdict(status, visit_fleet(entrances, has_logins=get_relay() is not None))


def _add_verdict(status: FleetStatus, verdict: Verdict) -> FleetStatus:
    problems = verdict.list_problems()
    return replace(
        status,
        drift=[*status.drift, *(problem.text for problem in problems)],
        requirements=[*status.requirements, *verdict.list_rows()],
        problems=sorted([*status.problems, *problems], key=lambda problem: not is_unmet(problem)),
    )
