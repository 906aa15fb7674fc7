"""The first screen of `stead status` names the cause of a failure, its hosts and the next step."""

import json
import re
from typing import NamedTuple

import pytest

from steadlib.errors import EXIT_DIFFERS
from tests.support.sim.fleet import failures, fleet_files
from tests.support.sim.fleet.data_worker import BACKUP_KEY
from tests.support.sim.fleet.failures import list_problems

pytestmark = pytest.mark.simulation
environ = fleet_files.environ
ALL = ["h1", "h2", "h3"]
SCREEN_LINES = 24


class Expected(NamedTuple):
    """A problem. `command` is in its next step, and `quote` is what the fault itself has said."""

    kind: str
    group: str
    hosts: list[str]
    command: str
    quote: str = ""


FAILURES = {
    failures.fill_disk: [Expected("disk full", "", ["h2"], "stead --on h2 doctor")],
    failures.reject_password: [
        Expected("crash loop", "web.default", ALL, "stead --on h1 why web", "authentication failed")
    ],
    failures.declare_missing_package: [
        Expected("not started", "mail.default", ALL, "stead pkg upload", "t/mail")
    ],
    failures.lose_quorum: [
        Expected("host lost", "", ["h2", "h3"], "stead apply"),
        Expected("no quorum", "db.default", [], "stead lease recover db.default"),
    ],
    failures.lose_host: [Expected("host lost", "", ["h3"], "stead apply")],
    failures.crash_database: [
        Expected("crash loop", "db.default", ALL, "stead --on h1 why db", "server.crt")
    ],
    failures.occupy_port: [
        Expected("crash loop", "web.default", ["h3"], "stead --on h3 why web", "8080")
    ],
    failures.fail_health_check: [
        Expected("unhealthy", "web.default", ["h2"], "stead --on h2 why web", "503")
    ],
    failures.fail_backup: [
        Expected(
            "backup problem", "db.default", ["h1", "h2", "h3"], "stead backup --service db", "403"
        )
    ],
    failures.lose_depot: [Expected("depot lost", "", [], "stead apply", "depot.example.org")],
}


@pytest.fixture
def fleet(tmp_path, environ):
    environ |= BACKUP_KEY
    with failures.healthy_fleet(tmp_path) as fleet:
        yield fleet


@pytest.mark.parametrize("fail", FAILURES, ids=lambda fail: fail.__name__)
def test_the_first_screen_has_the_cause_and_the_next_command(fleet, environ, fail, monkeypatch):
    # Workers inherit this variable from readline in pytest's controller, and it disables COLUMNS.
    monkeypatch.delenv("LINES", raising=False)
    fail(fleet)
    fleet.wait(60)
    host, expected = fleet.hosts[0], FAILURES[fail]

    problems = list_problems(host)
    assert [(item["kind"], item["group"], list(item["hosts"])) for item in problems] == [
        item[:3] for item in expected
    ]
    for problem, wanted in zip(problems, expected, strict=True):
        assert wanted.command in problem["next_step"]
        assert wanted.quote in problem["text"]
    for width in (80, 120):
        environ["COLUMNS"] = str(width)
        result = host.stead("fleet", "status", "--check")
        lines = (result.stderr + result.stdout).splitlines()
        assert lines[0].startswith(problems[0]["level"])
        assert len(lines) <= SCREEN_LINES
        assert max(map(len, lines)) <= width
        assert all(item.command in result.stderr for item in expected)  # It is not wrapped.


def test_a_healthy_fleet_has_no_problems_and_programs_get_the_same_fields(fleet):
    host = fleet.hosts[0]
    assert list_problems(host) == []

    failures.lose_host(fleet)
    fleet.wait(60)

    status = json.loads(host.stead("fleet", "status", "--json").stdout)
    assert list(status) == ["groups", "undeclared", "history", "drift", "data", "requirements"]
    assert {line.count("\t") for line in host.stead("fleet", "status").stdout.splitlines()} == {6}
    assert list(json.loads(host.stead("incident", "list", "--json").stdout)) == [
        "incidents",
        "silences",
    ]


def test_an_id_appears_only_while_two_hosts_have_the_same_name(fleet):
    host, prefix = fleet.hosts[0], fleet.hosts[2].internals.sys.member_id[:8]

    def is_id_shown():
        results = host.stead("fleet", "status"), host.stead("incident", "list")
        return [prefix in result.stdout + result.stderr for result in results]

    failures.lose_host(fleet)
    fleet.wait(60)
    assert is_id_shown() == [False, False]

    fleet.add_host(hostname="h3")
    fleet.wait(10)
    assert is_id_shown() == [True, True]


def test_the_suggested_command_removes_a_retired_host(fleet):
    host = fleet.hosts[0]
    failures.lose_host(fleet)
    fleet.wait(60)
    fleet_files.apply(fleet, failures.FILE.replace('h3 = ["web", "db"]', ""), "--yes", "--wait=0")
    fleet.wait(60)

    (problem,) = (item for item in list_problems(host) if item["kind"] == "host retired")
    (command,) = re.findall(r"stead (.*)", problem["next_step"])
    assert command == "ring expel --keep-tokens h3"
    assert host.stead(*command.split()).returncode == 0
    fleet.wait(10)
    assert "host retired" not in [item["kind"] for item in list_problems(host)]


def test_a_failure_that_is_no_drift_fails_the_check(fleet):
    (fleet.hosts[1].root.sup / failures.FULL_MARK).touch()
    fleet.wait(60)

    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == EXIT_DIFFERS
