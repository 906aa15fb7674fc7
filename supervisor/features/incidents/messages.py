"""The requests and replies of the `stead incident` commands."""

from msgspec import Struct, field

from supervisor.base.control.messages import Duration, OperatorRole, Request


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
    # The plain names of the lost hosts that need no ID, by their entries in `hosts`.
    short_names: dict[str, str] = {}


class ListIncidents(Request[IncidentList], tag="incident list"):
    required_role = OperatorRole.VIEW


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
