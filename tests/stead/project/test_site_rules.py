"""Tests of converting stead.toml settings into reverse proxy rules and service options."""

import pytest

from stead.project import site_rules
from stead.project.desired_state import repeats_jobs
from steadlib.errors import FormatError
from supervisor.fleet.core.project_record import Member, Record
from supervisor.model.reverse_proxy import SiteResponse
from supervisor.model.site_access import NO_PASSWORD_YET, PASSWORD_KEY
from tests.support.project_options import build_options, change_spec
from tests.support.projects.project_files import parse_project

TWO_HOSTS = {name: Member(login=f"me@{name}", member_id=f"id-{name}") for name in ("web1", "web2")}


def test_a_site_that_needs_a_password_is_closed_until_it_has_one():
    """The second argument is the proxy's current rules. An empty value removes a rule."""
    project = parse_project("password = true")
    closed = {PASSWORD_KEY: NO_PASSWORD_YET}
    assert site_rules.build_rule_changes(project, {}) == closed
    assert site_rules.build_rule_changes(project, {PASSWORD_KEY: "ab"}) == {}
    assert site_rules.build_rule_changes(parse_project(), closed) == {PASSWORD_KEY: ""}
    assert site_rules.build_rule_changes(parse_project(), {"maintenance": "soon"}) == {}


def test_an_environment_does_not_inherit_hosts_or_domains_in_any_setting():
    settings = 'canonical-domain = "shop.test"\nrun-on.worker = ["web2"]\n[environments.staging]\n'
    staging = parse_project(settings + 'hosts = ["web9"]\nallow-from = ["10.1.2.3/8"]', "staging")
    assert (staging.canonical_domain, staging.placement) == ("", {})
    assert site_rules.build_rule_changes(staging, {}) == {"allow-from": ["10.0.0.0/8"]}


@pytest.mark.parametrize(
    "line",
    [
        'canonical-domain = "other.test"',
        'allow-from = ["office"]',
        'password = "hunter2"',
        'jobs = "twice"',
        'traffic-check = "yes"',
        'run-on.worker = "web1"',
    ],
)
def test_an_invalid_setting_is_rejected(line):
    with pytest.raises(FormatError):
        parse_project(line)


@pytest.mark.parametrize(
    ("response", "settings", "is_failure"),
    [
        *(({"status": status}, "", False) for status in (200, 302, 401, 403, 404)),
        *(({"status": status}, "", True) for status in (400, 500, 503)),
        ({"status": 500}, "check-home-page = false", False),
        # A gateway error means that the request did not reach the application.
        ({"status": 503}, "check-home-page = false", True),
        # `group` is the service to which the proxy has routed the request.
        ({"status": 404, "group": "none"}, "", True),
        ({"status": 200, "group": "shop-staging.default"}, "", True),
        # An old proxy reports no group, and cannot enforce a password.
        ({"status": 200, "group": ""}, "", False),
        ({"status": 200, "group": ""}, "password = true", True),
        ({"error": "timed out"}, "", True),
    ],
)
def test_site_check_fails_on_error_or_response_from_other_service(response, settings, is_failure):
    project, response = (
        parse_project(settings),
        SiteResponse(**{"group": "shop.default", **response}),
    )
    error = site_rules.describe_routing_error(project, response)
    assert bool(error or site_rules.describe_page_error(project, response)) is is_failure


@pytest.mark.parametrize(("settings", "jobs"), [("", "once"), ('jobs = "each-host"', "each-host")])
def test_jobs_run_once_unless_the_project_says_otherwise(settings, jobs):
    record = Record(options=("--old",), hosts=TWO_HOSTS, default_jobs="each-host")
    assert build_options(parse_project(settings), record).jobs == jobs


@pytest.mark.parametrize(
    ("options", "hosts", "job_names", "must_choose"),
    [
        (("--jobs=each-host",), TWO_HOSTS, ["digest"], True),
        (("--strategy=rolling",), TWO_HOSTS, ["digest"], True),  # This is from before the option.
        (("--jobs=each-host",), TWO_HOSTS, [], False),
        (("--jobs=each-host",), {"web1": TWO_HOSTS["web1"]}, ["digest"], False),
        (("--jobs=each-host", "--run-on=digest=id-web1"), TWO_HOSTS, ["digest"], False),
        (("--jobs=once",), TWO_HOSTS, ["digest"], False),
        ((), TWO_HOSTS, ["digest"], False),
    ],
)
def test_only_a_job_that_runs_on_several_hosts_needs_a_choice(
    options, hosts, job_names, must_choose
):
    assert repeats_jobs(Record(options=options, hosts=hosts), job_names) is must_choose


def test_run_on_pins_process_to_member_id_and_can_be_unset():
    record = Record(hosts=TWO_HOSTS)
    placed = build_options(parse_project('run-on.worker = ["web2"]'), record)
    assert placed.run_on == ["worker=id-web2"]
    assert change_spec(placed, build_options(parse_project())).placement == {}
