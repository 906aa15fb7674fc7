"""Reduce the observations to a few *problems*, each a cause with its effects as *symptoms*.

An *observation* is one thing that is wrong, and its *root* is the observation that explains it.
Roots of one kind in one group form one problem, however many hosts have them. A problem's level
says what it means for the *requirements*, the things that the fleet file demands:

    failed       It, or one of its effects, contradicts a requirement.
    changing     A requirement is not met yet, and the hosts are working on it.
    unverified   A requirement has no evidence either way.
    at risk      It contradicts nothing that the file declares, like a disk that is nearly full.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from steadlib.listing import summarize_names
from supervisor.fleet.core.status_types import Problem
from supervisor.health.core.observations import (
    DOUBTS,
    OUTAGES,
    Observation,
    ProblemKind,
)
from supervisor.model.verdict import Level

CHANGING: Final = "changing"
UPGRADE_ADVICE: Final = (
    "upgrade the hosts: stead apply does so over SSH, and on AWS if you raise aws.generation; "
    "otherwise, run stead sup upgrade on each"
)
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
# These wait for a host or an operator, so nothing counts as broken.
OBSTACLES: Final = (
    ProblemKind.HOST_LOST,
    ProblemKind.HOST_ABSENT,
    ProblemKind.DEPOT_LOST,
    ProblemKind.STOPPED,
    ProblemKind.NO_HOST,
    ProblemKind.NO_CERTIFICATE,
    ProblemKind.DRIFT,
)
# These do not end by themselves, so a command does not wait for them.
LASTING_KINDS: Final = (
    ProblemKind.JOB_FAILED,
    ProblemKind.STOPPED,
    ProblemKind.DRIFT,
    ProblemKind.ROLLED_BACK,
)
# One group can have several unrelated problems of these kinds, which only their reasons tell apart.
MIXED_KINDS: Final = frozenset(ProblemKind) - HEADLINES.keys()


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


def list_problems(roots: Mapping[Observation, Observation]) -> list[Problem]:
    """Return the causes, most fundamental first. `roots` has each observation's own, by rank."""
    effects_by_root: dict[Observation, list[Observation]] = {
        item: [] for item, root in roots.items() if item == root
    }
    for item, root in roots.items():
        if item != root:
            effects_by_root[root].append(item)
    return [
        _build_problem(similar, [effect for root in similar for effect in effects_by_root[root]])
        for similar in _sort_into_clusters(list(effects_by_root))
    ]


def is_unmet(problem: Problem) -> bool:
    """Return whether a problem keeps a requirement from being met."""
    return problem.level != Level.AT_RISK


def is_failure(problem: Problem) -> bool:
    """Return whether something is broken, and does not just wait for a host or an operator."""
    return problem.level == Level.FAILED and problem.kind not in OBSTACLES


def may_pass(problem: Problem) -> bool:
    """Return whether a problem can end within moments, without an operator."""
    return problem.kind not in LASTING_KINDS


def needs_attention(problem: Problem) -> bool:
    """Return whether a requirement is not met, an incident is open, or something has drifted."""
    return is_unmet(problem) or problem.kind not in (ProblemKind.NOTICE, ProblemKind.HOST_RETIRED)


def _sort_into_clusters(observations: Sequence[Observation]) -> list[list[Observation]]:
    clusters: dict[tuple[str, str, str], list[Observation]] = {}
    for item in dict.fromkeys(observations):
        # Hosts that change a service each give their own progress as the reason.
        is_progress = item.kind is ProblemKind.CHANGING and bool(item.host)
        detail = item.reason if item.kind in MIXED_KINDS and not is_progress else ""
        key = (item.kind, item.group, detail)
        if item.kind is ProblemKind.HOST_LOST:  # A project's remedy names the host.
            key = (item.kind, "", item.next_step)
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

    A failure obviously holds up a change and its tests, and the members of a group that is down are
    failing.
    """
    down = {item.group for item in effects if item.kind is ProblemKind.GROUP_DOWN}
    outages = [item for item in effects if item.kind in OUTAGES]
    others = [
        item for item in effects if item.kind not in (*OUTAGES, *DOUBTS) and item.group not in down
    ]
    return [*outages, *others]


def _choose_level(observations: Sequence[Observation]) -> str:
    kinds = {item.kind for item in observations if item.need is not None}
    if kinds.difference(DOUBTS):
        return Level.FAILED
    if ProblemKind.CHANGING in kinds:
        return CHANGING
    return Level.UNVERIFIED if kinds else Level.AT_RISK


def _build_problem(similar: Sequence[Observation], effects: Sequence[Observation]) -> Problem:
    cause = _summarize(similar)
    clusters = _sort_into_clusters(_drop_implied(effects))
    symptoms = (_summarize(items).describe_as_symptom() for items in clusters)
    return Problem(
        kind=cause.first.kind,
        level=_choose_level([*similar, *effects]),
        group=cause.first.group,
        hosts=cause.hosts,
        text=cause.describe(),
        symptoms=tuple(dict.fromkeys(symptoms)),
        next_step=cause.first.next_step,
        need=cause.first.need or "",
        topic=cause.first.topic,
        incident_topic=cause.first.incident_topic,
        since=cause.first.since,
    )
