"""Group incidents into alerts and decide when to send notifications about them.

Grouping, inhibition, silences and repetition follow the ring's rules (see incident_rules.py). An
incident is an ongoing failure, and a `Symptom` is what is observed of it. A notification is
represented by an `Event`.

- An alert groups related incidents of the same kind. Its first notification is sent once an
  incident has persisted and others have had time to join the group.
- Additional incidents and partial resolutions are batched and sent after an interval. An ongoing
  alert is repeated.
- The resolution of the last incident is sent immediately. No resolution is sent for an incident
  that was never announced.
- An incident is inhibited for as long as another incident explains it. A project's incidents
  follow the rules of supervisor/features/projects/checks.py.
- An incident that begins soon after a memory or disk shortage in the same service group or on the
  same host is treated as a consequence of it. Such an incident is announced only if it is a lasting
  outage.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from supervisor.features.notifications.core.events import Event, EventKind, format_utc_timestamp
from supervisor.features.notifications.core.incident_rules import GroupBy, IncidentRules
from supervisor.health.symptoms.core.incidents import Incident
from supervisor.model.symptom import IncidentKind, Symptom, build_incident_key

MAX_NAMES_LISTED: Final = 50  # The maximum number of names listed in a notification's details.
# For each kind of incident, the kinds that inhibit it within the same service group.
INHIBITED_BY: Final = {
    IncidentKind.UNHEALTHY: (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP),
    IncidentKind.CRASH_LOOP: (IncidentKind.GROUP_DOWN,),
    IncidentKind.OUT_OF_MEMORY: (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP),
}
SHORTAGES: Final = (IncidentKind.DISK_FULL, IncidentKind.OUT_OF_MEMORY)
CONSEQUENCES: Final = (
    IncidentKind.UNHEALTHY,
    IncidentKind.CRASH_LOOP,
    IncidentKind.JOB_FAILED,
    IncidentKind.GROUP_DOWN,
)


class Alert(Struct, frozen=True, kw_only=True):
    """The notification state of a group of related incidents.

    `announced` contains, by key, the incidents that have been announced but not yet reported as
    resolved. `announced_at` is the time of the last announcement, or None if there was none. Times
    are Unix timestamps.
    """

    announced_at: float | None = None
    partly_resolved_at: float = 0.0  # The time of the last notification about a partial resolution.
    announced: Mapping[str, Symptom] = field(default_factory=dict)

    def may_notify(self, rules: IncidentRules, now: float) -> bool:
        # abs() handles a clock that was set back.
        return self.announced_at is None or abs(now - self.announced_at) >= rules.group_interval_s

    def may_notify_partial_resolution(self, rules: IncidentRules, now: float) -> bool:
        return (
            self.may_notify(rules, now)
            and abs(now - self.partly_resolved_at) >= rules.group_interval_s
        )

    def with_announced(self, symptoms: Iterable[Symptom], now: float) -> Alert:
        by_key = {symptom.key: symptom for symptom in symptoms}
        return replace(self, announced_at=now, announced={**self.announced, **by_key})

    def without_resolved(self, ongoing_keys: Collection[str], now: float) -> Alert:
        ongoing = {key: symptom for key, symptom in self.announced.items() if key in ongoing_keys}
        return replace(self, partly_resolved_at=now, announced=ongoing)


def update_alerts(
    before: Mapping[str, Alert] | None,
    incidents: Mapping[str, Incident],
    rules: IncidentRules,
    now: float,
) -> tuple[dict[str, Alert], list[Event]]:
    """Return the updated alerts and the notifications to send.

    `before` is None if this host has just started monitoring. In that case, long-standing incidents
    are assumed to have been announced already.
    """
    grouped: dict[str, list[Incident]] = {}
    for incident in incidents.values():
        grouped.setdefault(build_alert_key(incident.symptom, rules.group_by), []).append(incident)
    current_alerts = {key: (before or {}).get(key) or Alert() for key in grouped}
    notifiable_by_alert = select_notifiable(grouped, current_alerts, incidents, rules, now)
    alerts: dict[str, Alert] = {}
    events: list[Event] = []
    for key, notifiable in notifiable_by_alert.items():
        alert = current_alerts[key]
        if before is None:
            symptoms = select_long_standing_symptoms(notifiable, rules, now)
        else:
            symptoms = select_due_symptoms(alert, notifiable, rules, now)
            if symptoms:
                events.append(build_alert_event(key, alert, symptoms, now))
        resolved_symptoms = [
            symptom for name, symptom in alert.announced.items() if name not in incidents
        ]
        if symptoms:
            alert = alert.with_announced(symptoms, now)
        elif resolved_symptoms and alert.may_notify_partial_resolution(rules, now):
            # Use a different subject, or the sender would drop the final resolution as a duplicate.
            events.append(build_resolved_event(f"{key}, in part", resolved_symptoms, now))
            alert = alert.without_resolved(incidents, now)
        alerts[key] = alert
    for key, alert in (before or {}).items():
        # Incidents that still exist have only been regrouped, not resolved.
        is_regrouped = any(name in incidents for name in alert.announced)
        if key not in alerts and alert.announced and not is_regrouped:
            events.append(build_resolved_event(key, list(alert.announced.values()), now))
    return alerts, events


def select_notifiable(
    incidents_by_alert: Mapping[str, Sequence[Incident]],
    alerts: Mapping[str, Alert],
    all_incidents: Mapping[str, Incident],
    rules: IncidentRules,
    now: float,
) -> dict[str, list[Incident]]:
    """Return, by alert key, the active incidents that are neither inhibited nor silenced."""
    # Remove the consequences of shortages first, so that they cannot inhibit other incidents.
    consequence_keys: set[str] = set()
    if rules.inhibit:
        announced_keys = {key for alert in alerts.values() for key in alert.announced}
        consequence_keys = find_shortage_consequences(all_incidents, announced_keys, rules, now)
        consequence_keys |= {
            key
            for key, incident in all_incidents.items()
            if is_explained(incident, all_incidents, rules, now)
        }
    independent = {
        key: [incident for incident in incidents if incident.symptom.key not in consequence_keys]
        for key, incidents in incidents_by_alert.items()
    }
    causes: set[tuple[IncidentKind, str]] = set()
    if rules.inhibit:
        for key, incidents in independent.items():
            causes.update(iter_causes(alerts[key], incidents, rules, now))
    return {
        key: [
            incident
            for incident in incidents
            if incident.is_active and is_notifiable(incident.symptom, causes, rules, now)
        ]
        for key, incidents in independent.items()
    }


def select_long_standing_symptoms(
    notifiable: Sequence[Incident], rules: IncidentRules, now: float
) -> list[Symptom]:
    """Return the symptoms that a newly started supervisor assumes to have been announced.

    Lost hosts always count, because such a supervisor does not know how long they have been lost.
    """
    return [
        incident.symptom
        for incident in notifiable
        if incident.is_reported
        and (
            incident.symptom.kind is IncidentKind.HOST_LOST
            or is_past_group_wait(incident, rules, now)
        )
    ]


def build_alert_event(key: str, alert: Alert, symptoms: Sequence[Symptom], now: float) -> Event:
    """Build the notification that announces or repeats the symptoms of an alert."""
    detail = build_alert_detail(symptoms)
    if symptoms[0].key in alert.announced:
        detail["repeated"] = "yes"
    _kind, _, subject = key.partition(": ")
    return Event(kind=EventKind(str(symptoms[0].kind)), subject=subject, at=now, detail=detail)


def build_alert_key(symptom: Symptom, group_by: GroupBy) -> str:
    key = build_incident_key(
        symptom.kind,
        symptom.group if group_by is not GroupBy.EVENT else "",
        symptom.host_label if group_by is GroupBy.HOST else "",
    )
    return f"{key}/{symptom.alert_topic}" if symptom.alert_topic else key


def find_shortage_consequences(
    incidents: Mapping[str, Incident],
    announced_keys: Collection[str],
    rules: IncidentRules,
    now: float,
) -> set[str]:
    """Return the keys of the incidents that are caused by a memory or disk shortage.

    A shortage in a service group counts only after it has been announced, because a crash loop may
    have come first. A shortage on a host counts immediately unless it is silenced.
    """
    # The start time of the latest shortage, by (service group, "") or ("", host name).
    shortages: dict[tuple[str, str], float] = {}
    for key, incident in incidents.items():
        symptom = incident.symptom
        if symptom.kind not in SHORTAGES:
            continue
        is_host_wide = not symptom.group
        if key in announced_keys or (is_host_wide and is_notifiable(symptom, set(), rules, now)):
            location = ("", symptom.host) if is_host_wide else (symptom.group, "")
            shortages[location] = max(incident.first_seen_at, shortages.get(location, 0.0))
    keys = set()
    for key, incident in incidents.items():
        if incident.symptom.kind in CONSEQUENCES and key not in announced_keys:
            shortage_times = [
                shortages[location]
                for location in ((incident.symptom.group, ""), ("", incident.symptom.host))
                if location in shortages
            ]
            # An OOM kill is a consequence no matter how long ago the shortage began.
            if shortage_times and incident.symptom.failure.out_of_memory:
                shortage_times.append(incident.first_seen_at)
            # Other incidents stay inhibited if they began close to the shortage. A group that is
            # down is compared by the current time instead, so that it is announced if it is still
            # down `group_interval_s` after the shortage began.
            at = now if incident.symptom.kind is IncidentKind.GROUP_DOWN else incident.first_seen_at
            if any(
                abs(at - shortage_time) < rules.group_interval_s for shortage_time in shortage_times
            ):
                keys.add(key)
    return keys


def is_explained(
    incident: Incident, incidents: Mapping[str, Incident], rules: IncidentRules, now: float
) -> bool:
    """Return whether the alert about the cause of a project's incident covers the incident."""
    cause = incidents.get(incident.symptom.cause_key)
    if cause is None:
        return bool(incident.symptom.cause_key)  # The cause has just ended.
    if not is_notifiable(cause.symptom, set(), rules, now):
        return False
    # A full disk or a degraded project can serve for weeks, so a later outage is news.
    is_down = incident.symptom.kind is IncidentKind.GROUP_DOWN
    if cause.symptom.kind in SHORTAGES:
        at = now if is_down else incident.first_seen_at
    elif cause.symptom.kind is IncidentKind.DEGRADED and is_down:
        at = incident.first_seen_at
    else:
        return True
    return abs(at - cause.first_seen_at) < rules.group_interval_s


def iter_causes(
    alert: Alert, incidents: Iterable[Incident], rules: IncidentRules, now: float
) -> Iterator[tuple[IncidentKind, str]]:
    """Yield the (kind, service group) pairs that can inhibit other incidents.

    A lost host covers the groups named in its notification, provided that the notification has been
    sent or can be sent now.
    """
    for symptom in (incident.symptom for incident in incidents):
        if symptom.kind is not IncidentKind.HOST_LOST:
            yield symptom.kind, symptom.group
            continue
        announced = alert.announced.get(symptom.key)
        if announced is None and alert.may_notify(rules, now):
            announced = symptom
        if announced is not None:
            yield from ((symptom.kind, group) for group in announced.down_groups)


def is_notifiable(
    symptom: Symptom, causes: set[tuple[IncidentKind, str]], rules: IncidentRules, now: float
) -> bool:
    """Return whether a symptom is neither inhibited by one of `causes` nor silenced."""
    inhibiting_kinds = (
        (IncidentKind.HOST_LOST,)
        if symptom.kind is IncidentKind.GROUP_DOWN
        else INHIBITED_BY.get(symptom.kind, ())
    )
    return (
        not any((kind, symptom.group) in causes for kind in inhibiting_kinds)
        and rules.find_silence(symptom.kind, symptom.group, symptom.host, now) is None
    )


def is_past_group_wait(incident: Incident, rules: IncidentRules, now: float) -> bool:
    wait_s = max(rules.group_wait_s, incident.symptom.cause_wait_s if rules.inhibit else 0.0)
    return incident.is_reported and abs(now - incident.first_seen_at) >= wait_s


def select_due_symptoms(
    alert: Alert, notifiable: Sequence[Incident], rules: IncidentRules, now: float
) -> list[Symptom]:
    """Return the new incidents to announce now, or the announced ones if a repeat is due."""
    unannounced = [
        incident for incident in notifiable if incident.symptom.key not in alert.announced
    ]
    is_any_due = any(is_past_group_wait(incident, rules, now) for incident in unannounced)
    if is_any_due and alert.may_notify(rules, now):
        return [incident.symptom for incident in unannounced]
    if alert.announced_at is not None and 0 < rules.repeat_interval_s <= now - alert.announced_at:
        return [
            incident.symptom for incident in notifiable if incident.symptom.key in alert.announced
        ]
    return []


def build_alert_detail(symptoms: Sequence[Symptom]) -> dict[str, str]:
    """Build the details that an on-call operator needs in a notification.

    The reason and the suggested command come from the earliest incident.
    """
    # Of several lost hosts, the one that took services with it needs its remedy first.
    first = find_earliest([symptom for symptom in symptoms if symptom.down_groups] or symptoms)
    failure = first.failure
    detail = describe_locations(symptoms)
    detail["because"] = failure.reason
    detail["since"] = format_utc_timestamp(failure.since)
    if failure.last_change:
        detail["changed"] = failure.last_change
        detail["changed_at"] = format_utc_timestamp(failure.changed_at)
    down_groups = sorted({group for symptom in symptoms for group in symptom.down_groups})
    if down_groups:
        detail["down"] = ", ".join(down_groups[:MAX_NAMES_LISTED])
    if any(symptom.may_be_partitioned for symptom in symptoms):
        detail["split"] = "yes"  # The network may be partitioned.
    detail["next"] = first.next_step
    if first.command:
        detail["command"] = first.command
    detail["page"] = choose_page_path(symptoms)
    return detail


def choose_page_path(symptoms: Sequence[Symptom]) -> str:
    """Return the earliest incident's page path, or "/" for several groups or hosts."""
    locations = {symptom.group or symptom.host_label for symptom in symptoms}
    return find_earliest(symptoms).page_path if len(locations) == 1 else "/"


def build_resolved_event(key: str, symptoms: Sequence[Symptom], now: float) -> Event:
    detail = {
        "event": str(symptoms[0].kind),
        **describe_locations(symptoms),
        "since": format_utc_timestamp(find_earliest(symptoms).failure.since),
        "page": choose_page_path(symptoms),
    }
    return Event(kind=EventKind.RESOLVED, subject=key, at=now, detail=detail)


def find_earliest(symptoms: Iterable[Symptom]) -> Symptom:
    return min(symptoms, key=lambda symptom: (symptom.failure.since, symptom.key))


def describe_locations(symptoms: Sequence[Symptom]) -> dict[str, str]:
    """Return the earliest incident's group, host, topic and process as notification details.

    If a field differs between the incidents, its values and their count are included too.
    """
    first = find_earliest(symptoms)
    detail = {"process": first.process} if first.process else {}
    for label, attribute in (("group", "group"), ("host", "host_label"), ("topic", "topic")):
        if value := getattr(first, attribute):
            detail[label] = value
        names = {getattr(symptom, attribute) for symptom in symptoms} - {""}
        if len(names) > 1:
            detail[f"{label}s"] = ", ".join(sorted(names)[:MAX_NAMES_LISTED])
            detail[f"{label}_count"] = str(len(names))
    return detail
