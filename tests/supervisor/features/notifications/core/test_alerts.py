"""Tests of alert grouping, inhibition, silences and repetition.

A symptom that persists becomes an incident, and incidents produce alert events. In these tests,
`[symptom] * (now < 200)` means that the symptom is present until second 200.

The expected times follow from these defaults. Polling starts at second 100. An alert is sent after
the symptom's delay (30 s for `make_symptom`), but no sooner than 10 s. Updates to an alert are at
least 300 s apart, and it is repeated every 4 hours. A disk or memory shortage inhibits the failures
that begin within 300 s of it, but inhibits a group outage only for those 300 s.

`assign_events(events, own_id, reports, now)` decides which events the host `own_id` sends. The host
that has been monitoring the longest is normally the sender.
"""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from steadlib.errors import NotFoundError, UsageError
from supervisor.features.notifications.core import incident_rules
from supervisor.features.notifications.core.alerts import update_alerts
from supervisor.features.notifications.core.event_sender import (
    EventAssignment,
    SenderReport,
    SenderStatus,
    assign_events,
)
from supervisor.features.notifications.core.incident_rules import (
    DEFAULT_RULES,
    GroupBy,
    Silence,
    normalize_matcher,
    validate_silence,
)
from supervisor.features.notifications.message import describe_event
from supervisor.health.symptoms.core.incidents import build_lost_host_symptom, update_incidents
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom

FAILURE = ServiceFailure(
    reason="HTTP 500", since=90, last_change="release me/web/2, before it me/web/1", changed_at=60
)


def make_symptom(host="h2", kind=IncidentKind.UNHEALTHY, group="web.default"):
    return Symptom(
        kind=kind,
        group=group,
        host=host,
        failure=FAILURE,
        next_step=f"stead --on {host} why web",
        report_after_s=30,
    )


def make_lost_host(name, *down):
    """Return the symptom of a lost host. `down` names the groups that are down without it."""
    return build_lost_host_symptom(name, since=90, down=down, waiting=())


def collect_alerts(
    symptoms_at, *, uncertain_keys=(), until=1000, rules=lambda _: DEFAULT_RULES, step=2
):
    """Poll `symptoms_at(now)` from second 100 to `until` and return the alert events."""
    incidents, alerts, events = {}, {}, []
    for now in range(100, until, step):
        incidents = update_incidents(incidents, symptoms_at(now), uncertain_keys, now)
        alerts, new_events = update_alerts(alerts, incidents, rules(now), now)
        events += new_events
    return events


def list_timeline(events):
    return [(str(event.kind), event.at) for event in events]


def test_incident_is_alerted_after_a_delay_and_again_when_resolved():
    assert collect_alerts(lambda now: [make_symptom()] * (now < 120)) == []
    alert, resolution = collect_alerts(lambda now: [make_symptom()] * (now <= 370))
    assert (alert.opposite_key, resolution.opposite_key) == (resolution.key, alert.key)
    assert alert.detail == {
        "group": "web.default",
        "host": "h2",
        "because": "HTTP 500",
        "since": "1970-01-01T00:01:30Z",
        "changed": "release me/web/2, before it me/web/1",
        "changed_at": "1970-01-01T00:01:00Z",
        "next": "stead --on h2 why web",
        "page": "/groups/web.default",
    }
    assert describe_event(alert).splitlines()[0] == (
        "web.default on h2 has been unhealthy since 00:01 UTC: HTTP 500. Last change (30 s "
        "earlier): release me/web/2, before it me/web/1. Next: stead --on h2 why web"
    )
    assert describe_event(resolution) == (
        "web.default on h2 is healthy again, or was stopped, after 5 min 10 s.\n/groups/web.default"
    )


def test_two_hundred_hosts_produce_one_alert_and_one_resolution():
    symptoms = [make_symptom(f"h{number:03}") for number in range(200)]
    alert, resolution = collect_alerts(
        # The hosts fail in three waves, at seconds 100, 110 and 120.
        lambda now: symptoms[: (now - 99) * 10] if now < 200 else [],
        until=300,
        step=10,
    )
    assert (alert.at, alert.detail["host_count"], resolution.detail["host_count"]) == (
        130,
        "200",
        "200",
    )
    assert describe_event(alert).startswith(
        "web.default on h000, h001, h002 and 197 more has been unhealthy"
    )


def test_additional_hosts_are_batched_and_unresolved_alerts_are_repeated():
    events = collect_alerts(
        lambda now: [make_symptom(f"h{at}") for at in (100, 200, 300) if now >= at],
        until=15_000,
        step=10,
    )
    assert list_timeline(events) == [
        ("unhealthy", 130),
        ("unhealthy", 430),
        ("unhealthy", 430 + 4 * 3600),
    ]
    assert describe_event(events[1]).startswith("web.default on h200, h300 has been")
    assert describe_event(events[2]).startswith(
        "Not resolved yet: web.default on h100, h200, h300 has been"
    )
    assert (
        len(
            collect_alerts(
                lambda _: [make_symptom()],
                until=15_000,
                step=100,
                rules=lambda _: dataclasses.replace(DEFAULT_RULES, repeat_interval_s=0),
            )
        )
        == 1
    )


@pytest.mark.parametrize(
    ("group_by", "count"), [(GroupBy.EVENT, 1), (GroupBy.GROUP, 2), (GroupBy.HOST, 3)]
)
def test_group_by_determines_the_number_of_alerts(group_by, count):
    symptoms = [make_symptom("a"), make_symptom("b"), make_symptom("a", group="db.default")]
    assert (
        len(
            collect_alerts(
                lambda _: symptoms,
                until=200,
                rules=lambda _: dataclasses.replace(DEFAULT_RULES, group_by=group_by),
            )
        )
        == count
    )


def test_changing_group_by_does_not_resolve_alerts():
    events = collect_alerts(
        lambda _: [make_symptom()],
        until=300,
        rules=lambda now: (
            dataclasses.replace(DEFAULT_RULES, group_by=GroupBy.HOST)
            if now > 200
            else DEFAULT_RULES
        ),
    )
    assert "resolved" not in dict(list_timeline(events))


def test_inhibited_incident_sends_neither_alert_nor_resolution():
    symptoms = [
        make_symptom(kind=IncidentKind.CRASH_LOOP),
        make_symptom("", kind=IncidentKind.GROUP_DOWN),
    ]
    assert [
        kind for kind, _ in list_timeline(collect_alerts(lambda now: symptoms * (now < 200)))
    ] == [
        "group down",
        "resolved",
    ]
    assert (
        len(
            collect_alerts(
                lambda _: symptoms,
                rules=lambda _: dataclasses.replace(DEFAULT_RULES, inhibit=False),
            )
        )
        == 2
    )


def test_a_lost_host_names_the_groups_that_are_down_without_it():
    symptoms = [
        build_lost_host_symptom(
            "db-1", "0badcafe", since=90, down=["db.default"], waiting=["web.default"]
        )
    ]
    alert, resolution = collect_alerts(
        lambda now: (
            [*symptoms, make_symptom("", IncidentKind.GROUP_DOWN, "db.default")] * (now < 200)
        )
    )
    assert describe_event(alert).splitlines() == [
        (
            "Host db-1 (0badcafe) is unreachable since 00:01 UTC: this may block the rollout of "
            "web.default. Down as a result: db.default. Next: stead rollout status web.default"
        ),
        "/hosts/0badcafe",
    ]
    assert resolution.detail["event"] == "host lost"


def test_permanently_lost_host_does_not_hide_alerts_for_other_hosts():
    events = collect_alerts(
        lambda now: (
            [make_lost_host("a")] + [make_lost_host("b")] * (1000 <= now < 1200 or now >= 3000)
        ),
        until=4000,
        step=10,
    )
    assert [
        (*entry, event.detail["host"])
        for entry, event in zip(list_timeline(events), events, strict=True)
    ] == [
        ("host lost", 110, "a"),
        ("host lost", 1010, "b"),
        ("resolved", 1310, "b"),
        ("host lost", 3010, "b"),
    ]


def test_delayed_host_lost_alert_does_not_inhibit_a_group_outage():
    down = replace(make_symptom("", IncidentKind.GROUP_DOWN), report_after_s=5)
    events = collect_alerts(
        lambda now: (
            [make_lost_host("a")]
            if now < 130
            else [make_lost_host("a", "web.default"), make_lost_host("b", "web.default"), down]
        ),
        until=200,
    )
    assert list_timeline(events) == [("host lost", 110), ("group down", 140)]


def test_group_starting_on_a_recovered_host_raises_no_new_alert():
    down = replace(make_symptom("", IncidentKind.GROUP_DOWN), report_after_s=5)
    events = collect_alerts(
        lambda now: [make_lost_host("a", "web.default"), down] * (now < 200),
        uncertain_keys={down.key},
        until=300,
    )
    assert list_timeline(events) == [("host lost", 110), ("resolved", 200)]


def test_silenced_incident_is_alerted_only_if_it_outlasts_the_silence():
    rules = dataclasses.replace(
        DEFAULT_RULES, silences=(Silence(id="1", matchers=["group=web", "host=h?"], until=500),)
    )
    assert list_timeline(collect_alerts(lambda _: [make_symptom()], rules=lambda _: rules)) == [
        ("unhealthy", 500)
    ]
    assert collect_alerts(lambda now: [make_symptom()] * (now < 300), rules=lambda _: rules) == []
    (event,) = collect_alerts(
        lambda _: [make_symptom(), make_symptom("other")], until=400, rules=lambda _: rules
    )
    assert (event.detail["host"], "hosts" in event.detail) == ("other", False)


def test_new_monitor_does_not_repeat_alerts_but_sends_their_resolution():
    symptoms = [
        make_symptom(),
        replace(make_lost_host("a"), failure=ServiceFailure(reason="", since=200)),
    ]
    # A previous state of None means that the host has just started monitoring.
    incidents = update_incidents(None, symptoms, (), 200)
    alerts, events = update_alerts(None, incidents, DEFAULT_RULES, 200)
    assert (
        events
        == update_alerts(
            alerts, update_incidents(incidents, symptoms, (), 220), DEFAULT_RULES, 220
        )[1]
        == []
    )
    assert (
        list_timeline(update_alerts(alerts, {}, DEFAULT_RULES, 300)[1]) == [("resolved", 300)] * 2
    )


@pytest.mark.parametrize(
    ("matcher", "matches"),
    [
        ("web", True),
        ("web.other", False),
        ('event="host lost"', True),
        ("event!=host*", False),
        ("host=db-1", True),
        ("group!=db", True),
    ],
)
def test_silence_matchers_select_by_group_event_and_host(matcher, matches):
    rules = dataclasses.replace(
        DEFAULT_RULES, silences=(Silence(id="1", matchers=[normalize_matcher(matcher)], until=9),)
    )
    assert (
        rules.find_silence(
            "host lost",
            "web.default",
            build_lost_host_symptom("db-1", "0badcafe", since=0, down=(), waiting=()).host,
            0,
        )
        is not None
    ) is matches


@pytest.mark.parametrize("matcher", ["host=~web-.*", "zone=a", "event=down", "host=", ""])
def test_invalid_matcher_is_rejected(matcher):
    with pytest.raises(UsageError):
        normalize_matcher(matcher)


@pytest.mark.parametrize(
    "matchers", [["web", "db"], ["web", "30m"], ["h1"], ["wbe"], ["host=h1", "host=h2"]]
)
def test_silence_that_cannot_match_is_rejected(matchers):
    """All matchers must match at once, and a bare word must name a known group."""
    known = {"group": ["web", "db"], "host": ["h1", "h2"]}
    validate_silence(["group=web", "host=new-*", "host!=h1", "event=disk full"], known)
    with pytest.raises((UsageError, NotFoundError)):
        validate_silence([*map(normalize_matcher, matchers)], known)


@pytest.mark.parametrize(
    ("matcher", "suggestion"), [("group!=paymets", "payments"), ("host!=wbe-1", "web-1")]
)
def test_a_silence_with_a_misspelt_exception_is_refused(matcher, suggestion):
    known = {"group": ["payments", "db"], "host": ["web-1"]}
    validate_silence(["group!=payments", "group!=db", "group!=later-*"], known)
    with pytest.raises(NotFoundError, match=f"did you mean {suggestion}"):
        validate_silence([matcher], known)


def test_each_side_of_a_partition_resolves_its_own_alerts():
    """Host 2 is not the sender, but it sent the alert while cut off, so it sends the resolution
    too.
    """
    alert, resolution = collect_alerts(lambda now: [make_lost_host("a")] * (now < 200), until=210)
    first, cut_off = (
        SenderReport(monitoring_since=1).with_sent([alert, resolution]),
        SenderReport(monitoring_since=2).with_sent([alert]),
    )
    assert assign_events([resolution], b"2", {b"1": first, b"2": cut_off}, 210).send == (
        resolution,
    )
    assert (
        assign_events(
            [resolution], b"2", {b"1": first, b"2": cut_off.with_sent([resolution])}, 210
        ).send
        == ()
    )


def test_rules_round_trip_and_corrupt_rules_fall_back_to_defaults():
    rules = dataclasses.replace(
        DEFAULT_RULES,
        group_by=GroupBy.HOST,
        inhibit=False,
        silences=(Silence(id="1", matchers=["host=a"], until=9.0, by="ann"),),
    )
    assert incident_rules.read_incident_rules(SimpleNamespace(body=rules.body())) == rules
    assert (
        incident_rules.read_incident_rules(SimpleNamespace(body=rules.body()[:-3])) == DEFAULT_RULES
    )


def test_gradual_recovery_is_batched_and_the_final_resolution_is_not_deduplicated():
    _, partly, last = collect_alerts(
        lambda now: [make_lost_host(f"h{at}") for at in range(500, 600, 10) if now < at]
    )
    assert (partly.at, last.at) == (500, 590)
    assert partly.key != last.key


def make_immediate_symptom(kind, group="", host="h2"):
    return replace(make_symptom(host, kind, group), report_after_s=0)


def test_full_disk_inhibits_related_alerts_on_its_host():
    """Failures on other hosts, or long after the disk filled up, are still alerted."""
    full, job = (
        make_immediate_symptom(IncidentKind.DISK_FULL),
        make_symptom(kind=IncidentKind.JOB_FAILED, group="report.default"),
    )
    assert list_timeline(collect_alerts(lambda now: [full, make_symptom(), job] * (now < 700))) == [
        ("disk full", 110),
        # This is 30 s after the last poll that saw the symptom (698).
        ("resolved", 728),
    ]
    assert list_timeline(collect_alerts(lambda _: [full, make_symptom("h3")])) == [
        ("disk full", 110),
        ("unhealthy", 130),
    ]
    assert list_timeline(collect_alerts(lambda now: [full, *[make_symptom()] * (now >= 500)])) == [
        ("disk full", 110),
        ("unhealthy", 530),
    ]
    # A failure that outlasts the full disk is alerted once the disk is resolved.
    assert list_timeline(collect_alerts(lambda now: [*[full] * (now < 200), make_symptom()]))[
        1:
    ] == [
        ("unhealthy", 228),
        ("resolved", 228),
    ]


def test_memory_leak_sends_one_alert_unless_the_outage_persists():
    killed, loop = (
        make_immediate_symptom(IncidentKind.OUT_OF_MEMORY, "web.default"),
        make_immediate_symptom(IncidentKind.CRASH_LOOP, "web.default"),
    )
    down = make_immediate_symptom(IncidentKind.GROUP_DOWN, "web.default", "")
    assert list_timeline(
        # A later crash loop and a brief outage are consequences of the shortage.
        collect_alerts(lambda now: [killed, *[loop] * (now >= 250), *[down] * (270 <= now < 310)])
    ) == [("out of memory", 110)]
    assert list_timeline(collect_alerts(lambda now: [killed, *[down] * (now >= 270)])) == [
        ("out of memory", 110),
        ("group down", 400),
    ]
    # A crash loop that starts at the same time takes precedence.
    assert list_timeline(collect_alerts(lambda _: [killed, loop])) == [("crash loop", 110)]
    lasting = collect_alerts(lambda now: [killed, *[loop] * (now >= 250)], until=15_000, step=10)
    assert list_timeline(lasting) == [("out of memory", 110), ("out of memory", 110 + 4 * 3600)]


def test_job_failure_on_several_hosts_links_to_the_first_host():
    symptoms = [
        make_symptom(host, IncidentKind.JOB_FAILED, "report.default") for host in ("a", "b")
    ]
    assert [
        event.detail["page"] for event in collect_alerts(lambda now: symptoms * (now < 200))
    ] == ["/hosts/a/services/report"] * 2


def test_isolated_host_does_not_report_lost_hosts_after_reconnecting():
    """A host that was not isolated does send its pending alert and resolution."""
    for warning, count in (("h1 reaches only 1 of 3 hosts", 0), ("", 2)):
        events = collect_alerts(
            lambda now, warning=warning: (
                [
                    build_lost_host_symptom(
                        "a", since=90, down=(), waiting=(), isolation_warning=warning
                    )
                ]
                * (now < 200)
            ),
            until=210,
        )
        assert (
            len(assign_events(events, b"1", {b"1": SenderReport(monitoring_since=1)}, 210).send)
            == count
        )


def test_event_with_a_future_timestamp_is_discarded():
    (event,) = collect_alerts(lambda _: [make_symptom()], until=200)
    reports = {
        b"1": SenderReport(monitoring_since=1).with_sent([event]),
        b"2": SenderReport(monitoring_since=2),
    }
    assert assign_events([replace(event, at=event.at + 7200)], b"2", reports, 300).keep == ()


def test_silenced_disk_alert_does_not_inhibit_other_alerts():
    """Otherwise no message at all would be sent."""
    rules = dataclasses.replace(
        DEFAULT_RULES, silences=(Silence(id="1", matchers=["event=disk full"], until=5000),)
    )
    assert list_timeline(
        collect_alerts(
            lambda _: [make_immediate_symptom(IncidentKind.DISK_FULL), make_symptom()],
            rules=lambda _: rules,
        )
    ) == [("unhealthy", 130)]


@pytest.mark.parametrize("first_was_sent", [False, True])
def test_second_loss_of_most_hosts_is_alerted_while_it_is_ongoing(first_was_sent):
    """The receiver was down when the first loss was resolved."""
    lost_host = build_lost_host_symptom(
        "a", since=90, down=(), waiting=(), isolation_warning="h1 reaches only 1 of 3 hosts"
    )
    first, end, second = collect_alerts(
        lambda now: [lost_host] * (now < 200 or now >= 400), until=420
    )
    report = SenderReport(monitoring_since=1).with_sent([first] * first_was_sent)
    unsent = [end, second] if first_was_sent else [first, end, second]
    assert assign_events(unsent, b"1", {b"1": report}, 420).send == (
        (end, second) if first_was_sent else (second,)
    )


def test_ongoing_memory_leak_alerts_again_only_for_a_long_or_unrelated_outage():
    killed = make_immediate_symptom(IncidentKind.OUT_OF_MEMORY, "web.default")
    other = make_immediate_symptom(IncidentKind.GROUP_DOWN, "web.default", "")
    down = replace(other, failure=replace(FAILURE, reason="h2: killed", out_of_memory=True))
    assert list_timeline(
        # Repeated brief outages caused by OOM kills raise no new alert.
        collect_alerts(lambda now: [killed, *[down] * (now > 200 and now % 70 < 30)])
    ) == [("out of memory", 110)]
    # A lasting one is alerted after 300 s.
    assert list_timeline(collect_alerts(lambda now: [killed, *[down] * (now >= 500)]))[1:] == [
        ("group down", 800)
    ]
    # An outage with another cause is alerted after the usual 10 s.
    assert list_timeline(collect_alerts(lambda now: [killed, *[other] * (now >= 500)]))[1:] == [
        ("group down", 510)
    ]


def test_incident_resolved_during_a_network_outage_is_not_sent_later():
    alert, resolution = collect_alerts(lambda now: [make_symptom()] * (now < 200))
    reports = {
        b"1": SenderReport(monitoring_since=1),
        b"2": SenderReport(monitoring_since=2, status=SenderStatus.UNABLE),
    }
    assert assign_events([alert, resolution], b"2", reports, 600) == EventAssignment()
    assert assign_events([alert], b"2", reports, 600).send == (alert,)


def test_a_changing_cause_updates_the_incident_and_sends_no_further_alert():
    def list_symptoms(now):
        failure = replace(FAILURE, reason=f"attempt {now}", since=now)
        return [replace(make_symptom(), failure=failure)]

    assert len(collect_alerts(list_symptoms)) == 1
    incidents = {}
    for now in (100, 200, 300):
        incidents = update_incidents(incidents, list_symptoms(now), (), now)
    (incident,) = incidents.values()
    assert (incident.symptom.failure.reason, incident.symptom.failure.since) == ("attempt 300", 200)
