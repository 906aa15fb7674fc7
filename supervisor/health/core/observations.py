"""The one form in which everything that is wrong with a fleet is described.

A *requirement* is one thing that the fleet file demands, such as a leader for a group.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from supervisor.health.core.requirements import Need, Requirement


class ProblemKind(StrEnum):
    """What is wrong, in the order in which it is shown: causes come before their effects."""

    HOST_LOST = "host lost"
    DISK_FULL = "disk full"
    LOW_MEMORY = "low memory"
    NO_QUORUM = "no quorum"
    DEPOT_LOST = "depot lost"
    TUNNEL_BROKEN = "tunnel broken"
    NO_CONNECTION = "no connection"  # A client's host cannot connect to a server that serves.
    CRASH_LOOP = "crash loop"
    UNHEALTHY = "unhealthy"
    NOT_STARTED = "not started"
    STOPPED = "stopped"  # An operator has stopped the service.
    GROUP_DOWN = "group down"
    NO_LEADER = "no leader"
    HOST_ABSENT = "host absent"  # The file lists a host that has never joined the ring.
    NO_HOST = "no host"  # No host has the roles of a service, or the name in a `run_on`.
    CHECK_FAILED = "check failed"
    JOB_FAILED = "job failed"
    NO_CERTIFICATE = "no certificate"
    ROLLED_BACK = "rolled back"
    INCIDENT = "incident"  # Any other open incident.
    DEGRADED = "degraded"  # A service needs attention, although it is not known to fail.
    BACKUP = "backup problem"
    DRIFT = "drift"
    CHANGING = "changing"
    UNVERIFIED = "unverified"  # A requirement has no evidence either way.
    HOST_RETIRED = "host retired"  # An unreachable member has no work to do.
    NOTICE = "notice"


RANKS: Final = {kind: rank for rank, kind in enumerate(ProblemKind)}
SERVICE_FAILURES: Final = (ProblemKind.CRASH_LOOP, ProblemKind.UNHEALTHY, ProblemKind.NOT_STARTED)
OUTAGES: Final = (ProblemKind.NO_QUORUM, ProblemKind.NO_LEADER, ProblemKind.GROUP_DOWN)
# These leave a requirement unknown. All other kinds make it fail.
DOUBTS: Final = (ProblemKind.CHANGING, ProblemKind.UNVERIFIED)


class Observation(Struct, frozen=True, kw_only=True):
    """One thing that is wrong. `host` or `group` is empty if it concerns no particular one.

    Attributes:
        need: The kind of requirement that it contradicts, or None if the file does not forbid it.
        is_outage: Whether no member of the group can serve its clients because of it.
        incident_key: The key of the incident that reports it, if there is one.
        incident_topic: The topic of that incident, such as `release`.
        since: The Unix time at which that incident began, or 0.
        at: The Unix time of the evidence, or 0 if that is the ring's present state.
    """

    kind: ProblemKind
    need: Need | None = None
    group: str = ""
    host: str = ""
    topic: str = ""
    reason: str = ""
    next_step: str = ""
    is_outage: bool = False
    incident_key: str = ""
    incident_topic: str = ""
    since: float = 0.0
    at: float = 0.0

    @property
    def requirement(self) -> Requirement | None:
        """The requirement that it contradicts. Without a host, that is so on every host."""
        if self.need is None:
            return None
        return Requirement(self.need, self.group, self.host, self.topic)

    @property
    def rank(self) -> tuple[int, str, str]:
        return RANKS[self.kind], self.group, self.host
