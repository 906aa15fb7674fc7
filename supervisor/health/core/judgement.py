"""Reach the verdict on a fleet: each requirement is met, has failed or is unknown.

1. requirements.py derives from the declaration what must be true.
2. observer.py lists what the evidence says against that.
3. proofs.py looks for the evidence for each remaining requirement.
4. causes.py says which observation explains which, and problem_summaries.py sums them up.

A *requirement* is a statement such as "on web1, shop can connect to postgresql", and its `need` is
its kind. An *observation* is one thing that is wrong, and is an *objection* to the requirement that
it contradicts. A *proof* is the time of the evidence that a requirement is met.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.status_types import Problem, RequirementRow, RequirementState
from supervisor.health.core.causes import Causes
from supervisor.health.core.evidence import Evidence
from supervisor.health.core.observations import DOUBTS, Observation
from supervisor.health.core.observer import list_observations
from supervisor.health.core.problem_summaries import list_problems
from supervisor.health.core.proofs import Proof, Prover
from supervisor.health.core.requirements import (
    Need,
    Requirement,
    derive_requirements,
)

# An observation names the host on which it saw these fail, but they concern a whole group or fleet.
HOSTLESS_NEEDS: Final = (Need.BACKUP, Need.DEPOT)


class Verdict(Struct, frozen=True, kw_only=True):
    """The result of each requirement, and the root cause of each observation, in their order."""

    results: Mapping[Requirement, Proof | Observation]
    roots: Mapping[Observation, Observation]
    now: float

    def list_problems(self) -> list[Problem]:
        return list_problems(self.roots)

    def list_rows(self) -> list[RequirementRow]:
        """Return the results, with one row for all hosts that have the same one."""
        hosts: dict[RequirementRow, list[str]] = {}
        oldest: dict[RequirementRow, float] = {}
        for requirement, result in self.results.items():
            row = _build_row(requirement, result)
            hosts.setdefault(row, []).extend(filter(None, [requirement.host]))
            at = (result.at or self.now) if isinstance(result, Observation) else result
            oldest[row] = min(at, oldest.get(row, at))
        return [
            replace(row, hosts=tuple(names), age_s=max(0, round(self.now - oldest[row])))
            for row, names in hosts.items()
        ]


def judge(evidence: Evidence) -> Verdict:
    observations = sorted(list_observations(evidence), key=lambda item: item.rank)
    objections = _index_by_requirement(observations)
    prover, results = Prover(evidence), dict[Requirement, Proof | Observation]()
    for requirement in derive_requirements(evidence.declaration, evidence.hosts, evidence.census):
        result = _find_objection(requirement, objections) or prover.prove(requirement)
        results[requirement] = result
        if isinstance(result, Observation):
            observations.append(result)
    # The file also requires that nothing else is in force, such as a service that it has removed.
    counted = {result for result in results.values() if isinstance(result, Observation)}
    for requirement, observation in objections.items():
        if observation not in counted:
            results.setdefault(requirement, observation)
    observations = sorted(dict.fromkeys(observations), key=lambda item: item.rank)
    causes = Causes(evidence, observations)
    roots = {item: causes.find_root(item) for item in observations}
    return Verdict(results=results, roots=roots, now=evidence.now)


def judge_visits(results: Mapping[Requirement, Proof | Observation], now: float) -> Verdict:
    """Return the verdict on what a command has tested from outside. Nothing explains a failure."""
    observations = [result for result in results.values() if isinstance(result, Observation)]
    observations.sort(key=lambda item: item.rank)
    # A risk contradicts no requirement.
    judged = {
        requirement: result
        for requirement, result in results.items()
        if not isinstance(result, Observation) or result.need is not None
    }
    return Verdict(results=judged, roots={item: item for item in observations}, now=now)


def _index_by_requirement(observations: Iterable[Observation]) -> dict[Requirement, Observation]:
    objections: dict[Requirement, Observation] = {}
    for observation in observations:
        if (requirement := observation.requirement) is not None:
            if requirement.need in HOSTLESS_NEEDS:
                requirement = replace(requirement, host="")
            objections.setdefault(requirement, observation)
    return objections


def _find_objection(
    requirement: Requirement, objections: Mapping[Requirement, Observation]
) -> Observation | None:
    """Return the most important observation against a requirement, or against all of its kind."""
    scopes: Sequence[Requirement] = (
        requirement,
        replace(requirement, host=""),
        Requirement(requirement.need),
    )
    found = (objections[scope] for scope in scopes if scope in objections)
    return min(found, key=lambda item: item.rank, default=None)


def _build_row(requirement: Requirement, result: Proof | Observation) -> RequirementRow:
    state, evidence = RequirementState.MET, requirement.statement
    if isinstance(result, Observation):
        state = RequirementState.UNKNOWN if result.kind in DOUBTS else RequirementState.FAILED
        evidence = result.reason or result.kind
    return RequirementRow(
        need=requirement.need,
        group=requirement.group,
        topic=requirement.topic,
        state=state,
        evidence=evidence,
    )
