"""Tests of root cause analysis: an outage yields one cause, one suggested command and one alert.

The sample project `shop` keeps its database on web1. Host web4 has left the project.
"""

import dataclasses
from random import Random

import pytest
from msgspec import structs
from msgspec.structs import replace

from supervisor.features.notifications.core.alerts import update_alerts
from supervisor.features.notifications.core.incident_rules import DEFAULT_RULES, Silence
from supervisor.features.projects.checks import group_by_cause, judge_project
from supervisor.features.projects.core.verdict import ProjectView, link_causes, list_checks
from supervisor.fleet.core.project_record import Deployment, Member, Record
from supervisor.health.symptoms.core import symptom_encoding
from supervisor.health.symptoms.core.incidents import update_incidents
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind as Kind
from supervisor.model.symptom import Symptom
from supervisor.model.verdict import Level

START = 1e6  # The Unix time at which `list_alerts` starts polling.
HOSTS = {n: Member(login=f"me@web{n}", member_id=n, departed=n == "4") for n in "1234"}
PROJECT = ProjectView(
    service="shop",
    record=Record(hosts=HOSTS, data_host="1"),
    domains=["shop.test"],
    serving_groups=["shop.default"],
    hostnames={n: f"web{n}" for n in HOSTS},
    uses_tunnel=True,
    running_ids="24",  # Hosts 2 and 4.
    firewalls={"2": "ufw"},
)


def make_symptom(kind, service="", host="", next_step="stead why", **fields):
    return Symptom(
        kind=kind,
        group=service and f"{service}.default",
        host=host,
        failure=ServiceFailure(reason=f"{kind} {fields}", since=0),
        next_step=next_step,
        **fields,
    )


LOST_DATA = make_symptom(Kind.HOST_LOST, host="web1", down_groups=("shop-postgresql.default",))
DATABASE_DOWN = make_symptom(Kind.GROUP_DOWN, "shop-postgresql")
FULL_DISK = make_symptom(Kind.DISK_FULL, host="web1")
ERRORS = make_symptom(Kind.DEGRADED, "shop", "web2", topic="responses")
ARCHIVE = make_symptom(Kind.BACKUP, "shop-archiver", "web2", report_after_s=90)
CLIENT_SYMPTOMS = [
    ERRORS,
    make_symptom(Kind.DEGRADED, "shop", "web3", topic="crashes"),
    make_symptom(Kind.DEGRADED, "shop", "web2", topic="shop", report_after_s=600),
    make_symptom(Kind.CRASH_LOOP, "shop", "web3"),
    make_symptom(Kind.JOB_FAILED, "shop", "web2", process="digest"),
]
BLAMED_RELEASE = make_symptom(
    Kind.GROUP_DOWN, "shop", next_step="stead rollout rollback shop.default", blames_update=True
)
SHUT_DOWN = make_symptom(Kind.DEGRADED, "shop", topic="me@web1", report_after_s=600)
# The kind of the cause, the start of its command, its symptom, and the consequences.
OUTAGES = [
    (
        "data host",
        "stead restore --host me@web2",
        LOST_DATA,
        [DATABASE_DOWN, ARCHIVE, BLAMED_RELEASE, *CLIENT_SYMPTOMS],
    ),
    ("data host", "stead restore --host me@web2", SHUT_DOWN, CLIENT_SYMPTOMS),
    ("database", "stead why", DATABASE_DOWN, [ARCHIVE]),
    ("host", "stead host remove me@web3", make_symptom(Kind.HOST_LOST, host="web3"), []),
    (
        "returned host",
        "stead up",
        make_symptom(Kind.DEGRADED, "shop", "web4", topic="returned host"),
        [
            make_symptom(Kind.UNHEALTHY, "shop-postgresql", "web4"),
            make_symptom(Kind.CRASH_LOOP, "shop", "web4"),
        ],
    ),
    (
        "disk",
        "ssh -t me@web1",
        FULL_DISK,
        [make_symptom(Kind.CRASH_LOOP, "shop-redis", "web1"), *CLIENT_SYMPTOMS],
    ),
    (
        "port",
        "ssh -t me@web2 'sudo ufw allow 443/tcp'",
        make_symptom(Kind.DEGRADED, "shop", "web2", topic="closed port"),
        [],
    ),
    (
        "tunnel",
        "stead up",
        make_symptom(Kind.DEGRADED, "shop", topic="broken tunnel", next_step="stead up"),
        [
            make_symptom(
                Kind.DEGRADED,
                "private-network",
                "web2",
                topic="private-network",
                report_after_s=600,
            ),
            *CLIENT_SYMPTOMS,
        ],
    ),
    ("release", "stead rollback", BLAMED_RELEASE, CLIENT_SYMPTOMS),
]


def list_causes(symptoms, project=PROJECT):
    return group_by_cause(list_checks(symptoms, project, 0), "me@web1")


def list_alerts(periods, rules=DEFAULT_RULES, get_project=lambda now: PROJECT):
    """Return the alerts for `periods`, which maps each symptom to its start and end time."""
    incidents, alerts, sent = {}, {}, []
    for now in range(0, 1000, 5):
        symptoms = [symptom for symptom, (start, end) in periods.items() if start <= now < end]
        incidents = update_incidents(
            incidents, link_causes(symptoms, [get_project(now)]), (), now + START
        )
        alerts, events = update_alerts(alerts, incidents, rules, now + START)
        sent += [event for event in events if event.kind != "resolved"]
    return sent


@pytest.mark.parametrize(("kind", "command", "cause", "effects"), OUTAGES)
def test_an_outage_has_one_cause_and_one_alert(kind, command, cause, effects):
    (check,) = list_causes([*effects, cause])
    assert (check.kind, len(check.symptoms)) == (kind, len(effects))
    assert check.command.startswith(command)

    # The consequences may be noticed before their cause, and may outlast it.
    random = Random(kind)
    periods = {item: (random.uniform(0, 60), random.uniform(700, 800)) for item in effects}
    (alert,) = list_alerts({**periods, cause: (30, 700)})
    assert alert.detail["command"] == check.command
    assert alert.at - START <= 120


def test_symptom_is_not_alerted_again_after_its_host_leaves():
    returned = make_symptom(Kind.DEGRADED, "shop", "web4", topic="returned host")
    later = replace(PROJECT, hostnames={"1": "web1"})
    alerts = list_alerts(
        {returned: (0, 105)}, get_project=lambda now: later if now >= 90 else PROJECT
    )
    assert len(alerts) == 1


def test_an_unrelated_failure_is_not_hidden():
    for other in (
        make_symptom(Kind.HOST_LOST, host="web3"),
        make_symptom(Kind.DISK_FULL, host="web3"),
    ):
        assert len(list_causes([other, ERRORS])) == 2
        assert len(list_alerts({other: (0, 900), ERRORS: (0, 900)})) == 2


def test_failure_that_outlasts_its_cause_or_starts_much_later_gets_its_own_alert():
    assert len(list_alerts({LOST_DATA: (0, 100), ERRORS: (0, 900)})) == 2
    assert len(list_alerts({FULL_DISK: (0, 900), ERRORS: (600, 900)})) == 2


def test_a_second_cause_does_not_wait_for_the_alert_of_the_first():
    port = make_symptom(Kind.DEGRADED, "shop", "web2", topic="closed port")
    returned = make_symptom(Kind.DEGRADED, "shop", "web4", topic="returned host")
    _, second = list_alerts({port: (0, 900), returned: (50, 900)})
    # The second cause starts at 50 s and waits only the usual 10 s for grouping.
    assert (second.detail["command"], second.at - START) == ("stead up", 60)


def test_all_symptoms_on_a_returned_host_suggest_stead_up():
    returned = make_symptom(Kind.DEGRADED, "shop", "web4", topic="returned host")
    database = make_symptom(
        Kind.UNHEALTHY, "shop-postgresql", "web4", "stead config secret-readers"
    )
    assert {item.command for item in link_causes([database, returned], [PROJECT])} == {"stead up"}


def test_old_disk_shortage_does_not_hide_a_bad_release():
    release = replace(BLAMED_RELEASE, failure=ServiceFailure(reason="crash", since=86_400))
    assert [check.kind for check in list_causes([FULL_DISK, release])] == ["disk", "release"]
    coinciding = [replace(FULL_DISK, host="web2"), BLAMED_RELEASE]
    assert [check.kind for check in list_causes(coinciding)] == ["disk"]


def test_a_host_that_may_be_cut_off_recommends_no_restore():
    (check,) = list_causes([replace(LOST_DATA, may_be_partitioned=True)])
    assert check.command == "stead status"


def test_transient_notice_neither_fails_the_project_nor_hides_an_outage():
    notice = make_symptom(Kind.DEGRADED, "private-network", topic="conflict", report_after_s=30)
    assert judge_project(list_causes([notice])) is Level.UNVERIFIED
    assert len(list_alerts({notice: (0, 900), ERRORS: (0, 900)})) == 2


def test_a_silenced_cause_does_not_silence_the_outage():
    silence = Silence(id="1", matchers=["event=disk full"], until=2e6)
    rules = dataclasses.replace(DEFAULT_RULES, silences=(silence,))
    (alert,) = list_alerts({FULL_DISK: (0, 900), ERRORS: (0, 900)}, rules)
    assert alert.detail["topic"] == "responses"


def test_the_restore_names_the_environment_and_needs_a_copy_of_lost_backups():
    record = structs.replace(PROJECT.record, deployments=(Deployment(release="a/a/1/1"),))
    project = replace(PROJECT, service="a-qa", record=record, backup=BackupState(place="/var/b"))
    (check,) = list_causes([LOST_DATA], project)
    assert check.command == "stead restore --host me@web2 --from DIR --env qa"


@pytest.mark.parametrize("level", [Level.AT_RISK, Level.UNVERIFIED])
def test_warning_changes_the_project_level_without_an_alert(level):
    warning = make_symptom(Kind.DEGRADED, "shop", "web2", topic="doubt", level=level)
    assert symptom_encoding.decode_symptoms(
        symptom_encoding.encode_symptoms([warning], "web1"), "web1"
    ) == (warning,)
    assert judge_project(list_causes([warning])) is level
    assert list_alerts({warning: (0, 900)}) == []


@pytest.mark.parametrize(
    ("symptom", "count"),
    [
        (make_symptom(Kind.DEGRADED, "shop", topic="DATABASE_URL"), 1),
        (make_symptom(Kind.BACKUP, "shop", "web2"), 1),
        (make_symptom(Kind.JOB_FAILED, "shop-backup", "web2"), 1),
        (make_symptom(Kind.CERTIFICATE, "web-server", topic="shop.test"), 1),
        (make_symptom(Kind.CERTIFICATE, "web-server", topic="other.test"), 0),
        (make_symptom(Kind.DISK_FULL, host="other"), 0),
        (make_symptom(Kind.GROUP_DOWN, "shop-staging"), 0),
        (make_symptom(Kind.CRASH_LOOP, "web-server", "other"), 0),
    ],
)
def test_only_the_symptoms_of_the_project_and_its_hosts_count(symptom, count):
    assert len(list_causes([symptom])) == count


@pytest.mark.parametrize("schedule", ["", "5 * * * *"])
def test_a_database_that_is_down_mentions_a_restore_if_it_has_backups(schedule):
    project = replace(PROJECT, record=structs.replace(PROJECT.record, backup_at=schedule))
    (check,) = list_causes([DATABASE_DOWN], project)
    assert check.command == "stead why"
    has_backups = bool(schedule)
    assert ("restore --at latest" in check.advice) == has_backups
