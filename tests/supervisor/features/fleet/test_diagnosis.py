"""However many hosts fail, the status has one problem for each cause."""

from supervisor.features.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.features.fleet.core.diagnosis import diagnose, needs_attention
from supervisor.features.fleet.core.observations import Evidence, MissingLeader
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.core.state import Convergence, FleetHost, FleetService
from supervisor.features.symptoms.core.incidents import IncidentKind, build_host_symptom
from supervisor.model.groups.census import Census, ServiceFailure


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


def list_problems(hosts, services=None, **evidence):
    declaration = Declaration(
        services=services or {"db": declare("db"), "web": declare("web", "db")},
        hosts={host.name: DeclaredHost(("app",), host.member_id) for host in hosts},
    )
    return diagnose(Evidence(declaration=declaration, hosts=hosts, census=Census(), **evidence))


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

    problems = list_problems(hosts, check_findings=[check])

    assert summarize(problems) == [("stopped", "db.default", 2, 2)]


def test_a_client_is_not_blamed_on_one_stopped_member():
    running = build_host(2, "web")
    running.services["db"] = FleetService(state=Convergence.CONVERGED)

    problems = list_problems([stop(build_host(1), "db"), running])

    assert [problem.kind for problem in problems] == ["not started", "stopped"]


def test_a_client_that_misses_a_stopped_group_is_its_symptom():
    client = build_host(2)
    client.services["web"] = FleetService(state=Convergence.CONVERGED)
    notice = Finding(Kind.NOTICE, "no host runs db.default", "h2", service="web")

    problems = list_problems([stop(build_host(1), "db"), client], check_findings=[notice])

    assert summarize(problems) == [("stopped", "db.default", 1, 1)]
    assert problems[0].level == "failed"


def test_a_warning_of_a_serving_member_is_a_risk_that_needs_attention():
    failure = ServiceFailure(reason="commits are waiting", since=0)
    symptom = build_host_symptom(IncidentKind.DEGRADED, "", "h1", failure)

    (problem,) = list_problems([build_host(1)], symptoms=[symptom])

    assert (problem.level, needs_attention(problem)) == ("at risk", True)
