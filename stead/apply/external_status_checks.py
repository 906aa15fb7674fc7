"""Complete the hosts' verdict on a fleet with what only this machine can check.

These are the visits from outside, and the resources of the fleet's stack in a cloud.

A *visit* is a request from this machine to one of the fleet's *entrances*: its domains, published
ports and load balancer. The *verdict* is the status's list of requirements and problems.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from stead.apply.ring import Ring
from steadlib.cli.invocation import Client
from supervisor.fleet.core.entrances import Entrances
from supervisor.fleet.core.status_types import Problem, RequirementRow, RequirementState
from supervisor.fleet.messages import CheckFleetStatus, FleetStatus
from supervisor.health.core.observations import ProblemKind
from supervisor.health.core.problem_summaries import UPGRADE_ADVICE, is_unmet
from supervisor.model.verdict import Level

NO_VERDICT: Final = Problem(
    kind=ProblemKind.UNVERIFIED,
    level=Level.UNVERIFIED,
    group="",
    hosts=(),
    text="the responding host has an earlier version of Stead, which cannot check all requirements",
    symptoms=(),
    next_step=UPGRADE_ADVICE,
)


@runtime_checkable
class StackInspector(Protocol):
    """A client that can also inspect the resources of a fleet in a cloud."""

    def check_stack(self) -> list[Problem] | None:
        """Return their problems, or None if Stead has created none."""


def check_status(ring: Ring) -> FleetStatus:
    """Return an owner's status after all hosts and this machine have made their checks."""
    status = add_visits(ring.send(CheckFleetStatus()), has_logins=ring.client.has_logins)
    return add_stack_check(status, ring.client)


def lacks_verdict(status: FleetStatus) -> bool:
    """Return whether the status is from Stead 0.5.0, which lists only the failures it knows."""
    return bool(status.groups) and not status.requirements


def add_visits(status: FleetStatus, *, has_logins: bool, may_lack_dns: bool = False) -> FleetStatus:
    if lacks_verdict(status):  # Such a host names no place to visit.
        return _extend(status, [NO_VERDICT], [])
    entrances = status.entrances
    if entrances == Entrances():
        return status
    from stead.apply.outside.visits import visit_balancer, visit_fleet  # This import is slow.

    verdicts = [visit_balancer(entrances.balancer_url)] if entrances.balancer_url else []
    verdicts.append(visit_fleet(entrances, has_logins=has_logins, may_lack_dns=may_lack_dns))
    for verdict in verdicts:
        status = _extend(status, verdict.list_problems(), verdict.list_rows())
    return status


def add_stack_check(status: FleetStatus, client: Client) -> FleetStatus:
    problems = client.check_stack() if isinstance(client, StackInspector) else None
    if problems is None:
        return status
    state, evidence = RequirementState.MET, "its resources have the settings of the file"
    if problems:
        has_failed = problems[0].level == Level.FAILED
        state = RequirementState.FAILED if has_failed else RequirementState.UNKNOWN
        evidence = problems[0].text
    row = RequirementRow(need="stack", group="", topic="", state=state, evidence=evidence)
    return _extend(status, problems, [row])


def _extend(
    status: FleetStatus, problems: Sequence[Problem], rows: Sequence[RequirementRow]
) -> FleetStatus:
    return replace(
        status,
        drift=[*status.drift, *(problem.text for problem in problems)],
        requirements=[*status.requirements, *rows],
        problems=sorted([*status.problems, *problems], key=lambda problem: not is_unmet(problem)),
    )
