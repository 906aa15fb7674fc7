"""The fleet's verdict becomes the checks, the JSON and the exit code of `stead status`."""

import pytest
from msgspec.structs import replace

from stead.cli.project.status_checks import ProjectHosts, list_checks
from stead.cli.project.status_report import StatusReport, build_json, show_report
from stead.files.project_file import Project
from steadlib.errors import EXIT_DIFFERS
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.status_types import Problem, RequirementRow, RequirementState
from supervisor.fleet.messages import FleetStatus
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.database_usage import USES_SQLITE

PROJECT = Project(name="shop", environment="staging", domains=("shop.example",))
APP, DATABASE = "shop-staging.default", "shop-staging-postgresql.default"
HOSTS = ProjectHosts(logins={"web1": "root@web1", "web2": "web2"}, data_login="root@web1")
MET = RequirementRow(need="service", group=APP, topic="", state=RequirementState.MET, evidence="up")


def build_problem(kind, level="failed", group=APP, **fields):
    defaults = {"hosts": ("web1",), "text": "trouble", "symptoms": (), "next_step": ""}
    return Problem(kind=kind, level=level, group=group, **(defaults | fields))


def translate(*problems, project=PROJECT, hosts=HOSTS, data=(), **fields):
    status = FleetStatus(
        groups=[],
        undeclared=[],
        history=[],
        problems=list(problems),
        requirements=[MET],
        data=list(data),
        **fields,
    )
    checks = list_checks(status, project, hosts)
    return StatusReport(checks=checks, overview={}, rows=[], losses=[])


@pytest.mark.parametrize(
    ("problem", "kind", "verdict"),
    [
        (build_problem("crash loop", need="service"), "application", "needs attention"),
        (build_problem("crash loop", group=DATABASE), "database", "needs attention"),
        (build_problem("unhealthy", "at risk", "web-server.default"), "proxy", "needs attention"),
        (build_problem("disk full", "at risk", ""), "disk", "needs attention"),
        (build_problem("check failed", need="site"), "site", "needs attention"),
        (build_problem("check failed", group="", need="visit"), "port", "needs attention"),
        (build_problem("check failed", need="firewall"), "access", "needs attention"),
        (build_problem("check failed", need="confinement"), "service", "needs attention"),
        (build_problem("tunnel broken", need="tunnel"), "tunnel", "needs attention"),
        (build_problem("backup problem", need="backup"), "backup", "needs attention"),
        (build_problem("no certificate", need="site"), "certificate", "needs attention"),
        (build_problem("incident", incident_topic="release"), "release", "needs attention"),
        (build_problem("degraded", incident_topic="crashes"), "application", "needs attention"),
        (build_problem("a later kind", group=""), "other", "needs attention"),
        (build_problem("job failed", "at risk"), "job", "needs attention"),
        (build_problem("changing", "changing", need="settings"), "release", "unverified"),
        (build_problem("unverified", "unverified", "", need="visit"), "port", "unverified"),
    ],
)
def test_a_problem_decides_the_verdict_and_the_exit_code(problem, kind, verdict):
    report = translate(problem)
    document, has_failed = build_json(report), verdict == "needs attention"
    assert (report.checks[0].kind, document["verdict"]) == (kind, verdict)
    assert document["health"] == (verdict if has_failed else "healthy")
    assert (len(document["problems"]), len(document["warnings"])) == (has_failed, not has_failed)
    assert show_report(report, as_json=True) == (EXIT_DIFFERS if has_failed else 0)


@pytest.mark.parametrize(
    "problem",
    [
        build_problem("rolled back", need="settings"),
        build_problem("notice", "at risk", topic="shop.example"),
    ],
)
def test_a_rollback_or_a_maintenance_page_leaves_a_project_healthy(problem):
    assert build_json(translate(problem))["verdict"] == "healthy"


def test_a_remedy_ends_with_a_command_for_the_environment():
    problem = build_problem("drift", next_step="to repair it: stead apply", symptoms=("more",))
    check = translate(problem).checks[0]
    assert (check.advice, check.command) == ("to repair it", "stead up --env staging")
    assert (check.host, [symptom.saw for symptom in check.symptoms]) == ("root@web1", ["more"])


@pytest.mark.parametrize(
    ("name", "kind", "command"),
    [
        ("web1", "data host", "stead restore --env staging --host web2"),
        ("web2", "host", "stead host remove --env staging web2"),
    ],
)
def test_a_lost_host_is_reported_once_with_its_remedy(name, kind, command):
    hosts = replace(HOSTS, unreachable={HOSTS.logins[name]: "timed out"})
    remedy = f"if it is lost: {command.replace(' --env staging', '')}"
    problem = build_problem("host lost", group="", hosts=(name,), next_step=remedy)
    report = translate(problem, hosts=hosts)
    failed = [(check.kind, check.command) for check in report.checks if check.result == "failed"]
    assert failed == [(kind, command)]


def test_a_port_that_both_the_hosts_and_this_machine_find_closed_is_one_check():
    command = "ssh -t root@web1 'ufw allow 443/tcp'"
    fields = {"incident_topic": "closed port", "since": 1.0, "next_step": f"open it: {command}"}
    incident = build_problem("incident", group="web-server.default", need="ports", **fields)
    checks = translate(incident, build_problem("check failed", group="", need="visit")).checks
    failed = [(check.kind, check.command) for check in checks if check.result == "failed"]
    assert failed == [("port", command)]


def test_an_idle_server_is_unverified_unless_sqlite_takes_its_place():
    def list_results(*problems):
        checks = translate(*problems).checks
        return [check.result for check in checks if check.subject == "database usage"]

    idle = build_problem("notice", "at risk", topic=DATABASE)
    assert list_results(idle) == ["unverified"]
    assert list_results(idle, build_problem("no connection", topic=DATABASE, text=USES_SQLITE)) == [
        "failed"
    ]


def test_both_ends_of_a_broken_tunnel_are_one_check():
    ends = (build_problem("tunnel broken", need="tunnel", hosts=(name,)) for name in HOSTS.logins)
    (check,) = (check for check in translate(*ends).checks if check.result == "failed")
    assert (check.host, [symptom.host for symptom in check.symptoms]) == ("root@web1", ["web2"])


def test_a_host_that_only_this_machine_cannot_reach_fails():
    check = translate(hosts=replace(HOSTS, unreachable={"web2": "timed out"})).checks[0]
    assert (check.kind, check.result, check.host) == ("host", "failed", "web2")


@pytest.mark.parametrize(("place", "verdict"), [(HOST_PLACE, "at risk"), ("s3://b/p", "healthy")])
def test_data_is_at_risk_without_a_backup_elsewhere(place, verdict):
    data = DataStatus(service="shop-staging", has_data=True, place=place, saved=1.0)
    assert build_json(translate(data=[data]))["verdict"] == verdict


def test_an_update_with_too_few_requests_is_unverified():
    report = translate(unverified_updates={APP: "only 3 requests"})
    assert (report.checks[0].kind, build_json(report)["verdict"]) == ("release", "unverified")


def test_a_missing_firewall_fails_if_it_opens_a_restricted_site():
    problem = build_problem("check failed", need="firewall")
    check = translate(problem, project=replace(PROJECT, requires_password=True)).checks[0]
    assert (check.kind, check.result) == ("access", "failed")
