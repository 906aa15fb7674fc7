"""Reduce everything that is wrong with a fleet to a few *problems*, for `stead fleet status`.

Observations of one kind in one group form one problem, however many hosts have them. A problem
that another one explains is shown as a *symptom* of that cause:

- A full disk or a lack of memory explains what fails on its host.
- Failing or lost members explain why their group is down, has no leader, or has not converged.
- A group that is down or has no leader explains the failures of the groups that bind to it.
- A group that is stopped on all of its hosts explains its own failed checks, and its clients.
- A lost depot explains the services that have not started.

A lost quorum is never a symptom, because it needs its own command.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from steadlib.listing import summarize_names
from supervisor.features.fleet.core.observations import (
    SERVICE_FAILURES,
    Evidence,
    Observation,
    ProblemKind,
    list_observations,
)
from supervisor.features.fleet.core.state import Convergence, Problem
from supervisor.model.verdict import Level

CHANGING: Final = "changing"  # The level of a difference that needs no operator.
LEVELS: Final[dict[ProblemKind, str]] = {
    ProblemKind.DEPOT_LOST: Level.AT_RISK,
    ProblemKind.STOPPED: Level.AT_RISK,
    ProblemKind.DEGRADED: Level.AT_RISK,
    ProblemKind.CHANGING: CHANGING,
    ProblemKind.HOST_RETIRED: Level.AT_RISK,
    ProblemKind.NOTICE: Level.AT_RISK,
}
# How a problem begins. `on` is " on HOSTS", or empty if it has no hosts.
HEADLINES: Final = {
    ProblemKind.HOST_LOST: "{hosts} {verb} unreachable",
    ProblemKind.HOST_RETIRED: "{hosts} {verb} unreachable, but not needed by any service",
    ProblemKind.HOST_ABSENT: "{hosts} {verb} in the file, but not in the ring",
    ProblemKind.DISK_FULL: "the disk is full{on}",
    ProblemKind.LOW_MEMORY: "memory is low{on}",
    ProblemKind.DEPOT_LOST: "the depot{on} does not respond",
    ProblemKind.NO_QUORUM: "{group} has no leader",
    ProblemKind.NO_LEADER: "{group} has no leader",
    ProblemKind.CRASH_LOOP: "{group} keeps crashing{on}",
    ProblemKind.UNHEALTHY: "{group} is failing{on}",
    ProblemKind.NOT_STARTED: "{group} cannot start{on}",
    ProblemKind.GROUP_DOWN: "{group} is down",
    ProblemKind.BACKUP: "the backup of {group}{on} has a problem",
}
SHORTAGES: Final = (ProblemKind.DISK_FULL, ProblemKind.LOW_MEMORY)
OUTAGES: Final = (ProblemKind.NO_QUORUM, ProblemKind.NO_LEADER, ProblemKind.GROUP_DOWN)
# These follow from the state of a group's members.
GROUP_EFFECTS: Final = (ProblemKind.NO_LEADER, ProblemKind.GROUP_DOWN, ProblemKind.CHANGING)
SERVICE_EFFECTS: Final = (*SERVICE_FAILURES, ProblemKind.CHECK_FAILED, ProblemKind.CHANGING)
# One group can have several unrelated problems of these kinds, which only their reasons tell apart.
MIXED_KINDS: Final = frozenset(ProblemKind) - HEADLINES.keys()
RANKS: Final = {kind: rank for rank, kind in enumerate(ProblemKind)}


class Cluster(Struct, frozen=True, kw_only=True):
    """The observations that are shown together. `first` stands for all of them."""

    first: Observation
    groups: tuple[str, ...]
    hosts: tuple[str, ...]
    has_one_reason: bool

    @property
    def headline(self) -> str:
        group, hosts = summarize_names(self.groups), summarize_names(self.hosts)
        template = HEADLINES.get(self.first.kind, "{group}{on}" if group else "{hosts}")
        verb = "are" if len(self.hosts) > 1 else "is"
        on = f" on {hosts}" if hosts else ""
        return template.format(group=group, hosts=hosts, on=on, verb=verb)

    def describe(self) -> str:
        if not self.has_one_reason:
            return f"{self.headline}; on {self.first.host}: {self.first.reason}"
        return ": ".join(filter(None, (self.headline, self.first.reason)))

    def describe_as_symptom(self) -> str:
        return self.describe() if self.first.kind in MIXED_KINDS else self.headline


def diagnose(evidence: Evidence) -> list[Problem]:
    """Return the causes, most fundamental first, each with its symptoms."""
    observations = sorted(
        list_observations(evidence), key=lambda item: (RANKS[item.kind], item.group, item.host)
    )
    causes = Causes(evidence, observations)
    effects_by_root: dict[Observation, list[Observation]] = {}
    for observation in observations:
        root = causes.find_root(observation)
        effects = effects_by_root.setdefault(root, [])
        if root is not observation:
            effects.append(observation)
    roots = [item for item in observations if item in effects_by_root]
    return [
        _build_problem(similar, [effect for root in similar for effect in effects_by_root[root]])
        for similar in _sort_into_clusters(roots)
    ]


def needs_attention(problem: Problem) -> bool:
    return problem.level == Level.FAILED or problem.kind == ProblemKind.DEGRADED


def _sort_into_clusters(observations: Sequence[Observation]) -> list[list[Observation]]:
    clusters: dict[tuple[str, str, str], list[Observation]] = {}
    for item in dict.fromkeys(observations):
        # Hosts that change a service each give their own progress as the reason.
        is_progress = item.kind is ProblemKind.CHANGING and bool(item.host)
        detail = item.reason if item.kind in MIXED_KINDS and not is_progress else ""
        key = (item.kind, item.group, detail)
        if item.kind is ProblemKind.BACKUP:  # All groups share the location, and so its faults.
            key = (item.kind, "", item.reason)
        clusters.setdefault(key, []).append(item)
    return list(clusters.values())


def _summarize(similar: Sequence[Observation]) -> Cluster:
    return Cluster(
        first=similar[0],
        groups=tuple(sorted({item.group for item in similar} - {""})),
        hosts=tuple(sorted({item.host for item in similar} - {""})),
        has_one_reason=len({item.reason for item in similar}) == 1,
    )


def _drop_implied(effects: Sequence[Observation]) -> list[Observation]:
    """Return the effects that tell something new, starting with the outages.

    A failure obviously holds up a change, and the members of a group that is down are failing.
    """
    down = {item.group for item in effects if item.kind is ProblemKind.GROUP_DOWN}
    outages = [item for item in effects if item.kind in OUTAGES]
    others = [
        item
        for item in effects
        if item.kind not in (*OUTAGES, ProblemKind.CHANGING) and item.group not in down
    ]
    return [*outages, *others]


def _build_problem(similar: Sequence[Observation], effects: Sequence[Observation]) -> Problem:
    cause = _summarize(similar)
    effects = _drop_implied(effects)
    symptoms = (_summarize(items).describe_as_symptom() for items in _sort_into_clusters(effects))
    kind = cause.first.kind
    return Problem(
        kind=kind,
        level=Level.FAILED if effects else LEVELS.get(kind, Level.FAILED),
        group=cause.first.group,
        hosts=cause.hosts,
        text=cause.describe(),
        symptoms=tuple(dict.fromkeys(symptoms)),
        next_step=cause.first.next_step,
    )


def _is_group_stopped(evidence: Evidence, observation: Observation) -> bool:
    if observation.kind is not ProblemKind.STOPPED:
        return False
    name = observation.group.partition(".")[0]
    hosts = [host for host in evidence.hosts if host.is_reachable and name in host.services]
    return all(host.services[name].state is Convergence.STOPPED for host in hosts)


class Causes:
    """An index of the observations that can explain others. They must be sorted by rank."""

    def __init__(self, evidence: Evidence, observations: Sequence[Observation]) -> None:
        self._shortages: dict[str, Observation] = {}  # By host.
        self._failures: dict[str, Observation] = {}  # By group.
        self._outages: dict[str, Observation] = {}  # By group.
        self._lost_depot: Observation | None = None
        specs = [service.parse() for service in evidence.declaration.services.values()]
        self._binds = {
            str(spec.service_group): [str(bind.group) for bind in spec.binds] for spec in specs
        }
        lost_hosts = {}
        for item in observations:
            if item.kind in SHORTAGES:
                self._shortages.setdefault(item.host, item)
            elif item.kind is ProblemKind.HOST_LOST:
                lost_hosts[item.host] = item
            elif item.kind is ProblemKind.DEPOT_LOST:
                self._lost_depot = item
            if item.kind in (ProblemKind.NO_QUORUM, ProblemKind.STOPPED, *SERVICE_FAILURES):
                self._failures.setdefault(item.group, item)
            if item.kind in OUTAGES or _is_group_stopped(evidence, item):
                self._outages.setdefault(item.group, item)
        self._add_host_failures(evidence, lost_hosts)

    def _add_host_failures(self, evidence: Evidence, lost_hosts: dict[str, Observation]) -> None:
        """Let a member's host explain a group in which no service has failed."""
        labels = {host.member_id: host.label for host in evidence.hosts}
        for group in self._outages:
            for member in evidence.census.members(group):
                label = labels.get(member.sys.member_id, "")
                if cause := self._shortages.get(label) or lost_hosts.get(label):
                    self._failures.setdefault(group, cause)

    def find_root(self, observation: Observation) -> Observation:
        """Follow the causes to one that has none. Groups can bind to each other in a cycle."""
        chain = [observation]
        while (cause := self._find_cause(chain[-1])) is not None:
            if cause in chain:
                cycle = chain[chain.index(cause) :]
                return min(cycle, key=lambda item: (RANKS[item.kind], item.group, item.host))
            chain.append(cause)
        return chain[-1]

    def _find_cause(self, effect: Observation) -> Observation | None:
        kind = effect.kind
        if kind in (*SERVICE_EFFECTS, ProblemKind.BACKUP) and effect.host in self._shortages:
            return self._shortages[effect.host]
        if kind is ProblemKind.NOT_STARTED and self._lost_depot is not None:
            return self._lost_depot
        if kind in GROUP_EFFECTS and effect.group in self._failures:
            return self._failures[effect.group]
        if kind not in (*SERVICE_EFFECTS, ProblemKind.DEGRADED, ProblemKind.NOTICE):
            return None
        outage = self._outages.get(effect.group)
        if outage is not None and outage.kind in (ProblemKind.NO_QUORUM, ProblemKind.STOPPED):
            return outage
        outages = map(self._outages.get, self._binds.get(effect.group, ()))
        return next(filter(None, outages), None)
