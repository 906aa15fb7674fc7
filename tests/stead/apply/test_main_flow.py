"""Test `stead apply` and `stead export --fleet` on a simulated fleet."""

import json
import tomllib
from itertools import count
from random import Random
from unittest.mock import Mock

import pytest

from stead.apply.ring import Ring
from steadlib.errors import ConfigError, ConflictError, LimitError
from supervisor.api.commands.handlers import HANDLERS
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.fleet.secrets.messages import StoreFleetSecret
from supervisor.model.secrets import sealed
from tests.support.errors import assert_error
from tests.support.sim.fleet.commands import GROUP, list_readers, run, set_password
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import (
    add_host,
    apply,
    create_token,
    environ,
    fleet,
    get_password,
    launch,
    plan,
    read_declared_secret,
    refuse,
)
from tests.support.sim.fleet.locked_ring import list_documents, lock, people
from tests.support.sim.fleet.service import CRASHES

__all__ = ["environ", "fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
FILE = """
[fleet]
name = "fleet"
[hosts]
h1 = ["web", "db"]
h2 = ["web"]
[service.db]
ident = "t/db"
roles = ["db"]
topology = "leader"
[service.web]
ident = "t/web"
roles = ["web"]
update_strategy = "rolling"
binds = ["db:db.default"]
[config."db.default"]
port = 5432
[config."web.default"]
word = "good"
[secret.shared]
keys = ["db.default:password", "web.default:password"]
generate = true
"""
WITH_H3 = FILE.replace("[service.db]", 'h3 = ["web"]\n[service.db]')


def test_a_file_is_planned_applied_and_exported(fleet):
    h1, h2 = fleet.hosts
    documents = list_documents(h1)
    steps = plan(fleet, FILE)
    assert (steps["start web"]["hosts"], steps["start db"]["hosts"]) == (["h1", "h2"], ["h1"])
    assert list_documents(h1) == documents
    assert not h1.internals.installed_packages.list()
    result = apply(fleet, FILE, "--yes")
    assert h2.serves(word="good")
    assert not h2.process("db")
    exported = run(h2, "export", "--fleet")
    assert get_password(fleet) not in result.stdout + result.stderr + exported
    for text in (FILE, exported):
        apply(fleet, text, "--dry-run")
        assert json.loads(apply(fleet, text, "--json").stdout)["revision"] == 1
    restarting = FILE.replace("binds =", 'binding_mode = "relaxed"\nbinds =')
    assert plan(fleet, restarting)["restart web"]["hosts"] == ["h1", "h2"]
    run(h2, "svc", "stop", "web")
    fleet.wait(5)
    assert plan(fleet, FILE) == {}


def test_a_mistake_names_its_place_and_publishes_nothing(fleet):
    noise = Random(1).randbytes(300_000).hex()
    for old, new, error, place in [
        ('"fleet"', '"other"', ConflictError, "[fleet]"),
        ("db:db.default", "db:bd.default", ConfigError, "[service.web]"),
        ('topology = "leader"', 'binds = ["db:web.default"]', ConfigError, "[service.db]"),
        ("binds =", 'requires_ready = ["db"]\nbinds =', ConfigError, "[service.web]"),
        ("port = 5432", "", ConfigError, "[service.web]"),
        ("port = 5432", 'port = "many"', ConfigError, '[service.db] with [config."db.default"]'),
        ('config."web.', 'config."wbe.', ConfigError, '[config."wbe.default"]'),
        ("good", "x" * 70_000, LimitError, '[config."web.default"]'),
    ]:
        result = refuse(fleet, FILE.replace(old, new), error.exit_code, "--yes", "--json")
        assert_error(result, error.error_code, thing=f"standard input {place}")
    result = refuse(
        fleet, FILE.replace("binds =", f'channel = "{noise}"\nbinds ='), 3, "--yes", "--json"
    )
    assert_error(result, "limit", thing="service web of standard input")
    result = refuse(fleet, FILE.replace("generate = true", ""), 2, "--yes")
    assert "STEAD_SECRET_SHARED" in result.stderr
    fleet.depot.is_reachable = False
    result = refuse(fleet, FILE.replace('word = "good"', "port = 5432"), 3, "--json")
    assert_error(result, "config", thing="standard input [service.web]")


def test_a_missing_bind_shows_the_line_to_add(fleet):
    fleet.publish("t/web/2", {"BINDS": "db=port\n", "BINDS_OPTIONAL": ""})
    line = 'binds = ["db:db.default"]'
    assert line in refuse(fleet, FILE.replace(line, ""), 3, "--yes").stderr


def test_an_old_supervisor_is_refused(fleet, monkeypatch):
    monkeypatch.delitem(HANDLERS, "fleet inspect")
    refuse(fleet, FILE, 6)


def test_a_service_that_was_loaded_by_hand_can_be_bound(fleet):
    fleet.hosts[1].load("t/db", group="manual")
    fleet.wait(5)
    assert "start web" in plan(fleet, FILE.replace("db:db.default", "db:db.manual"))


def test_removals_need_confirmation_without_a_terminal(fleet):
    apply(fleet, FILE, "--yes")
    without_host = FILE.replace('h2 = ["web"]', "")
    without_service = FILE.partition("[service.web]")[0] + "[role.web]"
    for text in (without_host, without_service, FILE.replace('h2 = ["web"]', "h2 = []")):
        refuse(fleet, text, 6)
    apply(fleet, "[fleet]", "--yes", code=3)
    apply(fleet, without_host, "--yes")
    assert not fleet.hosts[1].process()
    assert list_readers(fleet.hosts[0]) == ["h1"]


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["none", "rolling"])
def test_applying_again_undoes_no_rollback(fleet, strategy):
    host, text = fleet.hosts[0], FILE.replace("rolling", strategy)
    apply(fleet, text, "--yes")
    apply(fleet, text.replace("good", "wrong"), code=11)
    fleet.wait(30)
    refuse(fleet, text.replace("good", "wrong"), 11)
    assert plan(fleet, text.replace("good", "wrong")) == {}
    apply(fleet, text)
    apply(fleet, text.replace("good", "new"))
    run(host, "config", "revert", GROUP, "1")
    refuse(fleet, text.replace("good", "new"), 11)
    apply(fleet, text)
    run(fleet.hosts[1], "config", "apply", GROUP, "word=manual")
    assert plan(fleet, text)[f"configure {GROUP}"]["undoes"].endswith("@h2")
    apply(fleet, text)
    assert host.serves(word="good")


@pytest.mark.long
def test_applying_again_lifts_no_quarantine(fleet):
    apply(fleet, FILE, "--yes")
    release = fleet.publish("t/web/2", CRASHES)
    fleet.wait(300)
    starts = len(fleet.processes)
    apply(fleet, FILE)
    fleet.wait(60)
    assert len(fleet.processes) == starts
    # A file that names the release asks for it, as `svc load` does, but only once.
    pinned = FILE.replace('"t/web"', f'"{release}"')
    apply(fleet, pinned, code=11)
    fleet.wait(60)
    starts = len(fleet.processes)
    apply(fleet, pinned, code=11)
    fleet.wait(60)
    assert len(fleet.processes) == starts


@pytest.mark.long
@pytest.mark.parametrize("is_locked", [False, True])
def test_a_host_is_added_and_replaced_with_one_command(people, fleet, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    electors = ("topology", 'electors = ["web"]\ntopology')
    apply(fleet, FILE.replace(*electors), "--yes")
    password, text = get_password(fleet), WITH_H3.replace(*electors)
    assert "h3" in apply(fleet, text, "--wait", "20", code=7).stderr
    lost = add_host(fleet)
    apply(fleet, text, "--yes")
    assert lost.serves(password=password)
    fleet.lose_host(lost)
    fleet.wait(60)
    replacement, text = add_host(fleet), text.replace("h3", "h4")
    refuse(fleet, text, 6)
    apply(fleet, text, "--yes")
    assert replacement.serves(password=password)
    assert list_readers(replacement) == ["h1", "h2", "h4"]
    apply(fleet, text, "--dry-run")


def test_a_token_stores_secrets_but_adds_no_reader(fleet, environ, monkeypatch):
    monkeypatch.setattr(StoredWebhook, "_set_webhook", lambda *_: None)  # Send nothing.
    create_token(fleet, environ)
    url = "https://chat.invalid/hook"
    environ |= {"STEAD_SECRET_SHARED": "from-the-ci\n", "STEAD_SECRET_ALERTS": url}
    apply(fleet, FILE, "--yes", on=("--on", "h2"))
    assert get_password(fleet) == "from-the-ci"
    apply(fleet, FILE, on=("--on", "h2"))
    add_host(fleet)
    refuse(fleet, WITH_H3, 8, on=("--on", "h2"))
    apply(fleet, FILE.replace("[hosts]", "alerts = true\n[hosts]"), "--wait", "0")
    assert read_declared_secret(fleet.hosts[0], "stead.notifications", "webhook") == url


def test_a_stored_member_id_does_not_make_a_reader(fleet):
    """A token can publish a declaration, so its member IDs must not be trusted later."""
    apply(fleet, FILE, "--yes")
    host, stranger = fleet.hosts[0], add_host(fleet)
    declaration = host.send_command("fleet state")["declaration"]
    declaration["hosts"]["h4"] = {"roles": ["web"], "member_id": stranger.internals.sys.member_id}
    host.send_command("fleet publish", declaration=declaration, expected_revision=1, groups={})
    text = WITH_H3.replace("h3", "h4")
    apply(fleet, text, "--yes", code=8)
    add_host(fleet)
    assert plan(fleet, text)["replace host h4"]["removal"]
    apply(fleet, text, "--yes")
    assert list_readers(host) == ["h1", "h2", "h4"]


def test_a_new_key_gets_the_value_that_is_in_use(fleet):
    apply(fleet, FILE.replace(', "web.default:password"', ""), "--yes")
    password = fleet.hosts[0].process("db").config["password"]
    apply(fleet, FILE)
    assert get_password(fleet) == password


def test_a_secret_loses_no_stored_configuration(fleet):
    run(fleet.hosts[0], "config", "apply", GROUP, "password=in-use", "accounts.old=kept")
    refuse(fleet, FILE, 2, "--yes")
    assert "in-use" not in str(plan(fleet, FILE))
    text = FILE.replace("web.default:password", "web.default:accounts.new")
    step = plan(fleet, f'{text}[keep]\n"{GROUP}" = ["accounts"]')[f"configure {GROUP}"]
    assert "accounts.old" not in [change["key"] for change in step["changes"]]


def test_a_port_that_serving_services_already_share_is_no_conflict(fleet):
    """One of them may use UDP, or export the port of another program."""
    for ident in ("t/web", "t/db"):
        fleet.hosts[0].load(ident)
    fleet.wait(5)
    assert "adopt db" in plan(fleet, FILE.replace("port = 5432", ""))
    refuse(fleet, FILE.replace('word = "good"', "port = 5432"), 3)


@pytest.mark.long
@pytest.mark.parametrize("position", [1, 2])
def test_concurrent_commands_store_one_value(fleet, monkeypatch, position):
    send, numbers = Ring.send, count(1)

    def send_late(ring, request, **options):
        if isinstance(request, StoreFleetSecret) and next(numbers) == position:
            fleet.wait(1)
            apply(fleet, FILE, "--yes", "--wait", "0")
        return send(ring, request, **options)

    monkeypatch.setattr(Ring, "send", send_late)
    apply(fleet, FILE, "--yes", code=6)
    apply(fleet, FILE)
    assert get_password(fleet)


@pytest.mark.long
def test_applying_again_keeps_the_rollback_of_a_rollout(fleet):
    apply(fleet, FILE, "--yes")
    apply(fleet, FILE.replace("good", "new"))
    run(fleet.hosts[0], "rollout", "rollback", GROUP, "--wait", "200")
    refuse(fleet, FILE.replace("good", "new"), 11)
    apply(fleet, FILE)


def test_an_exported_ring_is_adopted_without_a_restart(fleet, environ):
    h1, h2 = fleet.hosts
    run(h1, "config", "apply", "db.default", "port=5432", "token=hidden-value")
    set_password(h1, "hidden-value", "--for", "h1,h2")
    run(h1, "lease", "electorate", "db.default", "h2")
    fleet.wait(5)
    fleet.load("t/web", strategy="rolling")
    h2.load("t/db", topology="leader")
    fleet.wait(30)
    create_token(fleet, environ)
    text, starts = run(h1, "export", "--fleet"), len(fleet.processes)
    assert "hidden-value" not in text
    assert set(plan(fleet, text)) == {"add host h1", "add host h2", "adopt db", "adopt web"}
    apply(fleet, text, "--yes")
    apply(fleet, text, "--dry-run")
    assert len(fleet.processes) == starts


def test_an_export_omits_what_was_set_by_hand_for_a_package_without_a_schema(fleet):
    host = fleet.hosts[0]
    text = '[hosts]\nh1 = ["web"]\n[service.web]\nident = "t/web"\nroles = ["web"]\n'
    apply(fleet, f'{text}[config."web.default"]\nword = "good"\n[keep]\n"web.default" = ["pin"]')
    run(host, "config", "apply", "web.default", "pin=hunter2")
    fleet.wait(60)

    exported = run(host, "export", "--fleet")

    assert "hunter2" not in exported + run(host, "export")
    assert tomllib.loads(exported)["config"] == {"web.default": {"word": "good"}}
    apply(fleet, exported, "--dry-run")


def interrupt(fleet, monkeypatch, text, position):
    """Press Ctrl-C after a request, and return whether the command has sent that many."""
    send, numbers = Ring.send, count(1)

    def send_and_interrupt(*arguments, **options):
        reply = send(*arguments, **options)
        if next(numbers) == position:
            raise KeyboardInterrupt
        return reply

    with monkeypatch.context() as patch:
        patch.setattr(Ring, "send", send_and_interrupt)
        result = fleet.hosts[0].stead("apply", "-", "--yes", stdin=text)
    assert result.returncode in (0, 130), result.stderr
    return bool(result.returncode)


@pytest.mark.long
@pytest.mark.parametrize("is_first", [True, False])
def test_applying_again_completes_an_interrupted_command(tmp_path, monkeypatch, is_first):
    text = FILE.replace("topology", 'electors = ["web"]\ntopology')
    changed = text if is_first else text.replace("h2", "h3").replace("good", "new")
    for position in count(1):
        with simulated_fleet(tmp_path / str(position)) as fleet:
            launch(fleet)
            if not is_first:
                apply(fleet, text, "--yes")
                add_host(fleet)
            if not interrupt(fleet, monkeypatch, changed, position):
                break
            apply(fleet, changed, "--yes")
            apply(fleet, changed, "--dry-run")
            assert fleet.hosts[-1].serves(password=get_password(fleet))
            assert list_readers(fleet.hosts[0]) == ["h1", fleet.hosts[-1].name]
    assert position > 10


@pytest.mark.long
def test_storing_a_secret_does_not_read_all_others(fleet, monkeypatch):
    apply(fleet, FILE, "--yes")
    count = 100
    tables = "".join(
        f'[secret.s{number}]\nkeys = ["web.default:s{number}"]\ngenerate = true\n'
        for number in range(count)
    )
    monkeypatch.setattr(sealed, "parse", parse := Mock(wraps=sealed.parse))

    apply(fleet, FILE + tables, "--yes", "--wait=0")

    assert parse.call_count < 25 * count
