"""The verdict: nothing is met without evidence, and each cause is one problem."""

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredHost,
    DeclaredService,
    DeclaredSite,
    Protection,
)
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService, GroupStatus
from supervisor.health.core.evidence import (
    CheckReport,
    DepotState,
    Evidence,
    MissingLeader,
    SecretState,
)
from supervisor.health.core.judgement import judge
from supervisor.health.core.problem_summaries import is_unmet, needs_attention
from supervisor.health.core.requirements import Need, derive_requirements
from supervisor.health.core.status_table import build_table
from supervisor.health.symptoms.core.incidents import build_host_symptom
from supervisor.model.groups.census import Census, ServiceFailure
from supervisor.model.symptom import IncidentKind
from tests.support.explanations import assert_mentions
from tests.support.ring.records import member
from tests.support.sim.fleet.declarations import declare_service

CONVERGED = FleetService(state=Convergence.CONVERGED)


def declare(name, *binds):
    groups = [f"{group}:{group}.default" for group in binds]
    return DeclaredService(f'ident = "t/{name}"\nbinds = {groups}', ("app",))


def build_host(number, *failing, is_reachable=True):
    failure = FleetService(state=Convergence.FAILED, reason=f"process {number} exited")
    return FleetHost(
        name=f"h{number}",
        member_id=f"{number:032x}",
        is_reachable=is_reachable,
        is_supported=True,
        roles=["app"],
        services=dict.fromkeys(failing, failure),
    )


def prove_the_rest(declaration, hosts, findings=(), **evidence):
    """Return evidence in which every service without a status works, and passes its checks."""
    groups = {}
    for host in hosts:
        for name in declaration.list_services(host.roles):
            if host.services.setdefault(name, CONVERGED) == CONVERGED:
                running = member(service=name, state="ready")
                sys = dataclasses.replace(running.sys, member_id=host.member_id, hostname=host.name)
                group = f"{name}.default"
                groups[group] = (*groups.get(group, ()), dataclasses.replace(running, sys=sys))
    leaders = {group: (members[0].sys.member_id, 1) for group, members in groups.items()}
    census = Census(groups=groups, leaders=leaders)
    passed = tuple(item.digest for item in derive_requirements(declaration, hosts, census))
    reports = {
        host.member_id: CheckReport(
            passed=passed, findings=tuple(item for item in findings if item.host == host.name)
        )
        for host in hosts
    }
    return Evidence(
        declaration=declaration, hosts=hosts, census=census, reports=reports, **evidence
    )


def list_problems(hosts, services=None, **evidence):
    declaration = Declaration(
        services=services or {"db": declare("db"), "web": declare("web", "db")},
        hosts={host.name: DeclaredHost(("app",), host.member_id) for host in hosts},
    )
    return judge(prove_the_rest(declaration, hosts, **evidence)).list_problems()


def summarize(problems):
    return [(item.kind, item.group, len(item.hosts), len(item.symptoms)) for item in problems]


def lack_leaders(*names):
    return [MissingLeader(group=f"{name}.default", reason="") for name in names]


def test_a_hundred_failing_hosts_are_two_short_problems():
    hosts = [build_host(number, "web", is_reachable=number < 70) for number in range(100)]

    problems = list_problems(hosts)

    assert summarize(problems) == [("host lost", "", 30, 0), ("not started", "web.default", 70, 0)]
    assert all(len(problem.text) < 100 for problem in problems)


def test_a_full_disk_explains_its_database_the_missing_leader_and_the_clients():
    hosts = [build_host(1, "db"), build_host(2, "web")]
    failure = ServiceFailure(reason="no space", since=0)
    full_disk = build_host_symptom(IncidentKind.DISK_FULL, "", "h1", failure)

    problems = list_problems(hosts, symptoms=[full_disk], missing_leaders=lack_leaders("db"))

    assert summarize(problems) == [("disk full", "", 1, 3)]


def test_a_missing_leader_without_a_known_cause_is_a_problem_itself():
    problems = list_problems([build_host(1)], missing_leaders=lack_leaders("db"))
    assert summarize(problems) == [("no leader", "db.default", 0, 0)]


def test_a_client_is_not_blamed_on_a_group_that_still_serves():
    problems = list_problems([build_host(1, "db"), build_host(2, "web")])
    assert [problem.group for problem in problems] == ["db.default", "web.default"]


def test_groups_that_bind_to_each_other_have_one_cause():
    services = {"db": declare("db", "web"), "web": declare("web", "db")}
    problems = list_problems(
        [build_host(1, "db", "web")], services, missing_leaders=lack_leaders("db", "web")
    )
    assert summarize(problems) == [("not started", "db.default", 1, 3)]


def stop(host, name):
    host.services[name] = FleetService(state=Convergence.STOPPED, reason="was stopped")
    return host


def test_a_group_that_is_stopped_everywhere_explains_its_failed_check_and_its_clients():
    hosts = [stop(build_host(1), "db"), stop(build_host(2, "web"), "db")]
    check = Finding(Kind.FAILED, "the site returns 502", "h1", service="db")

    problems = list_problems(hosts, findings=[check])

    assert summarize(problems) == [("stopped", "db.default", 2, 2)]


def test_a_client_is_not_blamed_on_one_stopped_member():
    running = build_host(2, "web")
    running.services["db"] = FleetService(state=Convergence.CONVERGED)

    problems = list_problems([stop(build_host(1), "db"), running])

    assert [problem.kind for problem in problems] == ["not started", "stopped"]


def test_a_client_that_misses_a_stopped_group_is_its_symptom():
    client = stop(build_host(2), "db")
    client.services["web"] = FleetService(state=Convergence.CONVERGED)
    notice = Finding(Kind.NOTICE, "no host runs db.default", "h2", service="web")

    problems = list_problems([stop(build_host(1), "db"), client], findings=[notice])

    assert summarize(problems) == [("stopped", "db.default", 2, 1)]
    assert problems[0].level == "failed"


def test_a_warning_of_a_serving_member_is_a_risk_that_needs_attention():
    failure = ServiceFailure(reason="commits are waiting", since=0)
    symptom = build_host_symptom(IncidentKind.DEGRADED, "", "h1", failure)

    (problem,) = list_problems([build_host(1)], symptoms=[symptom])

    assert (problem.level, needs_attention(problem)) == ("at risk", True)


def test_a_blocked_connection_explains_the_client_that_fails_on_that_host():
    blocked = Finding(
        Kind.FAILED, "no response", "h2", service="web", need="bind", topic="db.default"
    )

    problems = list_problems([build_host(1), build_host(2, "web")], findings=[blocked])

    assert summarize(problems) == [("no connection", "web.default", 1, 1)]


def test_a_broken_tunnel_explains_a_blocked_connection():
    blocked = Finding(Kind.FAILED, "no response", "h1", service="web", need="bind")
    broken = Finding(Kind.FAILED, "no handshake", "h1", need="tunnel")

    problems = list_problems([build_host(1)], findings=[blocked, broken])

    assert summarize(problems) == [("tunnel broken", "", 1, 1)]


# --- Requirements


@pytest.fixture
def complete():
    """Return the evidence for a fleet that has a requirement of every kind, and meets them all."""
    services = {
        "db": declare_service("db", ["app"], topology="leader", isolate=True, error_counter="e@80"),
        "web": declare_service("web", ["app"], binds=["db:db.default"], run_on={"mail": ["h1"]}),
        "web-server": declare_service("web-server", ["app"]),
    }
    hosts = [build_host(1)]
    declaration = Declaration(
        services=services,
        hosts={"h1": DeclaredHost(("app",), hosts[0].member_id)},
        depot_url="https://depot.example.org",
        protection=Protection(isolate=True, private_network=True),
        sites={"web": DeclaredSite(domains=("shop.example.org",))},
        secret_names={"db.default:password": "login"},
    )
    return prove_the_rest(
        declaration,
        hosts,
        now=100,
        secrets={"db.default:password": SecretState.IN_USE},
        data=[DataStatus(service="db", has_data=True, place="/backups", saved=40)],
        depot=DepotState(),
    )


def list_unmet(evidence):
    verdict = judge(evidence)
    unmet = {(row.need, row.state) for row in verdict.list_rows() if row.state != "met"}
    assert any(map(is_unmet, verdict.list_problems())) == bool(unmet)
    return unmet


def test_a_declaration_has_requirements_of_every_kind(complete):
    rows = judge(complete).list_rows()

    assert {row.need for row in rows} == set(Need) - {Need.VISIT}
    assert list_unmet(complete) == set()
    assert {row.age_s for row in rows if (row.need, row.group) == ("backup", "db.default")} == {60}


def test_each_check_that_a_host_has_not_passed_leaves_its_requirement_unknown(complete):
    ((member_id, report),) = complete.reports.items()
    unknown = set()
    for digest in report.passed:
        fewer = replace(report, passed=tuple(set(report.passed) - {digest}))
        unknown |= list_unmet(replace(complete, reports={member_id: fewer}))

    needs = ("processes", "ports", "bind", "site", "confinement", "firewall", "tunnel", "guards")
    assert unknown == {(need, "unknown") for need in needs}
    assert list_unmet(replace(complete, reports={})) == unknown


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"census": Census()}, {("service", "unknown"), ("leader", "unknown")}),
        ({"secrets": {}}, {("secret", "unknown")}),
        ({"secrets": {"db.default:password": SecretState.REJECTED}}, {("secret", "failed")}),
        ({"depot": None}, {("depot", "unknown")}),
        ({"depot": DepotState(is_lost=True)}, {("depot", "failed")}),
        ({"data": [DataStatus(service="db", has_data=True, place="/b")]}, {("backup", "unknown")}),
        ({"group_findings": [Finding(Kind.MANUAL, "", "db.default")]}, {("settings", "failed")}),
        ({"group_findings": [Finding(Kind.UNDONE, "", "removed")]}, {("settings", "failed")}),
    ],
)
def test_nothing_is_met_without_its_evidence(complete, change, expected):
    assert list_unmet(replace(complete, **change)) == expected


def test_a_process_that_is_pinned_to_a_former_name_has_no_host(complete):
    renamed = replace(complete.hosts[0], name="h1-new")
    assert list_unmet(replace(complete, hosts=[renamed])) == {("placement", "failed")}


@pytest.mark.parametrize(("count", "expected"), [(0, set()), (2, {("placement", "failed")})])
def test_a_service_needs_a_host_unless_its_role_is_scaled_to_zero(count, expected):
    declaration = Declaration(
        services={"web": declare_service("web")}, roles={"web": {"aws": {"hosts": count}}}
    )
    assert list_unmet(prove_the_rest(declaration, [])) == expected


def test_a_lost_host_is_one_problem_and_all_its_requirements_are_in_doubt(complete):
    lost = replace(complete, hosts=[replace(complete.hosts[0], is_reachable=False)])

    rows = [row for row in judge(lost).list_rows() if row.hosts]

    assert {row.state for row in rows if row.need != "host"} == {"unknown"}
    assert [problem.kind for problem in judge(lost).list_problems()] == ["host lost"]


# --- The table

WEB = Declaration(services={"web": declare_service("web", ["app"])})
EDITED = Finding(Kind.MANUAL, "edited", "web.default")


def build_rows(evidence):
    return build_table(evidence, judge(evidence))


def test_a_group_matches_if_all_declared_hosts_serve():
    evidence = prove_the_rest(WEB, [build_host(1)])
    (running,) = evidence.census.members("web.default")
    row = GroupStatus(
        group="web.default",
        declared=1,
        running=1,
        healthy=1,
        releases=[str(running.pkg)],
        held_back="",
        leader="h1",
        drift=[],
        matches=True,
    )
    assert build_rows(evidence) == ([row], [])
    (row,), _ = build_rows(replace(evidence, census=Census()))
    assert not row.matches
    larger = replace(WEB, hosts={"h2": DeclaredHost(("app",))})
    (row,), other = build_rows(replace(evidence, declaration=larger, group_findings=[EDITED]))
    assert (row.declared, len(row.drift), row.matches, other) == (2, 2, False, [])


def test_a_service_that_is_declared_as_stopped_need_not_serve():
    declaration = Declaration(services={"db": declare_service("db", ["app"], desired_state="down")})
    (row,), _ = build_rows(replace(prove_the_rest(declaration, [build_host(1)]), census=Census()))
    assert row.matches


def test_a_groups_status_shows_only_its_own_drift():
    declaration = replace(
        WEB, services={"cache": declare_service("cache", ["cache"]), **WEB.services}
    )
    bystander = replace(build_host(2, is_reachable=False), roles=["db"])
    findings = [EDITED, replace(EDITED, host="cache.default", text="other")]
    evidence = prove_the_rest(
        declaration, [build_host(1, "web"), bystander], group_findings=findings
    )
    running = member(state="ready", serving=False, update_blocked_reason="quarantine")
    census = Census(groups={"web.default": (member(state="down"), running)})

    (_, row), _ = build_rows(replace(evidence, census=census))

    assert (row.declared, row.running, row.healthy, row.held_back) == (1, 1, 0, "quarantine")
    assert sorted(row.drift) == ["edited", "h1: process 1 exited"]


def test_drift_that_belongs_to_no_declared_service_is_listed_separately():
    host = build_host(1)
    host.services["cache"] = FleetService(state=Convergence.MANUAL, reason="kept")
    findings = [EDITED, Finding(Kind.UNDONE, "held", "origin_keys")]

    _, (removal, service) = build_rows(prove_the_rest(WEB, [host], group_findings=findings))

    assert_mentions(removal, "origin_keys", "held")
    assert_mentions(service, "h1", "cache", "kept")
