"""Handle the `stead incident` commands for incidents, silences and notification rules.

An incident is an ongoing problem, such as an unhealthy service, and groups the *symptoms* that
hosts report. A silence suppresses the notifications that its matchers select. Any member of the
ring can respond.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from steadlib.cli.duration import format_duration
from steadlib.errors import FormatError, LimitError, NotFoundError, UsageError
from steadlib.limits import NOTIFY_DEDUP_WINDOW_S
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.deploy_view import redact_reason
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import one_line
from supervisor.features.events.ring_names import list_ring_names
from supervisor.features.incidents.messages import (
    AddSilence,
    GetIncidentRules,
    IncidentList,
    IncidentRow,
    ListIncidents,
    NotificationRules,
    RemoveSilence,
    SetIncidentRules,
    SilenceRow,
)
from supervisor.features.notifications.core import incident_rules
from supervisor.features.notifications.core.alerts import (
    build_alert_detail,
    build_alert_key,
    find_earliest,
)
from supervisor.features.notifications.core.incident_rules import (
    RECORD_KEY,
    GroupBy,
    IncidentRules,
    Silence,
    normalize_matcher,
    validate_silence,
    warn_about_unused_exclusions,
)
from supervisor.features.notifications.message import validate_webhook_url
from supervisor.features.projects.core import verdict
from supervisor.features.projects.project_views import view_projects
from supervisor.health.symptoms.ring_symptoms import list_symptoms
from supervisor.health.symptoms.symptom_reviewer import review_symptoms
from supervisor.model.symptom import Symptom
from supervisor.model.verdict import Level
from supervisor.ring.write_retry import retry_on_stale_write

SILENCES_MAX: Final = 40  # The limit per ring. All silences and their matchers share one document.
SILENCE_MATCHERS_MAX: Final = 4
# With a shorter interval, hosts would mistake a notification for the previous one.
INTERVAL_MIN_S: Final = NOTIFY_DEDUP_WINDOW_S + 60
AUTHOR_LENGTH_MAX: Final = 64
REASON_LENGTH_MAX: Final = 200
URL_LENGTH_MAX: Final = 300


def read_current_rules(host: Host) -> IncidentRules:
    """Return the ring's notification rules and silences, without the expired silences."""
    rules = incident_rules.read_incident_rules(host.records.get(RECORD_KEY))
    return replace(
        rules, silences=tuple(entry for entry in rules.silences if clock.wall() < entry.until)
    )


@retry_on_stale_write
async def update_rules(host: Host, transform: Callable[[IncidentRules], IncidentRules]) -> None:
    """Apply `transform` to the incident rules and store the result in the ring."""
    record = host.records.get(RECORD_KEY)
    await host.ring.put(
        RECORD_KEY,
        transform(read_current_rules(host)).body(),
        expect=record.version.major if record is not None else 0,
    )


@handler()
async def show_incidents(host: Host, request: ListIncidents, _: ProgressCallback) -> IncidentList:
    return await list_incidents(host)


async def list_incidents(host: Host) -> IncidentList:
    rules = read_current_rules(host)
    symptoms = review_symptoms(host.parts, list_symptoms(host))
    symptoms = [symptom for symptom in symptoms if symptom.level is Level.FAILED]
    symptoms = verdict.link_causes(symptoms, (await view_projects(host)).values())
    # Symptoms form one incident if they share their alert and their silence.
    grouped: dict[tuple[str, str], list[Symptom]] = {}
    for symptom in symptoms:
        silence = rules.find_silence(symptom.kind, symptom.group, symptom.host, clock.wall())
        silence_id = silence.id if silence is not None else ""
        grouped.setdefault((build_alert_key(symptom, GroupBy.GROUP), silence_id), []).append(
            symptom
        )
    rows = [describe_incident(related, silence_id) for (_, silence_id), related in grouped.items()]
    name_counts = Counter(member.announcement.name for member in host.ring.members)
    return IncidentList(
        incidents=sorted(rows, key=lambda row: row.since),
        silences=[*map(describe_silence, rules.silences)],
        short_names={
            symptom.host_label: symptom.host
            for symptom in symptoms
            if symptom.member_id_prefix and name_counts[symptom.host] == 1
        },
    )


def describe_incident(symptoms: list[Symptom], silence_id: str) -> IncidentRow:
    earliest = find_earliest(symptoms)
    hosts = sorted({symptom.host_label for symptom in symptoms} - {""})
    detail = {
        name: value
        for name, value in build_alert_detail(symptoms).items()
        if name not in ("group", "hosts", "command")
    }
    return IncidentRow(
        **detail,
        event=str(earliest.kind),
        group=earliest.group,
        hostname=earliest.host,
        hosts=hosts,
        silence=silence_id,
    )


def describe_silence(silence: Silence) -> SilenceRow:
    return SilenceRow(
        id=silence.id,
        matchers=[*silence.matchers],
        until=clock.format_timestamp(silence.until),
        by=silence.by,
        reason=silence.why,
    )


@handler()
async def add_silence(host: Host, request: AddSilence, say: ProgressCallback) -> SilenceRow:
    matchers = [normalize_matcher(matcher) for matcher in request.matchers]
    duration_s = request.duration_s
    if not 0 < len(matchers) <= SILENCE_MATCHERS_MAX or not duration_s:
        raise UsageError(
            "silence",
            f"requires a duration and 1 to {SILENCE_MATCHERS_MAX} matchers",
            next="stead incident silence --help",
        )
    known_names = list_ring_names(host)
    validate_silence(matchers, known_names)
    for warning in warn_about_unused_exclusions(matchers, known_names):
        say(progress.warning(warning))
    if len(read_current_rules(host).silences) >= SILENCES_MAX:
        raise LimitError(
            "silences",
            f"the limit of {SILENCES_MAX} has been reached",
            next="run `stead incident list`, then `stead incident unsilence ID`",
        )
    silence_id = f"{host.random_source.getrandbits(32):08x}"
    author = one_line(format_author(host, request), AUTHOR_LENGTH_MAX)
    reason = one_line(redact_reason(host, request.reason), REASON_LENGTH_MAX)
    new_silence = Silence(
        id=silence_id, matchers=matchers, until=clock.wall() + duration_s, by=author, why=reason
    )
    await update_rules(host, lambda rules: replace(rules, silences=(*rules.silences, new_silence)))
    if not any(row.silence for row in (await list_incidents(host)).incidents):
        say("no current incident matches; the silence will apply to future incidents")
    return describe_silence(new_silence)


@handler()
async def remove_silence(host: Host, request: RemoveSilence, _: ProgressCallback) -> SilenceRow:
    id_prefix = request.silence
    matches = [
        entry
        for entry in read_current_rules(host).silences
        if id_prefix and entry.id.startswith(id_prefix)
    ]
    if len(matches) != 1:
        raise NotFoundError(
            f"silence {id_prefix[:40]}",
            "does not identify an active silence",
            next="stead incident list",
        )
    (removed,) = matches
    await update_rules(
        host,
        lambda rules: replace(
            rules, silences=tuple(entry for entry in rules.silences if entry.id != removed.id)
        ),
    )
    return describe_silence(removed)


@handler()
async def show_rules(
    host: Host, request: GetIncidentRules, _: ProgressCallback
) -> NotificationRules:
    return describe_rules(read_current_rules(host))


def describe_rules(rules: IncidentRules) -> NotificationRules:
    return NotificationRules(
        group_by=str(rules.group_by),
        group_wait_s=rules.group_wait_s,
        group_interval_s=rules.group_interval_s,
        repeat_interval_s=rules.repeat_interval_s,
        inhibit=rules.inhibit,
        web_ui_url=rules.pages,
    )


@handler()
async def set_rules(
    host: Host, request: SetIncidentRules, _: ProgressCallback
) -> NotificationRules:
    for option, seconds in (
        ("--group-interval", request.group_interval_s),
        ("--repeat-interval", request.repeat_interval_s or None),  # Zero disables reminders.
    ):
        if seconds is not None and seconds < INTERVAL_MIN_S:
            raise UsageError(
                option,
                "is too short for hosts to distinguish consecutive notifications",
                next=f"{option} {format_duration(INTERVAL_MIN_S)}",
            )
    if request.group_by not in (None, *GroupBy):
        raise FormatError("request", "group_by has an unknown value")
    web_ui_url = request.pages  # The URL of the web UI. None keeps the current value.
    if web_ui_url:
        web_ui_url = validate_webhook_url(web_ui_url[:URL_LENGTH_MAX], "--pages").rstrip("/")

    def update(rules: IncidentRules) -> IncidentRules:
        return replace(
            rules,
            group_by=GroupBy(request.group_by or rules.group_by),
            group_wait_s=override(rules.group_wait_s, request.group_wait_s),
            group_interval_s=override(rules.group_interval_s, request.group_interval_s),
            repeat_interval_s=override(rules.repeat_interval_s, request.repeat_interval_s),
            inhibit=override(rules.inhibit, request.inhibit),
            pages=override(rules.pages, web_ui_url),
        )

    await update_rules(host, update)
    return describe_rules(read_current_rules(host))


def override[T](current: T, option: T | None) -> T:
    return current if option is None else option
