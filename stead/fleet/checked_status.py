"""Complete the hosts' verdict on a fleet with visits from this machine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.cli.invocation import get_relay
from supervisor.features.fleet.core.entrances import Entrances
from supervisor.features.fleet.core.state import Problem
from supervisor.features.fleet.messages import FleetStatus
from supervisor.features.fleet.verdict.core.observations import ProblemKind
from supervisor.features.fleet.verdict.core.problems import is_unmet
from supervisor.model.verdict import Level

if TYPE_CHECKING:
    from supervisor.features.fleet.verdict.core.judgement import Verdict

NO_VERDICT: Final = Problem(
    kind=ProblemKind.UNVERIFIED,
    level=Level.UNVERIFIED,
    group="",
    hosts=(),
    text="the responding host has an earlier version of Stead, which cannot check all requirements",
    symptoms=(),
    next_step="run stead sup upgrade on each host, or stead apply for SSH hosts",
)


def lacks_verdict(status: FleetStatus) -> bool:
    """Return whether the status is from Stead 0.5.0, which lists only the failures it knows."""
    return bool(status.groups) and not status.requirements


def add_visits(status: FleetStatus) -> FleetStatus:
    if lacks_verdict(status):  # Such a host names no place to visit.
        drift, problems = [*status.drift, NO_VERDICT.text], [*status.problems, NO_VERDICT]
        return replace(status, drift=drift, problems=problems)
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
