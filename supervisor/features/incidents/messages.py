"""Messages about incidents, events, metrics and the releases that run in a ring.

A ring is a cluster of supervisors. An incident is an ongoing problem, such as an unhealthy service,
and a silence suppresses the notifications for matching incidents.
"""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, field

from supervisor.base.control.messages import Duration, OperatorRole, Request

Count = Annotated[int, Meta(ge=0, le=10_000_000)]


class IncidentRow(Struct, kw_only=True, omit_defaults=True):
    """The incidents of one kind in one group. The optional fields match a notification's."""

    group: str
    host: str = ""  # For a lost host, the name is followed by a prefix of its ID.
    # The row combines several incidents. `hostname` and `topic` describe the first of them, whereas
    # `topics`, `host_count` and `topic_count` cover them all.
    hostname: str = ""
    host_count: str = ""
    topic: str = ""  # The subject within the group, such as the domain of a certificate.
    process: str = ""  # The name of a failed job that is an additional process of its service.
    topics: str = ""
    topic_count: str = ""
    because: str
    since: str
    changed: str = ""  # A description of the last release or configuration change.
    changed_at: str = ""
    down: str = ""  # For a lost host, the groups that have no other host.
    split: str = ""  # "yes" if the network may be partitioned.
    next: str  # A suggested command.
    page: str  # A link to the web UI.
    event: str  # The kind of incident.
    hosts: list[str]
    silence: str  # The silence that covers the incident, if any.


class SilenceRow(Struct, kw_only=True):
    id: str
    matchers: list[str]
    until: str
    by: str
    reason: str = field(name="why")


class IncidentList(Struct):
    incidents: list[IncidentRow]
    silences: list[SilenceRow]


class ListIncidents(Request[IncidentList], tag="incident list"):
    required_role = OperatorRole.VIEW


class Problem(Struct, kw_only=True):
    """A reason why a project is not healthy.

    A problem with a lower `rank` may be the cause of those with a higher one. All hosts use the
    same `key` for the same problem.
    """

    rank: int
    key: str
    text: str


class GetProjectProblems(Request[list[Problem]], tag="project problems"):
    """List the outages of a project. Only clients and hosts without `CheckProject` use this."""

    required_role = OperatorRole.VIEW
    service: str
    members: list[str]  # The member IDs of the project's hosts.


class AddSilence(Request[SilenceRow], tag="incident silence"):
    required_role = OperatorRole.OPERATE
    matchers: list[str] = []
    duration_s: Duration = field(name="for_s", default=0)
    reason: str = field(name="why", default="")


class RemoveSilence(Request[SilenceRow], tag="incident unsilence"):
    required_role = OperatorRole.OPERATE
    silence: str


class NotificationRules(Struct, kw_only=True):
    group_by: str
    group_wait_s: float
    group_interval_s: float
    repeat_interval_s: float
    inhibit: bool  # Whether to suppress incidents that are caused by another incident.
    web_ui_url: str = field(name="pages")  # The URL of the web UI, for links in notifications.


class GetIncidentRules(Request[NotificationRules], tag="incident rules show"):
    required_role = OperatorRole.VIEW


class SetIncidentRules(Request[NotificationRules], tag="incident rules"):
    """Change the notification rules. A field that is None is left unchanged."""

    required_role = OperatorRole.ADMINISTER
    group_by: str | None = None
    group_wait_s: Duration | None = None
    group_interval_s: Duration | None = None
    repeat_interval_s: Duration | None = None
    inhibit: bool | None = None
    pages: str | None = None


class EventRow(Struct, kw_only=True):
    """An event on several hosts, which occurred first at `at` and last at `until`."""

    at: str
    kind: str
    group: str
    hosts: list[str]
    description: str = field(name="what")  # A description of the event.
    by: str
    rollout: str | UnsetType = UNSET
    until: str
    is_problem: bool | UnsetType = UNSET


class ListEvents(Request[list[EventRow]], tag="events"):
    required_role = OperatorRole.VIEW
    groups: list[str] = []
    hosts: list[str] = []
    kinds: list[str] = []
    since: float | None = None
    until: float | None = None
    limit: Count = field(name="most", default=50)  # The maximum number of events to return.
    # Search only this many of the newest entries.
    search_limit: Count | None = field(name="among", default=None)


class Metrics(Struct, kw_only=True):
    """The time series of a service, a host or the ring."""

    host: str
    subject: str = field(name="of")  # The subject that the metrics describe.
    span: str  # The name of the time range, such as "hour".
    start: str = field(name="from")
    step_s: int
    # The series by metric name. `series.from_wire` skips the values that it cannot read.
    series_by_name: dict[str, object] = field(name="figures")
    capacity: dict[str, int | float]
    # The error that occurred while sampling, if any.
    sampling_error: str | None = field(name="trouble")


class GetMetrics(Request[Metrics], tag="figures"):
    """Return the metrics for a service, the ring or (by default) the host."""

    required_role = OperatorRole.VIEW
    name: str = ""
    ring: bool = False
    span: str = "hour"


class Placement(Struct, kw_only=True):
    """One service on one host."""

    host: str
    member: str
    group: str
    state: str
    since: str | None
    reachable: bool


class RunningRelease(Placement):
    release: str


class RunningReleases(Struct):
    rows: list[RunningRelease]


class ListRunningReleases(Request[RunningReleases], tag="pipeline running"):
    required_role = OperatorRole.VIEW
    package: str
