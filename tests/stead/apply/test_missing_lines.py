"""Test that an existing fleet gets the safe defaults, or one refusal with all missing lines."""

import json
import tomllib
from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from stead.files.fleet_file import parse_fleet_file
from stead.files.inherited_addresses import is_address
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.planning_messages import GroupFacts
from tests.support.errors import raises_error
from tests.support.fleet_planning import GROUP, build_file, build_ring_state, complete_or_refuse
from tests.support.sim.fleet.fleet_files import apply, fleet, refuse
from tests.support.sim.fleet.service import PACKAGE

__all__ = ["fleet"]  # A fixture.

JOB_FILES = {
    "service.toml": f"{PACKAGE['service.toml']}[process.digest]\ncron = '* * * * *'\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
}
FILE = '[hosts]\nh1 = ["web"]\nh2 = ["web"]\n[service.web]\nident = "t/web"\nroles = ["web"]\n'
EACH_HOST = 'jobs = "each-host"\n'


def declare(file):
    return declare_as_written(file, RingState.build_empty(""), HostSetup())


def complete(file, state, **options):
    return complete_or_refuse(file, state, {}, **options)


def list_missing_lines(file, state):
    with raises_error("missing_lines") as caught:
        complete(file, state)
    return [(missing["table"], missing["line"]) for missing in caught.value.data["lines"]]


def build_ssh_file(**settings):
    return build_file(hosts={"me@h1": ["web"]}, fleet=settings)


def count_runs_in_a_minute(fleet):
    before = sum(len(host.start_times("web.digest")) for host in fleet.hosts)
    fleet.wait(60)
    return sum(len(host.start_times("web.digest")) for host in fleet.hosts) - before


@pytest.mark.parametrize(
    ("has_job_on_several_hosts", "jobs"), [(False, "once"), (None, "each-host")]
)
def test_jobs_change_to_once_only_if_none_is_known_to_repeat(has_job_on_several_hosts, jobs):
    groups = {GROUP: GroupFacts(has_job_on_several_hosts=has_job_on_several_hosts)}
    state = build_ring_state(declare(build_file({"jobs": "each-host"})), groups)
    assert complete(build_file(), state).services["web"].spec.jobs == jobs


def test_the_default_for_jobs_does_not_retry_a_failed_change():
    groups = {GROUP: GroupFacts(has_job_on_several_hosts=False, standing=Standing.UNDONE)}
    state = build_ring_state(declare(build_file({"jobs": "each-host"})), groups)
    assert complete(build_file(), state).services["web"].spec.jobs == "each-host"


@pytest.mark.parametrize("disables_accounts", [False, True])
def test_an_account_is_deleted_only_if_the_running_server_would_disable_it(disables_accounts):
    def parse(*accounts):
        secrets = {name: {"keys": [f"pg.default:accounts.{name}.password"]} for name in accounts}
        service = {"pg": {"plan": "postgresql@17", "roles": ["db"]}}
        document = {"fleet": {"name": "shop"}, "hosts": {"h1": ["db"]}, "service": service}
        return parse_fleet_file(document | {"secret": secrets}, "-")

    needs = {"pg": PackageNeeds(release="", disables_accounts=disables_accounts)}
    stored = 'accounts.shop.password.secret = "ring:a"\naccounts.blog.password.secret = "ring:b"'
    declaration = replace(declare(parse("shop", "blog")), needs=needs)
    keys = [["accounts", name, "password"] for name in ("shop", "blog")]
    state = build_ring_state(declaration, {"pg.default": GroupFacts(config=stored, file_keys=keys)})

    complete(parse("shop", "blog"), state)
    with nullcontext() if disables_accounts else pytest.raises(ConflictError):
        complete(parse("shop"), state)


@pytest.mark.parametrize("hosts", [["me@h1"], ["me@h1", "h2"]])
def test_a_new_fleet_with_ssh_hosts_is_isolated(hosts):
    file = build_file(hosts={host: ["web"] for host in hosts})
    assert complete(file, RingState.build_empty("")).services["web"].spec.isolate


def test_an_isolated_fleet_stays_so_without_the_key():
    declaration = declare(build_ssh_file(isolate=True))
    converted = replace(declaration, protection=replace(declaration.protection, is_default=False))
    assert complete(build_ssh_file(), build_ring_state(converted, {})).services["web"].spec.isolate


def test_a_fleet_whose_services_run_without_isolation_must_choose():
    state = build_ring_state(declare(build_ssh_file(isolate=False)), {})
    assert list_missing_lines(build_ssh_file(), state) == [("fleet", "isolate = true")]
    for isolate in (True, False):
        file = complete(build_ssh_file(isolate=isolate), state)
        assert file.services["web"].spec.isolate is isolate


def test_a_rollback_to_a_file_without_the_lines_keeps_the_present_choices():
    chosen = build_file({"jobs": "each-host"}, hosts={"me@h1": ["web"]}, fleet={"isolate": False})
    state = build_ring_state(declare(chosen), {GROUP: GroupFacts(has_job_on_several_hosts=True)})
    spec = complete(build_ssh_file(), state, is_rollback=True).services["web"].spec
    assert (spec.jobs, spec.isolate) == ("each-host", False)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("API", "https://api.stripe.com/v1"),
        ("DATABASE_URL", "postgres://shop:p@ss@db1/shop"),
        ("MAIL_HOST", "mail"),
        ("smtp_server", "smtp.example.org"),
        ("cache", "cache.internal:11211"),
        ("peers", ["127.0.0.1", "10.0.0.7"]),
        ("KAFKA", "a.example.org:9092,b.example.org:9092"),
        ("upstreams", [{"host": "db1"}]),
    ],
)
def test_a_value_that_names_another_machine_is_an_address(key, value):
    assert is_address(key, value)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("host", "0.0.0.0"),
        ("host", "localhost"),
        ("host", ""),
        ("ALLOWED_HOSTS", "*"),
        ("url", "http://[::1]:8080/"),
        ("DATABASE_URL", "sqlite:///shop.db"),
        ("WEB_SERVER", "puma"),
        ("settings", "shop.settings"),
        ("from_address", "shop@example.org"),
        ("version", "1.2.3"),
        ("at", "03:30"),
        ("port", 5432),
    ],
)
def test_other_values_are_inherited(key, value):
    assert not is_address(key, value)


STAGING = """
[fleet]
name = "shop"
[hosts]
"me@a" = ["web", "mail"]
[service]
web = { ident = "t/web", roles = ["web"] }
mail = { ident = "t/mail", roles = ["mail"] }
[config]
"web.default".env = { PAYMENT_URL = "https://pay.example.org", COLOR = "red" }
"mail.default".relay_host = "smtp.example.org"
[environments.staging]
hosts."me@h1" = ["web"]
"""


def parse_staging(text):
    return parse_fleet_file(tomllib.loads(text), "fleet.toml", "staging")


def test_an_environment_must_state_the_addresses_of_the_services_that_it_runs():
    state = RingState.build_empty("")
    complete(parse_fleet_file(tomllib.loads(STAGING), "fleet.toml"), state)
    ((table, line),) = list_missing_lines(parse_staging(STAGING), state)
    assert table == "environments.staging"
    file = complete(parse_staging(STAGING + line), state)
    assert "pay.example.org" not in str(file.desired.config)


def test_a_fleet_of_an_earlier_release_gets_one_refusal_that_names_all_lines():
    chosen = 'fleet.isolate = false\nservice.web.jobs = "each-host"'
    declaration = declare(parse_staging(STAGING + chosen))
    state = build_ring_state(declaration, {GROUP: GroupFacts(has_job_on_several_hosts=True)})

    lines = list_missing_lines(parse_staging(STAGING), state)

    assert len(lines) == 3
    added = "\n".join(
        f"{table}.{line}".removeprefix("environments.staging.") for table, line in lines
    )
    spec = complete(parse_staging(STAGING + added), state).services["web"].spec
    assert (spec.jobs, spec.isolate) == ("once", True)


@pytest.mark.simulation
@pytest.mark.long
def test_a_job_that_runs_on_each_host_needs_a_choice(fleet):
    fleet.publish("t/web/2", JOB_FILES)
    apply(fleet, FILE + EACH_HOST)
    assert count_runs_in_a_minute(fleet) == 2

    (missing,) = json.loads(refuse(fleet, FILE, 6, "--json").stderr)["data"]["lines"]

    assert missing["table"] == "service.web"
    apply(fleet, f"{FILE}{missing['line']}\n")
    fleet.wait(60)
    assert count_runs_in_a_minute(fleet) == 1
    apply(fleet, FILE, "--dry-run")


def test_a_host_file_must_choose_once_a_job_runs_on_several_hosts(fleet):
    fleet.publish("t/web/2", JOB_FILES)
    text = '[service.web]\nident = "t/web"\n'
    apply(fleet, text + EACH_HOST)
    fleet.wait(60)
    apply(fleet, text, "--dry-run", code=12)
    assert fleet.hosts[1].stead("apply", "-", stdin=text + EACH_HOST).returncode == 0
    fleet.wait(60)

    (missing,) = json.loads(refuse(fleet, text, 6, "--json").stderr)["data"]["lines"]

    assert count_runs_in_a_minute(fleet) == 2
    for host in fleet.hosts:
        assert host.stead("apply", "-", stdin=f"{text}{missing['line']}\n").returncode == 0
    fleet.wait(60)
    assert count_runs_in_a_minute(fleet) == 1
