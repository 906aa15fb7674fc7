"""One message for one incident: grouping, inhibition, silences and repetition."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from steadlib.errors import NotFoundError, UsageError
from supervisor.model.groups.census import ServiceFailure
from supervisor.monitoring.incidents.core.incidents import (
    IncidentKind,
    Symptom,
    build_lost_host_symptom,
    update_incidents,
)
from supervisor.monitoring.notifications.core import incident_rules
from supervisor.monitoring.notifications.core.alerts import update_alerts
from supervisor.monitoring.notifications.core.event_sender import (
    EventAssignment,
    SenderReport,
    SenderStatus,
    assign_events,
)
from supervisor.monitoring.notifications.core.incident_rules import (
    DEFAULT_RULES,
    GroupBy,
    Silence,
    normalize_matcher,
    validate_silence,
)
from supervisor.monitoring.notifications.message import describe_event

TROUBLE = ServiceFailure(
    reason="HTTP 500", since=90, last_change="release me/web/2, before it me/web/1", changed_at=60
)


def sick(host="h2", kind=IncidentKind.UNHEALTHY, group="web.default"):
    return Symptom(
        kind=kind,
        group=group,
        host=host,
        failure=TROUBLE,
        next_step=f"stead --on {host} why web",
        report_after_s=30,
    )


def lost(name, *down):
    return build_lost_host_symptom(name, since=90, down=down, waiting=())


def sent(signs_at, *, unclear=(), until=1000, rules=lambda _: DEFAULT_RULES, step=2):
    """The messages of a host that looks every few seconds."""
    incidents, alerts, found = {}, {}, []
    for now in range(100, until, step):
        incidents = update_incidents(incidents, signs_at(now), unclear, now)
        alerts, events = update_alerts(alerts, incidents, rules(now), now)
        found += events
    return found


def times(events):
    return [(str(event.kind), event.at) for event in events]


def test_an_incident_is_told_when_it_has_lasted_and_when_it_has_ended():
    assert sent(lambda now: [sick()] * (now < 120)) == []
    begun, ended = sent(lambda now: [sick()] * (now <= 370))
    assert (begun.opposite_key, ended.opposite_key) == (ended.key, begun.key)
    assert begun.detail == {
        "group": "web.default",
        "host": "h2",
        "because": "HTTP 500",
        "since": "1970-01-01T00:01:30Z",
        "changed": "release me/web/2, before it me/web/1",
        "changed_at": "1970-01-01T00:01:00Z",
        "next": "stead --on h2 why web",
        "page": "/groups/web.default",
    }
    assert describe_event(begun).splitlines()[0] == (
        "web.default on h2 has been unhealthy since 00:01 UTC: HTTP 500. Last change (30 s "
        "earlier): release me/web/2, before it me/web/1. Next: stead --on h2 why web"
    )
    assert describe_event(ended) == (
        "web.default on h2 is healthy again, or was stopped, after 5 min 10 s.\n/groups/web.default"
    )


def test_two_hundred_hosts_are_one_message_and_one_end():
    signs = [sick(f"h{number:03}") for number in range(200)]
    begun, ended = sent(
        lambda now: signs[: (now - 99) * 10] if now < 200 else [], until=300, step=10
    )
    assert (begun.at, begun.detail["host_count"], ended.detail["host_count"]) == (130, "200", "200")
    assert describe_event(begun).startswith(
        "web.default on h000, h001, h002 and 197 more has been unhealthy"
    )


def test_further_hosts_are_told_together_after_the_interval_and_what_lasts_is_repeated():
    events = sent(
        lambda now: [sick(f"h{at}") for at in (100, 200, 300) if now >= at], until=15_000, step=10
    )
    assert times(events) == [("unhealthy", 130), ("unhealthy", 430), ("unhealthy", 430 + 4 * 3600)]
    assert describe_event(events[1]).startswith("web.default on h200, h300 has been")
    assert describe_event(events[2]).startswith(
        "Not resolved yet: web.default on h100, h200, h300 has been"
    )
    assert (
        len(
            sent(
                lambda _: [sick()],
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
def test_the_rules_say_what_belongs_together(group_by, count):
    signs = [sick("a"), sick("b"), sick("a", group="db.default")]
    assert (
        len(
            sent(
                lambda _: signs,
                until=200,
                rules=lambda _: dataclasses.replace(DEFAULT_RULES, group_by=group_by),
            )
        )
        == count
    )


def test_another_grouping_resolves_nothing():
    events = sent(
        lambda _: [sick()],
        until=300,
        rules=lambda now: (
            dataclasses.replace(DEFAULT_RULES, group_by=GroupBy.HOST)
            if now > 200
            else DEFAULT_RULES
        ),
    )
    assert "resolved" not in dict(times(events))


def test_what_another_incident_explains_is_not_told_also_not_after_their_end():
    signs = [sick(kind=IncidentKind.CRASH_LOOP), sick("", kind=IncidentKind.GROUP_DOWN)]
    assert [kind for kind, _ in times(sent(lambda now: signs * (now < 200)))] == [
        "group down",
        "resolved",
    ]
    assert (
        len(
            sent(lambda _: signs, rules=lambda _: dataclasses.replace(DEFAULT_RULES, inhibit=False))
        )
        == 2
    )


def test_a_lost_host_names_the_groups_that_are_down_without_it():
    signs = [
        build_lost_host_symptom(
            "db-1", "0badcafe", since=90, down=["db.default"], waiting=["web.default"]
        )
    ]
    begun, ended = sent(
        lambda now: [*signs, sick("", IncidentKind.GROUP_DOWN, "db.default")] * (now < 200)
    )
    assert describe_event(begun).splitlines() == [
        (
            "Host db-1 (0badcafe) is unreachable since 00:01 UTC: this may block the rollout of "
            "web.default. Down as a result: db.default. Next: stead rollout status web.default"
        ),
        "/hosts/0badcafe",
    ]
    assert ended.detail["event"] == "host lost"


def test_a_host_that_stays_lost_hides_neither_the_return_nor_the_next_loss_of_another():
    events = sent(
        lambda now: [lost("a")] + [lost("b")] * (1000 <= now < 1200 or now >= 3000),
        until=4000,
        step=10,
    )
    assert [
        (*each, event.detail["host"]) for each, event in zip(times(events), events, strict=True)
    ] == [
        ("host lost", 110, "a"),
        ("host lost", 1010, "b"),
        ("resolved", 1310, "b"),
        ("host lost", 3010, "b"),
    ]


def test_a_lost_host_whose_message_has_to_wait_hides_no_outage():
    down = replace(sick("", IncidentKind.GROUP_DOWN), report_after_s=5)
    events = sent(
        lambda now: (
            [lost("a")] if now < 130 else [lost("a", "web.default"), lost("b", "web.default"), down]
        ),
        until=200,
    )
    assert times(events) == [("host lost", 110), ("group down", 140)]


def test_a_group_that_starts_on_its_returned_host_is_not_down_anew():
    down = replace(sick("", IncidentKind.GROUP_DOWN), report_after_s=5)
    events = sent(
        lambda now: [lost("a", "web.default"), down] * (now < 200), unclear={down.key}, until=300
    )
    assert times(events) == [("host lost", 110), ("resolved", 200)]


def test_what_outlasts_its_silence_is_told_then_and_nothing_of_the_rest():
    rules = dataclasses.replace(
        DEFAULT_RULES, silences=(Silence(id="1", matchers=["group=web", "host=h?"], until=500),)
    )
    assert times(sent(lambda _: [sick()], rules=lambda _: rules)) == [("unhealthy", 500)]
    assert sent(lambda now: [sick()] * (now < 300), rules=lambda _: rules) == []
    (event,) = sent(lambda _: [sick(), sick("other")], until=400, rules=lambda _: rules)
    assert (event.detail["host"], "hosts" in event.detail) == ("other", False)


def test_a_host_that_begins_to_watch_repeats_nothing_and_tells_the_end():
    signs = [sick(), replace(lost("a"), failure=ServiceFailure(reason="", since=200))]
    incidents = update_incidents(None, signs, (), 200)
    alerts, events = update_alerts(None, incidents, DEFAULT_RULES, 200)
    assert (
        events
        == update_alerts(alerts, update_incidents(incidents, signs, (), 220), DEFAULT_RULES, 220)[1]
        == []
    )
    assert times(update_alerts(alerts, {}, DEFAULT_RULES, 300)[1]) == [("resolved", 300)] * 2


@pytest.mark.parametrize(
    ("matcher", "fits"),
    [
        ("web", True),
        ("web.other", False),
        ('event="host lost"', True),
        ("event!=host*", False),
        ("host=db-1", True),
        ("group!=db", True),
    ],
)
def test_matchers(matcher, fits):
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
    ) is fits


@pytest.mark.parametrize("matcher", ["host=~web-.*", "zone=a", "event=down", "host=", ""])
def test_a_matcher_that_could_never_fit_is_refused(matcher):
    with pytest.raises(UsageError):
        normalize_matcher(matcher)


@pytest.mark.parametrize(
    "matchers", [["web", "db"], ["web", "30m"], ["h1"], ["wbe"], ["host=h1", "host=h2"]]
)
def test_a_silence_for_nothing_is_refused(matchers):
    known = {"group": ["web", "db"], "host": ["h1", "h2"]}
    validate_silence(["group=web", "host=new-*", "host!=h1", "event=disk full"], known)
    with pytest.raises((UsageError, NotFoundError)):
        validate_silence([*map(normalize_matcher, matchers)], known)


@pytest.mark.parametrize(
    ("matcher", "meant"), [("group!=paymets", "payments"), ("host!=wbe-1", "web-1")]
)
def test_a_silence_with_a_misspelt_exception_is_refused(matcher, meant):
    known = {"group": ["payments", "db"], "host": ["web-1"]}
    validate_silence(["group!=payments", "group!=db", "group!=later-*"], known)
    with pytest.raises(NotFoundError, match=f"did you mean {meant}"):
        validate_silence([matcher], known)


def test_each_side_of_a_split_ring_ends_what_it_has_sent():
    begun, ended = sent(lambda now: [lost("a")] * (now < 200), until=210)
    first, cut_off = (
        SenderReport(monitoring_since=1).with_sent([begun, ended]),
        SenderReport(monitoring_since=2).with_sent([begun]),
    )
    assert assign_events([ended], b"2", {b"1": first, b"2": cut_off}, 210).send == (ended,)
    assert (
        assign_events([ended], b"2", {b"1": first, b"2": cut_off.with_sent([ended])}, 210).send
        == ()
    )


def test_rules_are_read_as_written_and_damaged_ones_silence_nothing():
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


def test_hosts_that_recover_one_by_one_are_few_messages_and_the_last_is_not_taken_for_a_copy():
    _, partly, last = sent(lambda now: [lost(f"h{at}") for at in range(500, 600, 10) if now < at])
    assert (partly.at, last.at) == (500, 590)
    assert partly.key != last.key


def short(kind, group="", host="h2"):
    return replace(sick(host, kind, group), report_after_s=0)


def test_what_follows_a_full_disk_on_its_host_is_not_told():
    """Unlike what fails on another host, or long after the disk got nearly full."""
    full, job = (
        short(IncidentKind.DISK_FULL),
        sick(kind=IncidentKind.JOB_FAILED, group="report.default"),
    )
    assert times(sent(lambda now: [full, sick(), job] * (now < 700))) == [
        ("disk full", 110),
        ("resolved", 728),
    ]
    assert times(sent(lambda _: [full, sick("h3")])) == [("disk full", 110), ("unhealthy", 130)]
    assert times(sent(lambda now: [full, *[sick()] * (now >= 500)])) == [
        ("disk full", 110),
        ("unhealthy", 530),
    ]
    assert times(sent(lambda now: [*[full] * (now < 200), sick()]))[1:] == [
        ("unhealthy", 228),
        ("resolved", 228),
    ]


def test_a_leak_is_one_message_unless_the_outage_lasts():
    killed, loop = (
        short(IncidentKind.OUT_OF_MEMORY, "web.default"),
        short(IncidentKind.CRASH_LOOP, "web.default"),
    )
    down = short(IncidentKind.GROUP_DOWN, "web.default", "")
    assert times(
        sent(lambda now: [killed, *[loop] * (now >= 250), *[down] * (270 <= now < 310)])
    ) == [("out of memory", 110)]
    assert times(sent(lambda now: [killed, *[down] * (now >= 270)])) == [
        ("out of memory", 110),
        ("group down", 400),
    ]
    assert times(sent(lambda _: [killed, loop])) == [("crash loop", 110)]
    lasting = sent(lambda now: [killed, *[loop] * (now >= 250)], until=15_000, step=10)
    assert times(lasting) == [("out of memory", 110), ("out of memory", 110 + 4 * 3600)]


def test_a_job_that_fails_on_several_hosts_leads_to_its_page_on_the_first():
    signs = [sick(host, IncidentKind.JOB_FAILED, "report.default") for host in ("a", "b")]
    assert [event.detail["page"] for event in sent(lambda now: signs * (now < 200))] == [
        "/hosts/a/services/report"
    ] * 2


def test_a_host_that_was_cut_off_from_all_does_not_report_the_others_afterwards():
    """One that has seen a single host go and return while the receiver was down does."""
    for seen, count in (("h1 reaches only 1 of 3 hosts", 0), ("", 2)):
        events = sent(
            lambda now, seen=seen: (
                [
                    build_lost_host_symptom(
                        "a", since=90, down=(), waiting=(), isolation_warning=seen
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


def test_what_a_host_noticed_while_its_clock_was_ahead_is_not_sent_later():
    (event,) = sent(lambda _: [sick()], until=200)
    reports = {
        b"1": SenderReport(monitoring_since=1).with_sent([event]),
        b"2": SenderReport(monitoring_since=2),
    }
    assert assign_events([replace(event, at=event.at + 7200)], b"2", reports, 300).keep == ()


def test_a_silenced_shortage_stands_for_nothing():
    """Otherwise no message at all would be sent."""
    rules = dataclasses.replace(
        DEFAULT_RULES, silences=(Silence(id="1", matchers=["event=disk full"], until=5000),)
    )
    assert times(
        sent(lambda _: [short(IncidentKind.DISK_FULL), sick()], rules=lambda _: rules)
    ) == [("unhealthy", 130)]


@pytest.mark.parametrize("first_was_sent", [False, True])
def test_a_second_loss_of_most_hosts_is_sent_while_it_lasts(first_was_sent):
    """The receiver was down when the first one ended."""
    away = build_lost_host_symptom(
        "a", since=90, down=(), waiting=(), isolation_warning="h1 reaches only 1 of 3 hosts"
    )
    first, end, second = sent(lambda now: [away] * (now < 200 or now >= 400), until=420)
    report = SenderReport(monitoring_since=1).with_sent([first] * first_was_sent)
    unsent = [end, second] if first_was_sent else [first, end, second]
    assert assign_events(unsent, b"1", {b"1": report}, 420).send == (
        (end, second) if first_was_sent else (second,)
    )


def test_a_leak_that_goes_on_is_told_again_only_by_an_outage_that_lasts():
    killed = short(IncidentKind.OUT_OF_MEMORY, "web.default")
    other = short(IncidentKind.GROUP_DOWN, "web.default", "")
    down = replace(other, failure=replace(TROUBLE, reason="h2: killed", out_of_memory=True))
    assert times(sent(lambda now: [killed, *[down] * (now > 200 and now % 70 < 30)])) == [
        ("out of memory", 110)
    ]
    assert times(sent(lambda now: [killed, *[down] * (now >= 500)]))[1:] == [("group down", 800)]
    assert times(sent(lambda now: [killed, *[other] * (now >= 500)]))[1:] == [("group down", 510)]


def test_what_began_and_ended_while_a_host_had_no_network_is_not_sent_later():
    begun, ended = sent(lambda now: [sick()] * (now < 200))
    reports = {
        b"1": SenderReport(monitoring_since=1),
        b"2": SenderReport(monitoring_since=2, status=SenderStatus.UNABLE),
    }
    assert assign_events([begun, ended], b"2", reports, 600) == EventAssignment()
    assert assign_events([begun], b"2", reports, 600).send == (begun,)
