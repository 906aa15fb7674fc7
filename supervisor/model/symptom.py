"""A failure that a host observes now. One that lasts becomes an incident."""

from __future__ import annotations

from enum import StrEnum
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from supervisor.model.groups.census import ServiceFailure
from supervisor.model.verdict import Level

RING_GROUP: Final = "stead.ring"  # The group of incidents that concern no service.


class IncidentKind(StrEnum):
    UNHEALTHY = "unhealthy"
    GROUP_DOWN = "group down"
    JOB_FAILED = "job failed"
    CRASH_LOOP = "crash loop"
    HOST_LOST = "host lost"
    DISK_FULL = "disk full"
    OUT_OF_MEMORY = "out of memory"
    CLOCK = "clock changed"
    CERTIFICATE = "certificate problem"
    BACKUP = "backup problem"
    DEGRADED = "degraded"


class Symptom(Struct, frozen=True, kw_only=True):
    """A currently observed symptom of a failure.

    Attributes:
        host: The host name, or "" if a whole service group is affected.
        topic: Distinguishes problems of the same kind in the same group, such as the certificates
            of two domains.
        failure: The cause of the failure and the time at which it began.
        next_step: The command to suggest to the operator.
        blames_update: Whether the group's latest update is the likely cause.
        report_after_s: How long the symptom must last before it is reported.
        down_groups: For a lost host, the groups that have no other reachable member.
        may_be_partitioned: For a lost host, whether the observing host may be the one that is cut
            off.
    """

    kind: IncidentKind
    group: str
    host: str = ""
    # A prefix of the lost host's member ID, because its replacement may have the same host name.
    member_id_prefix: str = ""
    topic: str = ""
    process: str = ""  # The name of a failed job that is an additional process of its service.
    failure: ServiceFailure
    next_step: str
    blames_update: bool = False
    report_after_s: float = 0.0
    down_groups: tuple[str, ...] = ()
    may_be_partitioned: bool = False
    level: Level = Level.FAILED  # Only a failure becomes an incident.
    # In a project, `link_causes` in verdict.py sets the remaining fields.
    command: str = ""  # The command in `next_step`, without the advice.
    alert_topic: str = ""  # This gives a cause an alert apart from the group's other problems.
    cause_key: str = ""  # The key of the symptom that explains this one.
    cause_wait_s: float = 0.0  # How long an alert waits for such a symptom to appear.

    @property
    def host_label(self) -> str:
        """The value of `host` in notifications and JSON output."""
        return f"{self.host} ({self.member_id_prefix})" if self.member_id_prefix else self.host

    @property
    def page_path(self) -> str:
        """The path of the web page that shows the cause and the fix."""
        host = f"/hosts/{quote(self.member_id_prefix or self.host, safe='')}"
        if self.kind is IncidentKind.JOB_FAILED:
            return f"{host}/services/{quote(self.group.partition('.')[0])}"
        return f"/groups/{quote(self.group)}" if self.group else host

    @property
    def subject(self) -> str:
        return f"{self.group}@{self.host_label}/{self.topic}".removesuffix("/")

    @property
    def key(self) -> str:
        return f"{self.kind}: {self.subject}"


def build_incident_key(kind: IncidentKind, group: str, host: str = "") -> str:
    return f"{kind}: {group}@{host}"
