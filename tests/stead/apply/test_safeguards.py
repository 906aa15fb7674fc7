"""Test that `stead apply` loses no secret or configuration, and hides no drift."""

import json

import pytest

from stead.apply.group_validation import stage_configs
from supervisor.model.secrets import sealed
from tests.support.errors import assert_error
from tests.support.sim.fleet.commands import list_readers, run, set_password
from tests.support.sim.fleet.fleet_files import (
    add_host,
    apply,
    create_token,
    environ,
    fleet,
    get_password,
    plan,
    refuse,
)
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.service import DEFAULTS

__all__ = ["environ", "fleet", "people"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
SERVICE = '[hosts]\nh1 = ["web"]\nh2 = []\n[service.web]\nident = "t/web"\nroles = ["web"]\n'
CONFIG = '[config."web.default"]\nword = "good"\n'
SECRET = '[secret.login]\nkeys = ["web.default:password"]\ngenerate = true\n'
FILE = SERVICE + CONFIG + SECRET
MOVED = FILE.replace('h1 = ["web"]\nh2 = []', 'h2 = ["web"]')
IN_PROD = SERVICE + 'group = "prod"\n'
REGROUPED = IN_PROD + (CONFIG + SECRET).replace("default", "prod")


@pytest.fixture
def password(fleet):
    apply(fleet, FILE, "--yes")
    return get_password(fleet)


def test_a_move_to_an_unreachable_host_can_be_reverted(fleet, password):
    fleet.hosts[1].power_off()
    fleet.wait(60)
    apply(fleet, MOVED, "--yes", "--wait", "30", code=7)
    assert "h1" in list_readers(fleet.hosts[0])
    apply(fleet, FILE, "--yes")
    assert get_password(fleet) == password
    assert list_readers(fleet.hosts[0]) == ["h1"]


def test_a_move_that_is_not_published_removes_no_reader(fleet, password, monkeypatch):
    def run_late(*arguments):
        monkeypatch.setattr("stead.apply.executor.stage_configs", stage_configs)
        apply(fleet, FILE + "[role.other]")
        return stage_configs(*arguments)

    monkeypatch.setattr("stead.apply.executor.stage_configs", run_late)
    apply(fleet, MOVED, "--yes", code=6)
    assert "h1" in list_readers(fleet.hosts[0])


def test_a_later_command_removes_the_reader_of_an_unfinished_move(fleet, password):
    apply(fleet, MOVED, "--yes", "--wait", "0")
    assert list_readers(fleet.hosts[0]) == ["h1", "h2"]
    apply(fleet, MOVED, "--yes")
    assert list_readers(fleet.hosts[0]) == ["h2"]
    assert get_password(fleet) == password
    assert json.loads(apply(fleet, MOVED, "--json").stdout)["revision"] == 2


def test_a_service_that_was_loaded_by_hand_keeps_its_secret(fleet):
    fleet.load("t/web")
    fleet.wait(20)
    set_password(fleet.hosts[0], "in-use", "--for", "h1,h2")
    apply(fleet, FILE, "--yes")
    apply(fleet, FILE)
    assert list_readers(fleet.hosts[0]) == ["h1", "h2"]
    apply(fleet, FILE.replace("h2 = []", ""), "--yes")
    assert list_readers(fleet.hosts[0]) == ["h1"]


@pytest.mark.parametrize(
    ("text", "key"),
    [
        pytest.param(REGROUPED, "web.prod/password", id="group"),
        pytest.param(REGROUPED.replace("login", "other"), "web.prod/password", id="group-and-name"),
        pytest.param(FILE.replace(":password", ":phrase"), "web.default/phrase", id="key"),
    ],
)
def test_a_moved_secret_keeps_its_value(fleet, password, text, key):
    apply(fleet, text, "--yes")
    host = fleet.hosts[0].internals
    assert sealed.read(host.records, host.ring.identity.key, key) == password


def test_a_moved_secret_that_cannot_be_copied_is_not_generated(fleet, password, environ):
    create_token(fleet, environ)
    apply(fleet, REGROUPED, "--yes", code=2, on=("--on", "h2"))


@pytest.mark.parametrize("text", [SERVICE + CONFIG, IN_PROD], ids=["table", "group"])
def test_dropping_a_secret_needs_confirmation(fleet, password, text):
    refuse(fleet, text, 6)


def test_a_table_of_the_former_group_is_rejected(fleet, password):
    result = refuse(fleet, IN_PROD + CONFIG, 3, "--json")
    assert_error(result, "config", thing='standard input [config."web.default"]')
    result = refuse(fleet, IN_PROD + SECRET + 'roles = ["web"]', 3, "--json")
    assert_error(result, "config", thing="standard input [secret.login]")


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_name_alone_gets_no_secret_or_permit_without_confirmation(people, fleet, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    text = (SERVICE if is_locked else FILE).replace("h2 = []", 'h3 = ["web"]')
    refuse(fleet, text, 6)
    apply(fleet, text, "--yes", "--wait", "0")
    host = add_host(fleet)
    refuse(fleet, text, 6)
    member_id = fleet.hosts[1].internals.sys.member_id
    apply(fleet, text, "--yes")
    assert host.process()
    apply(fleet, text.replace("[hosts]", f'[hosts]\n{member_id} = ["web"]'))


def test_a_crash_loop_is_drift(fleet):
    host = fleet.hosts[0]
    apply(fleet, SERVICE)
    fleet.wait(60)

    def crash_soon(process):
        fleet.world.after(0.1, lambda: process.ended_at or host.exit("web", code=1))

    fleet.on_start.append(crash_soon)
    host.exit("web", code=1)
    fleet.wait(90)
    assert plan(fleet, SERVICE) == {}


def test_a_removed_service_that_a_host_keeps_is_drift(fleet):
    apply(fleet, SERVICE.replace("[]", '["web"]'))
    run(fleet.hosts[1], "svc", "load", "--force", "t/web", "--health-check-interval", "7")
    fleet.wait(20)
    apply(fleet, SERVICE, "--yes", code=7)
    assert plan(fleet, SERVICE) == {}


def test_a_service_without_a_host_is_drift(fleet):
    text = SERVICE.replace('h1 = ["web"]', "") + "[role.web]"
    apply(fleet, text, code=7)
    assert json.loads(apply(fleet, text, "--dry-run", "--json", code=12).stdout)["drift"]
    assert plan(fleet, text) == {}
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12


@pytest.mark.parametrize(("config", "code"), [("", 3), ('bind = "0.0.0.0"', 12)])
def test_a_bind_to_another_hosts_loopback_address_is_refused(fleet, config, code):
    fleet.publish("t/db/2", {"default.toml": f'bind = "127.0.0.1"\n{DEFAULTS}'})
    text = SERVICE.replace("h2 = []", 'h2 = ["db"]') + 'binds = ["db:db.default"]\n'
    text += '[service.db]\nident = "t/db"\nroles = ["db"]\n'
    text += f'[config."db.default"]\n{config}\n'
    apply(fleet, text, "--dry-run", code=code)


def test_a_removed_host_that_returns_and_unloads_its_service_holds_no_turn(fleet):
    add_host(fleet)
    text = SERVICE.replace("h2 = []", 'h2 = ["web"]\nh3 = ["web"]')
    apply(fleet, text, "--yes")
    fleet.hosts[2].power_off()
    fleet.wait(60)
    apply(fleet, text.replace('h3 = ["web"]\n', ""), "--yes")
    fleet.hosts[2].power_on()
    fleet.wait(30)
    assert not fleet.hosts[2].internals.services
    fleet.hosts[0].send_command("reserve turns", wait_s=30)


def test_a_member_that_waits_to_restart_has_not_converged(fleet):
    first, second = fleet.hosts
    text = SERVICE.replace("h2 = []", 'h2 = ["web"]')
    apply(fleet, text, "--yes")
    set_password(first, "old", "--for=h1,h2")
    fleet.wait(30)
    first.send_command("reserve turns", wait_s=30)
    first.stead("config", "apply", "--secret", "web.default", "password", "--wait=0", stdin="new")
    fleet.wait(20)
    assert second.serves(password="old")
    apply(fleet, text, "--dry-run", code=12)
    apply(fleet, text, "--wait=10", code=7)


def test_a_stopped_service_and_a_removed_host_are_each_reported_once(fleet):
    apply(fleet, FILE.replace("h2 = []", 'h2 = ["web"]'), "--yes")
    fleet.hosts[1].power_off()
    fleet.wait(60)
    text = FILE.replace("h2 = []", "")
    assert sum("h2" in line for line in apply(fleet, text, "--yes").stderr.splitlines()) <= 1
    run(fleet.hosts[0], "svc", "stop", "web")
    fleet.wait(5)
    lines = apply(fleet, text, code=7).stderr.splitlines()
    assert len(set(lines)) == len(lines)


def test_a_lost_host_leaves_its_groups_with_its_line(fleet):
    text = 'service.db = { ident = "t/db", roles = ["db"] }\n[hosts]\nh1 = ["db"]\n'
    first, lost = fleet.hosts
    apply(fleet, text + 'h2 = ["db"]')
    lost.power_off()
    fleet.wait(60)
    assert len(first.internals.census.members("db.default")) == 2
    apply(fleet, text, "--yes")
    assert len(first.internals.census.members("db.default")) == 1
    assert first.stead("fleet", "status", "--check").returncode == 0
    lost.power_on()
    fleet.wait(60)
    assert not lost.internals.services
