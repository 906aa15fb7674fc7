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

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.advice import split_remedy
from supervisor.health.core.judgement import Verdict
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.health.symptoms.core.crash_and_error_rules import PORT_TOPIC, RELEASE_TOPIC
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
# The notifier does not know that the failure of a host explains these, such as failing requests.
DEGRADATIONS: Final = (ProblemKind.INCIDENT, ProblemKind.DEGRADED)
REPORT_AFTER_S: Final = 45.0  # This is longer than an election, or a restart and the next check.


class Additions(Struct, frozen=True, kw_only=True):
    """What a verdict adds to the symptoms.

    `cause_keys` maps a symptom's key to its cause's. The symptoms in `dismissed_keys` have ended.
    `remedies` has the advice of each project that a symptom concerns, by the symptom's key.
    """

    symptoms: Sequence[Symptom] = ()
    cause_keys: Mapping[str, str] = {}
    dismissed_keys: frozenset[str] = frozenset()
    remedies: Mapping[str, tuple[str, ...]] = {}

    def apply(self, symptoms: Sequence[Symptom]) -> list[Symptom]:
        kept = [symptom for symptom in symptoms if symptom.key not in self.dismissed_keys]
        everything = list(map(self._add_remedy, (*kept, *self.symptoms)))
        keys = {symptom.key for symptom in everything}
        return [
            replace(symptom, cause_key=self.cause_keys[symptom.key])
            if self.cause_keys.get(symptom.key) in keys
            else symptom
            for symptom in everything
        ]

    def _add_remedy(self, symptom: Symptom) -> Symptom:
        if not (remedies := self.remedies.get(symptom.key)):
            return symptom
        # The traffic check has ruled out other causes for a bad release.
        is_cause = symptom.topic in (RELEASE_TOPIC, PORT_TOPIC)
        is_cause = is_cause or symptom.kind is IncidentKind.CERTIFICATE
        may_be_effect = bool(symptom.group) and not is_cause
        return replace(
            symptom,
            next_step="; and ".join(remedies),
            command=split_remedy(remedies[0])[1] if len(remedies) == 1 else "",
            cause_wait_s=REPORT_AFTER_S if may_be_effect else 0.0,
        )


def combine(verdicts: Iterable[Additions]) -> Additions:
    """Return the additions of several owners, which may have seen the same failure."""
    parts = list(verdicts)
    symptoms = {symptom.key: symptom for part in parts for symptom in part.symptoms}
    remedies: dict[str, tuple[str, ...]] = {}
    for part in parts:
        for key, texts in part.remedies.items():
            remedies[key] = tuple(dict.fromkeys((*remedies.get(key, ()), *texts)))
    return Additions(
        symptoms=list(symptoms.values()),
        remedies=remedies,
        cause_keys={key: cause for part in parts for key, cause in part.cause_keys.items()},
        dismissed_keys=frozenset[str]().union(*(part.dismissed_keys for part in parts)),
    )


def find_additions(
    verdict: Verdict,
    names: Mapping[str, str],
    former_hosts: Collection[str],
    advise: Callable[[str], str] | None = None,
) -> Additions:
    """Return the additions.

    `names` has each host's name by its label, and `former_hosts` has the labels of the hosts that
    were removed from the file. For a project, `advise` adapts advice to its commands.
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
        has_no_rule = item.kind in DEGRADATIONS and not root.group
        if (is_elsewhere or has_no_rule) and get_key(item) not in ("", get_key(root)):
            cause_keys[get_key(item)] = get_key(root)
    unique = {symptom.key: symptom for symptom in added.values()}
    dismissed_keys = frozenset(
        item.incident_key
        for item in verdict.roots
        if item.kind is ProblemKind.HOST_RETIRED and item.host in former_hosts
    )
    remedies = {}
    for item, root in verdict.roots.items():
        # The remedy for an effect of a lost host could revive old data.
        source = root if root.kind is ProblemKind.HOST_LOST else item
        if advise is not None and get_key(item) and source.next_step:
            remedies[get_key(item)] = (advise(source.next_step),)
    return Additions(
        symptoms=list(unique.values()),
        cause_keys=cause_keys,
        dismissed_keys=dismissed_keys,
        remedies=remedies,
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
