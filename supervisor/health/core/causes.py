"""The table of which failure explains which.

The first row that applies to an observation names its cause, which may have a cause itself. A lost
quorum is never an effect, because it needs its own command.

An *observation* is one thing that is wrong with a group, a host or both. For example, the second
row says that a full disk explains a crash loop on the same host. If the group is then down, a later
row makes that the cause of its clients' failures, so all of them have the full disk as their
*root*. An *outage* means that no member of a group can serve.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, assert_never

from supervisor.health.core.evidence import Evidence
from supervisor.health.core.observations import (
    OUTAGES,
    SERVICE_FAILURES,
    Observation,
    ProblemKind,
)
from supervisor.health.core.requirements import Need
from supervisor.health.symptoms.core.crash_and_error_rules import RESPONSES_TOPIC
from supervisor.model.reverse_proxy import PROXY_GROUP

K = ProblemKind


class Place(Enum):
    """Where a cause must be, as seen from its effect."""

    ANYWHERE = auto()
    SAME_HOST = auto()
    SAME_GROUP = auto()
    SAME_INSTANCE = auto()  # The same group on the same host.
    MEMBER_HOST = auto()  # A host of the effect's group, if that group has an outage.
    SERVER = auto()  # A group that the effect's group binds to, or routes requests to.
    PROXY = auto()  # The reverse proxy of the same host, if the effect is about a site.


class Rule(NamedTuple):
    effects: Collection[ProblemKind]
    causes: Collection[ProblemKind]
    place: Place
    needs_outage: bool = False  # Whether the cause must affect the whole of its group.


SHORTAGES: Final = (K.DISK_FULL, K.LOW_MEMORY)
CHECK_EFFECTS: Final = (K.CHECK_FAILED, K.NO_CERTIFICATE, K.CHANGING, K.UNVERIFIED)
SERVICE_EFFECTS: Final = (*SERVICE_FAILURES, *CHECK_EFFECTS)
CLIENT_EFFECTS: Final = (*SERVICE_EFFECTS, K.DEGRADED, K.NOTICE)
GROUP_EFFECTS: Final = (K.NO_LEADER, K.GROUP_DOWN, K.CHANGING, K.UNVERIFIED)
MEMBER_FAILURES: Final = (K.NO_QUORUM, *SERVICE_FAILURES, K.STOPPED)
OBSTACLES: Final = (*MEMBER_FAILURES, *OUTAGES, K.NO_HOST, K.ROLLED_BACK, K.DRIFT, K.CHANGING)

RULES: Final = (
    Rule((K.UNVERIFIED,), (K.HOST_LOST,), Place.SAME_HOST),
    Rule((*SERVICE_EFFECTS, K.BACKUP), SHORTAGES, Place.SAME_HOST),
    Rule((K.NOT_STARTED,), (K.DEPOT_LOST,), Place.ANYWHERE),
    Rule((K.NO_CONNECTION,), (K.TUNNEL_BROKEN,), Place.SAME_HOST),
    Rule(SERVICE_EFFECTS, (K.NO_CONNECTION,), Place.SAME_INSTANCE),
    Rule((K.CHECK_FAILED,), SERVICE_FAILURES, Place.SAME_INSTANCE),
    Rule(GROUP_EFFECTS, MEMBER_FAILURES, Place.SAME_GROUP),
    Rule(GROUP_EFFECTS, (*SHORTAGES, K.HOST_LOST), Place.MEMBER_HOST),
    Rule(CLIENT_EFFECTS, (K.NO_QUORUM, K.STOPPED), Place.SAME_GROUP, needs_outage=True),
    Rule(CLIENT_EFFECTS, (*OUTAGES, K.STOPPED), Place.SERVER, needs_outage=True),
    # Whatever keeps a service from running also keeps it from being tested.
    Rule((K.UNVERIFIED,), OBSTACLES, Place.SAME_GROUP),
    Rule((K.UNVERIFIED,), OBSTACLES, Place.SERVER),
    Rule((K.UNVERIFIED,), OBSTACLES, Place.PROXY),
    Rule((K.UNVERIFIED,), (K.DRIFT, K.CHANGING), Place.SAME_HOST),
)
ANY: Final = "*"  # This stands for every group or host. Neither can have such a name.


class Causes:
    """An index of the observations that can explain others. They must be sorted by rank."""

    def __init__(self, evidence: Evidence, observations: Sequence[Observation]) -> None:
        self._census = evidence.census
        self._labels = {host.member_id: host.label for host in evidence.hosts}
        specs = [service.parse() for service in evidence.declaration.services.values()]
        self._binds = {
            str(spec.service_group): [bind.group for bind in spec.binds] for spec in specs
        }
        self._groups_with_outage = {item.group for item in observations if item.is_outage}
        # The first observation of each kind, by group, host and whether it must be an outage.
        self._index: dict[tuple[str, str, bool], dict[ProblemKind, Observation]] = {}
        for item in observations:
            for group, host in ((ANY, ANY), (item.group, ANY), (item.group, item.host)):
                for needs_outage in {False, item.is_outage}:
                    kinds = self._index.setdefault((group, host, needs_outage), {})
                    kinds.setdefault(item.kind, item)

    def find_root(self, observation: Observation) -> Observation:
        """Follow the causes to one that has none. Groups can bind to each other in a cycle."""
        chain = [observation]
        while (cause := self._find_cause(chain[-1])) is not None:
            if cause in chain:
                return min(chain[chain.index(cause) :], key=lambda item: item.rank)
            chain.append(cause)
        return chain[-1]

    def _find_cause(self, effect: Observation) -> Observation | None:
        # Failing requests have the same causes as a failed check.
        kind = K.CHECK_FAILED if effect.incident_topic == RESPONSES_TOPIC else effect.kind
        for rule in RULES:
            if kind not in rule.effects:
                continue
            for group, host in self._list_places(effect, rule.place):
                kinds = self._index.get((group, host, rule.needs_outage), {})
                if cause := next((kinds[key] for key in kinds if key in rule.causes), None):
                    return cause
        return None

    def _list_places(self, effect: Observation, place: Place) -> Iterator[tuple[str, str]]:
        """Yield the groups and hosts in which to look. What concerns a whole host has no group."""
        match place:
            case Place.ANYWHERE:
                yield ANY, ANY
            case Place.SAME_HOST:
                if effect.host:
                    yield "", effect.host
            case Place.SAME_GROUP:
                if effect.group:
                    yield effect.group, ANY
            case Place.SAME_INSTANCE:
                yield effect.group, effect.host
            case Place.MEMBER_HOST:
                if effect.group in self._groups_with_outage:
                    member_ids = (item.sys.member_id for item in self._census.members(effect.group))
                    yield from (
                        ("", self._labels[id_]) for id_ in member_ids if id_ in self._labels
                    )
            case Place.SERVER:
                is_bind = effect.need is Need.BIND
                servers = [effect.topic] if is_bind else self._binds.get(effect.group, ())
                yield from ((server, ANY) for server in servers)
            case Place.PROXY:
                if effect.need is Need.SITE:
                    yield PROXY_GROUP, effect.host
            case _:
                assert_never(place)
