"""Let incidents and alerts follow the verdict.

Most failures have a symptom of their own. This module adds one for each other failed requirement,
except for what an operator has done on purpose, and names the causes that lie in another group.
The loss of a host is no incident once the file has given it up.

A *symptom* is a present failure, which becomes an *incident* and an alert once it has lasted. The
*verdict* says for each *requirement* of the fleet file whether it is met. Its `roots` map each
*observation*, one thing that is wrong, to its root cause. For example, if `db` has no quorum and
`web` therefore fails, the symptom of `web` gets the key of that cause, so that the two can be
reported together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.health.core.judgement import Verdict
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom

REPORTED_KINDS: Final = (
    ProblemKind.NO_QUORUM,
    ProblemKind.TUNNEL_BROKEN,
    ProblemKind.NO_CONNECTION,
    ProblemKind.NO_LEADER,
    ProblemKind.NO_HOST,
    ProblemKind.CHECK_FAILED,
)
REPORT_AFTER_S: Final = 45.0  # This is longer than an election, or a restart and the next check.


class Additions(Struct, frozen=True, kw_only=True):
    """What a verdict adds to the symptoms.

    `cause_keys` maps a symptom's key to its cause's. The symptoms in `dismissed_keys` have ended.
    """

    symptoms: Sequence[Symptom] = ()
    cause_keys: Mapping[str, str] = {}
    dismissed_keys: frozenset[str] = frozenset()

    def apply(self, symptoms: Sequence[Symptom]) -> list[Symptom]:
        kept = [symptom for symptom in symptoms if symptom.key not in self.dismissed_keys]
        everything = [*kept, *self.symptoms]
        keys = {symptom.key for symptom in everything}
        return [
            replace(symptom, cause_key=self.cause_keys[symptom.key])
            if self.cause_keys.get(symptom.key) in keys
            else symptom
            for symptom in everything
        ]


def combine(verdicts: Iterable[Additions]) -> Additions:
    """Return the additions of several owners, which may have seen the same failure."""
    parts = list(verdicts)
    symptoms = {symptom.key: symptom for part in parts for symptom in part.symptoms}
    return Additions(
        symptoms=list(symptoms.values()),
        cause_keys={key: cause for part in parts for key, cause in part.cause_keys.items()},
        dismissed_keys=frozenset[str]().union(*(part.dismissed_keys for part in parts)),
    )


def find_additions(
    verdict: Verdict, names: Mapping[str, str], former_hosts: Collection[str]
) -> Additions:
    """Return the additions.

    `names` has each host's name by its label, and `former_hosts` has the labels of the hosts that
    were removed from the file.
    """
    added = {
        item: _build_symptom(item, names.get(item.host, item.host), verdict.now)
        for item, root in verdict.roots.items()
        if item.kind in REPORTED_KINDS and root.kind is not ProblemKind.STOPPED
    }

    def get_key(item: Observation) -> str:
        return added[item].key if item in added else item.incident_key

    cause_keys = {}
    for item, root in verdict.roots.items():
        # A group's own incidents, and those of its hosts, have rules in the notifier.
        is_elsewhere = item in added or root in added or root.group not in ("", item.group)
        if is_elsewhere and get_key(item) not in ("", get_key(root)):
            cause_keys[get_key(item)] = get_key(root)
    unique = {symptom.key: symptom for symptom in added.values()}
    dismissed_keys = frozenset(
        item.incident_key
        for item in verdict.roots
        if item.kind is ProblemKind.HOST_RETIRED and item.host in former_hosts
    )
    return Additions(
        symptoms=list(unique.values()), cause_keys=cause_keys, dismissed_keys=dismissed_keys
    )


def _build_symptom(observation: Observation, host_name: str, now: float) -> Symptom:
    topic = f"{observation.need} {observation.topic}".strip()
    return Symptom(
        kind=IncidentKind.DEGRADED,
        group=observation.group or RING_GROUP,
        host=host_name,
        topic=topic,
        alert_topic=topic,
        failure=ServiceFailure(reason=observation.reason, since=round(observation.at or now)),
        next_step=observation.next_step,
        report_after_s=REPORT_AFTER_S,
    )
