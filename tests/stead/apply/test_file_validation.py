"""Test that the mistakes of a file are refused together, before any setup or build."""

import tomllib

import pytest
from msgspec.structs import replace

from stead.apply.file_validation import review_file
from stead.apply.plan_inputs import choose_versions
from stead.files import fleet_file
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import parse_fleet_file, read_document
from stead.files.plan_source import list_shipped_plans
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError, LimitError, PlanError, SteadError
from supervisor.fleet.core.group_comparison import is_same_config
from supervisor.fleet.core.needs import PackageNeeds
from tests.support.errors import raises_error
from tests.support.fleet_planning import build_file, build_ring_state, complete_or_refuse
from tests.support.paths import PROJECT

PLAN = """
[package]
name = "shop"
version = "1"
[service]
run = "exec sleep 100"
data = ["uploads/"]
[process.mailer]
run = "exec sleep 100"
[process.invoices]
run = "true"
every = "1h"
[exports]
port = "port"
[binds_optional]
cache = ["port"]
"""
DEFAULTS = 'port = 8000\nworkers = 2\n[postgresql]\nserver_version = "17"\n'
HOSTS = '[fleet]\nname = "acme"\n[hosts]\n"me@a.example" = ["web"]\n"me@b.example" = ["db"]\n'
SHOP = '[service.shop]\nplan = "./shop"\nroles = ["web"]\n'
CACHE = '[service.cache]\nplan = "memcached"\nroles = ["db"]\npublish = []\n'
BASE = HOSTS + CACHE + SHOP
OPEN = 'publish = ["8000=any"]\n'
SETUP = HostSetup(hostnames={"me@a.example": "alpha", "me@b.example": "beta"})
EMPTY = RingState.build_empty("acme")


@pytest.fixture
def parse(tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/plan.toml").write_text(PLAN)
    (tmp_path / "shop/default.toml").write_text(DEFAULTS)
    return lambda text: parse_fleet_file(tomllib.loads(text), str(tmp_path / "fleet.toml"))


@pytest.mark.parametrize(
    ("wrong", "right"),
    [
        ('run_on.mailer = ["web3"]', 'run_on.mailer = ["alpha"]'),
        ('run_on.mailer = ["beta"]', 'run_on.mailer = ["me@a.example"]'),
        ('run_on.invoices = ["alpha", "gamma"]', 'run_on.invoices = ["a.example"]'),
        ('run_on.mail = ["alpha"]', "run_on.invoices = []"),
        ("instances.mail = 2", "instances.mailer = 2"),
        ("instances.invoices = 2", "instances.mailer = 1"),
        ('after = ["cach"]', "after = []"),
        ('after = ["cache"]', "after = []"),  # It runs on another host.
        ('config."shop.default".worker = 4', 'config."shop.default".workers = 4'),
        ('config."shop.default".prot = 4', 'config."shop.default" = { prot = 4, port = 8000 }'),
        ('config."shop.default".port = 8001', 'config."shop.default".admin_port = 8001'),
        ('config."shop.default".listen = "localhost"', 'config."shop.default".listen = "*"'),
        ('keep."shop.default" = ["wrokers"]', 'keep."shop.default" = ["workers"]'),
        ('secret.key.keys = ["shop.default:worker"]', 'secret.key.keys = ["shop.default:key"]'),
        (
            'secret.key = { keys = ["shp.default:key"], roles = ["web"] }',
            'secret.key = { keys = ["shop.default:key"], roles = ["web"] }',
        ),
    ],
)
def test_a_name_that_matches_nothing_is_refused(parse, wrong, right):
    def review(line):
        if line.startswith("keep."):
            line += '\nconfig."shop.default" = {}'
        is_top_level = line.startswith(("config.", "keep.", "secret."))
        text = f"{line}\n{BASE}{OPEN}" if is_top_level else f"{BASE}{OPEN}{line}"
        review_file(parse(text), EMPTY, SETUP)

    review(right)
    with pytest.raises(ConfigError):
        review(wrong)


@pytest.mark.parametrize("entry", ["8080=any", "8000=cach.default"])
def test_publish_names_a_port_and_a_group_that_exist(parse, entry):
    review_file(parse(BASE + 'publish = ["8000=cache.default"]'), EMPTY, SETUP)
    with pytest.raises(ConfigError):
        review_file(parse(BASE + f'publish = ["{entry}"]'), EMPTY, SETUP)


def test_a_bind_to_loopback_is_refused_only_from_another_host(parse):
    text = BASE + OPEN + 'binds = ["cache:cache.default"]\n'
    with pytest.raises(ConfigError):
        review_file(parse(text), EMPTY, SETUP)
    review_file(parse(text + '[config."cache.default"]\nlisten = "0.0.0.0"'), EMPTY, SETUP)
    review_file(parse(text.replace('= ["web"]', '= ["web", "db"]', 1)), EMPTY, SETUP)


def test_closed_ports_need_a_line(parse):
    with raises_error("missing_lines") as caught:
        review_file(parse(BASE), EMPTY, SETUP)
    (missing,) = caught.value.data["lines"]
    assert missing["table"] == "service.shop"
    for line in (missing["line"], "publish = []", 'domains = ["shop.example"]', "isolate = false"):
        review_file(parse(BASE + line), EMPTY, SETUP)


@pytest.mark.parametrize(("earlier", "is_refused"), [([], False), (["any"], True)])
def test_a_running_service_needs_the_line_only_if_it_loses_its_clients(earlier, is_refused):
    needs = {"web": PackageNeeds(release="t/web/1/20260101000000", has_exports=True)}
    before, file = build_file({"isolate": True, "publish": earlier}), build_file({"isolate": True})
    declared = declare_as_written(before, RingState.build_empty(""), HostSetup())
    state = build_ring_state(replace(declared, needs=needs), {})

    complete_or_refuse(file, state, needs, is_rollback=True)
    if is_refused:
        with raises_error("missing_lines"):
            complete_or_refuse(file, state, needs)
    else:
        complete_or_refuse(file, state, needs)


def test_one_refusal_has_all_mistakes(parse):
    text = BASE.replace('= ["db"]', '= ["db", "web"]', 1) + (
        'binds = ["cache:cach.default"]\nrun_on.mailer = ["web3"]\ninstances.mail = 2\n'
    )
    with pytest.raises(SteadError) as caught:
        review_file(parse(text), EMPTY, SETUP)
    lines = {missing["line"] for missing in caught.value.data["lines"]}
    assert lines == {"separate-data = true", 'publish = ["any"]'}
    assert len(caught.value.data["mistakes"]) == 4


def test_a_rollback_is_not_reviewed_for_names(parse):
    review_file(parse(BASE + 'run_on.mail = ["web3"]'), EMPTY, SETUP, is_rollback=True)


@pytest.mark.parametrize(("present", "expected"), [({"job": ["h1"]}, {"job": ("h1",)}), ({}, {})])
def test_a_rollback_to_a_former_host_leaves_the_process_where_it_runs(present, expected):
    before, file = build_file({"run_on": present}), build_file({"run_on": {"job": ["h0"]}})
    state = build_ring_state(declare_as_written(before, RingState.build_empty(""), HostSetup()), {})
    completed = complete_or_refuse(file, state, {}, is_rollback=True)
    assert completed.services["web"].spec.placement == expected


@pytest.mark.parametrize("name", ["me@a.example", "a.example"])
def test_the_key_of_a_host_becomes_its_member_id(name):
    file = build_file({"run_on": {"job": [name]}}, hosts={"me@a.example": ["web"]})
    state, member_id = RingState.build_empty(""), "a" * 32
    completed = complete_or_refuse(
        file, state, {}, HostSetup(member_ids={"me@a.example": member_id})
    )
    assert completed.services["web"].spec.placement == {"job": (member_id,)}


@pytest.mark.parametrize("plan", list_shipped_plans())
def test_every_shipped_plan_passes_with_its_defaults(parse, plan):
    service = f'[service.server]\nplan = "{plan}"\nroles = ["web", "db"]\npublish = []\n'
    binds = 'binds = ["backend:server.default"]\nbinding_mode = "relaxed"\n'
    text = (
        HOSTS + service + "separate-data = true\n" + (binds if plan in ("haproxy", "nginx") else "")
    )
    review_file(parse(text), EMPTY, SETUP)


@pytest.mark.parametrize("environment", ["production", "staging", "aws", "local"])
def test_the_example_passes(environment):
    path = str(PROJECT / "examples/three-tier/fleet.toml")
    file = parse_fleet_file(read_document(path), path, environment)
    review_file(file, RingState.build_empty(file.name), HostSetup())


def test_a_new_postgresql_gets_the_version_that_its_client_declares(parse):
    server = '[service.pg]\nplan = "postgresql"\nroles = ["db"]\n'
    file = parse(HOSTS + server + SHOP + 'binds = ["postgresql:pg.default"]')
    assert (
        choose_versions(FleetWithBackups.start_from(file), EMPTY).plans["pg"].text
        == "postgresql@17"
    )


def test_a_table_or_a_host_list_past_its_limit_is_refused():
    with pytest.raises(LimitError):
        build_file(config={"web.default": {"list": "x" * 300_000}})
    with pytest.raises(LimitError):
        build_file(hosts={f"h{number}": ["web"] for number in range(5001)})


def test_a_fleet_file_past_its_limit_is_not_parsed(tmp_path, monkeypatch):
    monkeypatch.setattr(fleet_file, "FILE_BYTES_MAX", 100)
    (tmp_path / "fleet.toml").write_text("[hosts]\n" + "not TOML\n" * 20)
    with pytest.raises(LimitError):
        read_document(str(tmp_path / "fleet.toml"))


@pytest.mark.parametrize(
    "text", ["not TOML", f'list = "{"x" * 300_000}"'], ids=["invalid", "large"]
)
def test_an_unreadable_configuration_is_not_an_empty_one(text):
    assert not is_same_config(text, "")


def test_a_source_above_the_plan_gets_the_advice_for_a_monorepo(parse, tmp_path):
    (tmp_path / "shop/plan.toml").write_text(PLAN + '[[source]]\nfolder = "../shared"\n')
    with pytest.raises(PlanError, match="habitat/NAME"):
        review_file(parse(BASE + OPEN), EMPTY, SETUP)
