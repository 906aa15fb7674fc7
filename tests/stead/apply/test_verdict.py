"""`apply`, `status`, the dashboard's data and the incidents agree on what is wrong."""

import json
from functools import partial
from unittest.mock import AsyncMock, Mock, patch

import pytest
from msgspec.structs import replace

from stead.apply.target import Target
from stead.plan.host_setup import HostSetup
from supervisor.fleet.core.entrances import Entrances
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import read_view
from supervisor.health import fleet_status, port_checks
from supervisor.health.check_scheduler import Checkers
from supervisor.health.core.evidence import CheckReport
from supervisor.health.port_checks import Listeners
from tests.support.sim.fleet import failures
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, create_token, environ, refuse
from tests.support.sim.fleet.service import DEFAULTS
from tests.support.sim.fleet.sites import serving_sites
from tests.support.supervisor.simulated_programs import fails

__all__ = ["environ"]  # A fixture.

pytestmark = pytest.mark.simulation
OTHER_PORT = DEFAULTS.replace("8080", "9000")
FILE = """
[fleet]
certificates = "none"
[hosts]
h1 = ["web"]
h2 = ["web", "db"]
[service.db]
ident = "t/db"
roles = ["db"]
[service.web]
ident = "t/web"
roles = ["web"]
binds = ["db:db.default"]
domains = ["shop.example.org"]
warm_up = 1
"""


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet) as sites:
        fleet.sites = sites
        fleet.publish("t/web/1")
        fleet.publish("t/db/1", {"default.toml": DEFAULTS.replace("8080", "5432")})
        fleet.add_hosts(2)
        fleet.wait(5)
        apply(fleet, FILE, "--yes")
        yield fleet


def read_status(fleet, code=0):
    result = fleet.hosts[0].stead("fleet", "status", "--check", "--json")
    assert result.returncode == code, result.stdout + result.stderr
    return json.loads(result.stdout)


def list_unmet(fleet, code):
    rows = read_status(fleet, code)["requirements"]
    return [
        (row["need"], row["group"], row["topic"], *row["hosts"])
        for row in rows
        if row["state"] == "failed"
    ]


def list_incidents(fleet):
    incidents = json.loads(fleet.hosts[1].stead("incident", "list", "--json").stdout)["incidents"]
    return [(item["group"], *item["hosts"]) for item in incidents]


@pytest.mark.parametrize(
    ("port", "client", "server"),
    [(5432, "web.default", "db.default"), (8080, "web-server.default", "web.default")],
)
def test_a_firewall_between_two_hosts_fails_every_view_until_it_opens(fleet, port, client, server):
    fleet.closed_ports.add(("h2", port))

    assert str(port) in apply(fleet, FILE, code=11).stderr
    assert list_unmet(fleet, 12) == [("bind", client, server, "h1")]
    assert [item["kind"] for item in failures.list_problems(fleet.hosts[1])] == ["no connection"]
    assert list_incidents(fleet) == [(client, "h1")]
    assert len(fleet.hosts[0].send_command("fleet checks")) == 1  # As the command of 0.5.0 asks.

    fleet.closed_ports.clear()
    fleet.wait(10)
    assert failures.list_problems(fleet.hosts[1]) == []
    assert list_incidents(fleet) == []
    apply(fleet, FILE)


def test_a_page_that_begins_to_fail_is_noticed_without_a_command(fleet):
    fleet.sites.statuses["web.default"] = 500
    fleet.wait(80)

    assert [item["level"] for item in failures.list_problems(fleet.hosts[1])] == ["failed"]
    assert list_incidents(fleet) == [("web.default", "h1", "h2")]


def test_the_hosts_notice_a_web_port_that_was_open_and_is_closed(fleet):
    fleet.wait(20)
    fleet.closed_ports.add(("h2", 80))
    fleet.wait(20)

    assert list_unmet(fleet, 12) == [("ports", "web-server.default", "", "h2")]
    assert list_incidents(fleet) == [("web-server.default", "h2")]
    fleet.closed_ports.clear()
    assert list_unmet(fleet, 0) == []  # A check does not rely on the hosts' last results.
    fleet.closed_ports.add(("h2", 80))
    apply(fleet, FILE.replace("[fleet]", "[fleet]\ncheck-from-outside = false"), "--yes")


def test_the_checks_of_a_working_fleet_publish_nothing_and_request_little(fleet):
    def list_versions():
        records = fleet.hosts[0].internals.records
        return [item.version for item in records.iter_all() if "fleet-findings" in item.key]

    fleet.wait(30)
    versions, fleet.sites.requests = list_versions(), []
    fleet.wait(600)

    assert len(versions) == 2
    assert list_versions() == versions
    assert 10 <= len(fleet.sites.requests) <= 20


def test_a_service_that_an_operator_has_stopped_is_no_success_and_no_incident(fleet):
    run(fleet.hosts[0], "svc", "stop", "web")

    assert "svc start web" in apply(fleet, FILE, code=7).stderr
    assert list_unmet(fleet, 12) == [("service", "web.default", "", "h1")]
    fleet.wait(80)
    assert list_incidents(fleet) == []


def test_the_first_apply_with_data_ends_soon_after_the_first_backup(fleet):
    fleet.publish("t/blog/1", {"service.toml": 'data = ["uploads"]', "default.toml": OTHER_PORT})
    started_at = fleet.now

    def write_data(process):
        if process.service == "blog":
            (get_data_dir(fleet.hosts[1], "blog") / "post").write_text("first")

    fleet.on_start.append(write_data)
    apply(fleet, FILE + '[service.blog]\nident = "t/blog"\nroles = ["db"]\n', "--yes")

    (blog,) = (item for item in read_status(fleet)["data"] if item["service"] == "blog")
    assert blog["saved"]
    assert fleet.now - started_at < 40


def test_a_failed_job_fails_the_apply_until_the_job_is_changed(fleet):
    job = '[service.report]\nident = "t/db"\nroles = ["db"]\nevery = "6h"\n'
    apply(fleet, FILE + job, "--yes")
    fleet.hosts[1].stub_hook("report", "run", fails(2, "no such table"))
    fleet.hosts[1].stead("svc", "run-once", "report")
    fleet.wait(5)

    assert "no such table" in apply(fleet, FILE + job, code=11).stderr
    apply(fleet, FILE + job + '[config."report.default"]\nword = "repaired"\n', "--yes")
    assert list_unmet(fleet, 12) == []  # The incident lasts until the next run.


def test_a_key_of_a_service_is_refused_in_its_configuration(fleet):
    text = FILE + '[config."web.default"]\nword = "new"\npublish = ["any"]\n'
    assert "[service.web]" in refuse(fleet, text, 3, "--yes").stderr


def test_a_job_with_a_leader_needs_no_running_member(fleet):
    job = '[service.report]\nident = "t/db"\nroles = ["web"]\nevery = "6h"\ntopology = "leader"\n'
    apply(fleet, FILE + job, "--yes")


def test_a_service_that_keeps_crashing_is_no_success_between_its_crashes(fleet):
    for _ in range(2):
        fleet.hosts[0].exit("web", code=1)
        fleet.until("it serves again", lambda: fleet.hosts[0].internals.services["web"].serving)
        fleet.wait(5)

    assert list_unmet(fleet, 12) == [("processes", "web.default", "", "h1")]
    apply(fleet, FILE)  # It waits until the crashes have ended.


def test_a_main_port_that_nothing_has_opened_fails_its_clients(fleet):
    fleet.closed_ports.add(("h2", 5432))
    with patch.object(port_checks, "read_listeners", lambda: Listeners(tcp={8080: ["::"]})):
        assert list_unmet(fleet, 12) == [("bind", "web.default", "db.default", "h1")]
    only_udp = Listeners(tcp={8080: ["::"]}, udp=frozenset([5432]))
    with patch.object(port_checks, "read_listeners", lambda: only_udp):
        apply(fleet, FILE)


def test_a_service_without_a_host_is_no_success(fleet):
    text = FILE + '[role.spare]\n[service.mail]\nident = "t/db"\nroles = ["spare"]\n'

    apply(fleet, text, "--yes", code=7)

    assert list_unmet(fleet, 12) == [("placement", "mail.default", "")]
    assert list_incidents(fleet) == [("mail.default",)]
    apply(fleet, text + 'desired_state = "down"\n', "--yes")


PUBLISHED = FILE + '[service.mail]\nident = "t/mail"\nroles = ["db"]\npublish = ["2525=any"]\n'


def test_a_closed_published_port_is_no_success_with_a_token(fleet, environ):
    fleet.publish("t/mail/1", {"default.toml": DEFAULTS.replace("8080", "2525")})
    create_token(fleet, environ)
    apply(fleet, PUBLISHED, "--yes", on=("--on", "h1"))

    fleet.closed_ports.add(("h2", 2525))

    # The ring's address is private, so visitors may use another one.
    assert "2525" in apply(fleet, PUBLISHED, code=7, on=("--on", "h1")).stderr
    assert fleet.hosts[0].stead("--on", "h1", "fleet", "status", "--check").returncode == 12


def test_the_port_of_a_load_balancer_may_be_closed_to_others(fleet):
    fleet.publish("t/mail/1", {"default.toml": DEFAULTS.replace("8080", "2525")})
    fleet.closed_ports.add(("h2", 2525))
    apply(fleet, PUBLISHED + f'load_balancers = ["{BALANCER}"]\n', "--yes")


def report_like_the_last_release(host, monkeypatch):
    """Stead 0.5.0 reports only failures, and does not know which ports are used for UDP."""
    checker = host.internals.parts[Checkers].get(FLEET_FILE)
    monkeypatch.setattr(checker, "_run_checks", AsyncMock(return_value=CheckReport()))
    host.fleet.wait(20)


def list_unknown(fleet):
    rows = read_status(fleet, 12)["requirements"]
    return {(row["need"], *row["hosts"]) for row in rows if row["state"] != "met"}


def test_a_port_of_a_host_with_the_last_release_may_be_for_udp(fleet, monkeypatch):
    with monkeypatch.context() as upgrade:
        report_like_the_last_release(fleet.hosts[1], upgrade)
        fleet.closed_ports.add(("h2", 5432))
        fleet.wait(90)

        assert list_incidents(fleet) == []
        assert list_unmet(fleet, 12) == []
        assert ("bind", "h1") in list_unknown(fleet)
    fleet.wait(20)
    assert list_unmet(fleet, 12) == [("bind", "web.default", "db.default", "h1")]


def test_a_host_with_the_last_release_proves_only_what_it_has_tested(fleet, monkeypatch):
    with monkeypatch.context() as upgrade:
        report_like_the_last_release(fleet.hosts[1], upgrade)

        assert "sup upgrade" in apply(fleet, FILE, code=7).stderr
        assert list_unknown(fleet) == {("bind", "h2")}
    apply(fleet, FILE)


def respond_like_the_last_release(fleet, monkeypatch):
    """That release has no requirements, and does not wait for a route that is on its way."""

    async def check_status(host, *_):
        reply = await fleet_status.build_status(
            read_view(host, FLEET_FILE), await collect(read_view(host, FLEET_FILE))
        )
        return replace(reply, requirements=[], entrances=Entrances())

    collect = fleet.hosts[0].internals.parts[Checkers].get(FLEET_FILE).collect
    monkeypatch.setattr(fleet_status, "check_status", check_status)


@pytest.mark.parametrize("is_settled", [True, False])
def test_a_responding_host_with_the_last_release_proves_nothing(fleet, monkeypatch, is_settled):
    respond_like_the_last_release(fleet, monkeypatch)
    fleet.sites.statuses["web.default"] = 200 if is_settled else 503

    assert "sup upgrade" in apply(fleet, FILE, code=7).stderr
    assert read_status(fleet, 12)["drift"]


@pytest.mark.parametrize(("response", "finish_count"), [(200, 1), (503, 0)])
def test_a_stack_is_finished_before_a_missing_verdict_is_reported(
    fleet, monkeypatch, response, finish_count
):
    """Its last steps remove what the former services need, so only a failure holds them back."""
    respond_like_the_last_release(fleet, monkeypatch)
    finish = Mock()
    monkeypatch.setattr("stead.apply.main_flow.Target", partial(Target, stack=Mock(finish=finish)))
    fleet.sites.statuses["web.default"] = response

    assert "sup upgrade" in apply(fleet, FILE, code=7).stderr
    assert finish.call_count == finish_count


def test_a_changed_stack_fails_the_dry_run_of_a_ring_that_matches(fleet, monkeypatch):
    apply(fleet, FILE, "--dry-run")
    monkeypatch.setattr("stead.apply.main_flow.HostSetup", partial(HostSetup, drift=("a rule",)))

    result = json.loads(apply(fleet, FILE, "--dry-run", "--json", code=12).stdout)

    assert (result["steps"], result["drift"]) == ([], ["a rule"])


def read_entrances(fleet):
    return fleet.hosts[0].send_command("fleet checked status")["entrances"]


def test_port_80_is_required_although_no_authority_connects_to_it(fleet):
    apply(fleet, FILE.replace('"none"', '"internal"'), "--yes")
    fleet.wait(20)
    fleet.closed_ports.add(("h2", 80))

    read_status(fleet, 12)


def test_the_hosts_report_their_other_addresses(fleet):
    with patch.object(port_checks, "read_listeners", lambda: Listeners(addresses=("2001:db8::1",))):
        assert read_entrances(fleet)["hosts"]["h2"]["other_addresses"] == ("2001:db8::1",)


def test_the_incident_of_a_lost_host_ends_when_the_file_replaces_it(fleet):
    _, unlisted = fleet.add_hosts(2)
    fleet.wait(5)
    apply(fleet, FILE.replace("[service.db]", 'h3 = ["web"]\n[service.db]'), "--yes")
    fleet.hosts[2].power_off()
    fleet.wait(60)
    assert [host[:2] for _, host in list_incidents(fleet)] == ["h3"]

    apply(fleet, FILE, "--yes")
    fleet.wait(10)
    assert list_incidents(fleet) == []

    unlisted.power_off()  # The file says nothing about this host.
    fleet.wait(60)
    assert [host[:2] for _, host in list_incidents(fleet)] == ["h4"]
