"""Test on a simulated fleet that the readers of secrets follow the published roles."""

import json

import pytest

from stead.apply.ring import Ring
from steadlib.errors import DeniedError
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import sealed
from tests.support.sim.fleet import tls_ring
from tests.support.sim.fleet.commands import GROUP, list_readers, run, set_password
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import (
    add_host,
    apply,
    create_token,
    environ,
    find_secret,
    fleet,
    get_password,
    interrupt,
    launch,
    plan,
    read_status,
    refuse,
)
from tests.support.sim.fleet.locked_ring import list_documents, lock, people
from tests.support.sim.fleet.service import PACKAGE

__all__ = ["environ", "fleet", "people"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
SERVICE = 'service.web = { ident = "t/web", roles = ["web"] }\n'
SECRET = 'secret.login = { keys = ["web.default:password"], generate = true }\n'
ON_H1 = 'hosts = { h1 = ["web"], h2 = [] }\n'
ON_H2 = 'hosts = { h1 = [], h2 = ["web"] }\n'
ON_BOTH = 'hosts = { h1 = ["web"], h2 = ["web"] }\n'
FILE = SERVICE + SECRET
SHARED = """
service.db = { ident = "t/db", roles = ["db"] }
service.web = { ident = "t/web", roles = ["web"] }
secret.shared = { keys = ["db.default:password", "web.default:password"], generate = true }
"""
ALERTS = "fleet.alerts = true\n"
WEBHOOK = ("stead.notifications", "webhook")


def read(host, location=f"{GROUP}/password"):
    return sealed.read(host.internals.records, host.internals.ring.identity.key, location)


def test_a_move_is_finished_without_the_command(fleet, monkeypatch):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_H1, "--yes")
    password = get_password(fleet)
    interrupt(fleet, monkeypatch, FILE + ON_H2, is_published=True)
    fleet.until("h1 is no reader", lambda: list_readers(h2) == ["h2"], within_s=120)
    assert not h1.internals.services
    assert h2.serves(password=password)
    apply(fleet, FILE + ON_H2, "--dry-run")


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_reader_is_added_only_by_the_publication(people, fleet, monkeypatch, is_locked):
    h1, h2 = fleet.hosts
    if is_locked:
        lock(h1, people)
    apply(fleet, FILE + ON_H1, "--yes")
    fleet.wait(30)
    documents = list_documents(h1)
    interrupt(fleet, monkeypatch, FILE + ON_BOTH, is_published=False)
    fleet.wait(60)
    assert list_documents(h1) == documents
    interrupt(fleet, monkeypatch, FILE + ON_BOTH, is_published=True)
    h1.kill_supervisor()
    fleet.wait(60)
    assert h2.serves(password=read(h1))
    apply(fleet, FILE + ON_BOTH, "--dry-run")


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_removed_reader_returns_with_its_role(people, fleet, monkeypatch, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    apply(fleet, FILE + ON_BOTH, "--yes")
    apply(fleet, FILE + ON_H1, "--yes")
    assert list_readers(fleet.hosts[0]) == ["h1"]
    interrupt(fleet, monkeypatch, FILE + ON_BOTH, is_published=True)
    fleet.wait(60)
    assert list_readers(fleet.hosts[0]) == ["h1", "h2"]
    apply(fleet, FILE + ON_BOTH, "--dry-run")


def test_a_repeated_command_finishes_a_removal_in_a_locked_ring(people, fleet):
    lock(fleet.hosts[0], people)
    apply(fleet, FILE + ON_BOTH, "--yes")
    apply(fleet, FILE + ON_H1, "--yes", "--wait=0")
    fleet.wait(60)
    steps = plan(fleet, FILE + ON_H1)
    assert list(steps) == [f"remove readers of {GROUP}", "accept known secrets"]
    assert "can still be read by h2" in read_status(fleet)
    apply(fleet, FILE + ON_H1, "--yes")
    assert "can still be read" not in read_status(fleet)
    assert list_readers(fleet.hosts[0]) == ["h1"]


def test_a_reader_stays_while_the_change_may_be_rolled_back(fleet, monkeypatch):
    apply(fleet, FILE + ON_BOTH, "--yes")
    with monkeypatch.context() as patch:
        patch.setattr(FleetView, "has_pending_change", True)
        apply(fleet, FILE + ON_H1, "--yes", "--wait=0")
        fleet.wait(120)
        assert list_readers(fleet.hosts[0]) == ["h1", "h2"]
    fleet.wait(60)
    assert list_readers(fleet.hosts[0]) == ["h1"]


def test_a_value_for_the_next_revision_keeps_its_new_reader(fleet, monkeypatch):
    """The published declaration still says that h2 lacks the role."""
    apply(fleet, FILE + ON_H1, "--yes")
    text = FILE + ON_BOTH + 'secret.word = { keys = ["web.default:phrase"], generate = true }\n'
    send = Ring.send

    def send_and_pause(ring, request, **options):
        reply = send(ring, request, **options)
        if request.command_name() == "fleet secret store":
            fleet.wait(60)
        return reply

    monkeypatch.setattr(Ring, "send", send_and_pause)
    apply(fleet, text, "--yes")
    assert read(fleet.hosts[1], f"{GROUP}/phrase")


def test_a_published_role_alone_makes_no_reader(fleet, environ):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_H1, "--yes")
    create_token(fleet, environ)
    refuse(fleet, FILE + ON_BOTH, 8, "--yes", on=("--on", "h1"))
    declaration = h1.send_command("fleet state")["declaration"]
    declaration["hosts"]["h2"]["roles"] = ["web"]
    h1.send_command("fleet publish", declaration=declaration, expected_revision=1, groups={})
    consent = {"group": GROUP, "member_ids": [h2.internals.sys.member_id], "keys": ["password"]}
    with pytest.raises(DeniedError):
        h1.send_command("fleet secret consent", **consent, unprivileged=False)
    fleet.wait(60)
    assert list_readers(h1) == ["h1"]


def test_a_consent_covers_neither_a_later_value_nor_a_later_removal(fleet):
    h1, _ = fleet.hosts
    apply(fleet, FILE + ON_H1, "--yes")
    apply(fleet, FILE + ON_BOTH, "--yes")
    run(h1, "config", "secret-readers", GROUP, "--remove", "h2")
    fleet.wait(60)
    assert list_readers(h1) == ["h1"]
    apply(fleet, FILE + ON_BOTH, "--yes")
    assert list_readers(h1) == ["h1", "h2"]
    set_password(h1, "new", "--for=h1")
    fleet.wait(60)
    assert list_readers(h1) == ["h1"]


def test_a_secret_that_was_stored_by_hand_follows_the_roles(fleet):
    apply(fleet, SERVICE + ON_H1)
    set_password(fleet.hosts[0], "by-hand", "--for=h1")
    fleet.wait(30)
    assert not json.loads(apply(fleet, SERVICE + ON_H1, "--json").stdout)["steps"]
    apply(fleet, SERVICE + ON_H2, "--yes")
    assert fleet.hosts[1].serves(password="by-hand")
    assert list_readers(fleet.hosts[0]) == ["h2"]


@pytest.fixture
def ring(tmp_path, monkeypatch):
    with simulated_fleet(tmp_path) as fleet:
        ring = tls_ring.Ring(fleet)
        monkeypatch.setattr(CertificateKeeper.__init__, "__defaults__", (ring.begin_order,))
        launch(fleet)
        yield ring


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_new_web_host_gets_the_certificates(people, ring, is_locked):
    fleet = ring.fleet
    h1, lost = fleet.hosts
    h3 = add_host(fleet)
    if is_locked:
        lock(h1, people)
    fleet.publish("t/web-server/1", {"service.toml": "routes = true\n" + PACKAGE["service.toml"]})
    service = 'service.web-server = { ident = "t/web-server", roles = ["web"] }\n'
    apply(fleet, service + ON_BOTH, "--yes")
    run(h1, "certificate", "authority", PROXY_GROUP, tls_ring.CA, "--for=h1,h2", "--agree-tos")
    run(h1, "certificate", "add", PROXY_GROUP, "www.shop.test")
    ring.assert_key_holders("www.shop.test", h1, lost)
    fleet.lose_host(lost)
    fleet.wait(60)
    apply(fleet, service + ON_BOTH.replace("h2", "h3"), "--yes")
    ring.assert_key_holders("www.shop.test", h1, h3)
    rows = h1.send_command("config secret-readers", group=PROXY_GROUP)["rows"]
    expected = sorted(host.internals.sys.member_id for host in (h1, h3))
    assert [row["members"] for row in rows] == [expected, expected]
    assert len(ring.orders) == 1


@pytest.mark.parametrize("options", [(), ("--rotate=shared",)])
def test_a_lost_host_with_the_only_copy_of_a_key_is_replaced(fleet, options):
    replacement = add_host(fleet)
    apply(fleet, SHARED + 'hosts = { h1 = ["web"], h2 = ["db"] }', "--yes")
    old_password = get_password(fleet)
    fleet.lose_host(fleet.hosts[1])
    fleet.wait(60)
    refuse(fleet, SHARED + 'hosts = { h1 = ["web"], h2 = ["db"], h3 = ["db"] }', 7, "--yes")
    text = SHARED + 'hosts = { h1 = ["web"], h3 = ["db"] }'
    apply(fleet, text, "--yes", *options)
    assert replacement.serves("db", password=get_password(fleet))
    assert (get_password(fleet) == old_password) == (not options)
    assert not json.loads(apply(fleet, text, "--json").stdout)["steps"]


def test_a_lost_value_is_not_replaced_before_the_publication(fleet, monkeypatch):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_H2, "--yes")
    password = get_password(fleet)
    h2.power_off()
    fleet.wait(60)
    interrupt(fleet, monkeypatch, FILE + 'hosts = { h1 = ["web"] }', is_published=False)
    h2.power_on()
    fleet.wait(60)
    assert h2.serves(password=password)
    assert list(find_secret(h1, GROUP, "password").readers) == [
        h2.internals.ring.identity.key.public_key
    ]


def test_a_rotation_does_not_wait_for_the_failure_that_it_repairs(fleet, environ):
    def crash_if_broken(process):
        if process.config["password"] == "broken":
            fleet.world.after(0.1, lambda: process.ended_at or fleet.hosts[0].exit("web", code=1))

    fleet.on_start.append(crash_if_broken)
    environ["STEAD_SECRET_LOGIN"] = "broken"
    apply(fleet, FILE + ON_H1, "--yes", "--wait=0")
    fleet.wait(60)
    environ["STEAD_SECRET_LOGIN"] = "working"
    apply(fleet, FILE + ON_H1 + "role.other = {}", "--yes", "--rotate=login", "--wait=200")
    assert get_password(fleet) == "working"


def test_renaming_a_table_and_later_its_key_keeps_the_value(fleet):
    apply(fleet, FILE + ON_H1, "--yes")
    password, renamed = get_password(fleet), FILE.replace("login", "account") + ON_H1
    apply(fleet, renamed)
    apply(fleet, renamed.replace(":password", ":phrase"), "--yes")
    assert read(fleet.hosts[0], f"{GROUP}/phrase") == password


@pytest.fixture
def webhook(environ, monkeypatch):
    async def accept(_, events):
        return list(events), None

    monkeypatch.setattr("supervisor.features.notifications.stored_webhook.send_each", accept)
    environ["STEAD_SECRET_ALERTS"] = "https://127.0.0.1/hook"
    return environ["STEAD_SECRET_ALERTS"]


def has_webhook(fleet):
    return find_secret(fleet.hosts[0], *WEBHOOK) is not None


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.usefixtures("webhook")
def test_alerts_start_and_stop_with_their_key(people, fleet, monkeypatch, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    interrupt(fleet, monkeypatch, ALERTS + SERVICE + ON_H1, is_published=False)
    assert not has_webhook(fleet)
    apply(fleet, ALERTS + SERVICE + ON_H1, "--yes")
    assert has_webhook(fleet)
    refuse(fleet, SERVICE + ON_H1, 6)
    interrupt(fleet, monkeypatch, SERVICE + ON_H1, is_published=True)
    fleet.wait(60)
    if is_locked:
        assert plan(fleet, SERVICE + ON_H1)["remove alerts"]["removal"]
        assert "former webhook" in read_status(fleet)
        apply(fleet, SERVICE + ON_H1, "--yes")
    assert not has_webhook(fleet)
    apply(fleet, SERVICE + ON_H1, "--dry-run")


def test_a_webhook_that_the_file_has_not_declared_is_left_alone(fleet, webhook):
    apply(fleet, ALERTS + SERVICE + ON_H1, "--yes")
    apply(fleet, SERVICE + ON_H1, "--yes")
    assert not has_webhook(fleet)
    run(fleet.hosts[0], "config", "apply", "--secret", *WEBHOOK, "--for=h1", stdin=webhook)
    apply(fleet, SERVICE + ON_BOTH)
    fleet.wait(60)
    assert has_webhook(fleet)


def test_a_reader_that_loses_the_role_but_keeps_the_service_is_no_success(fleet):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_BOTH, "--yes")
    run(h2, "svc", "load", "--force", "t/web", "--health-check-interval", "7")
    fleet.wait(30)
    for _ in range(2):  # The second command finds nothing to change.
        apply(fleet, FILE + ON_H1, "--yes", code=7)
        fleet.wait(60)
    assert h2.serves(password=read(h1))
    assert list_readers(h1) == ["h1", "h2"]
    assert h1.stead("fleet", "status", "--check").returncode

    run(h2, "svc", "unload", "t/web")
    fleet.wait(60)
    assert list_readers(h1) == ["h1"]
    apply(fleet, FILE + ON_H1)
    run(h1, "fleet", "status", "--check")


def test_an_unreachable_reader_without_the_role_is_removed_when_it_returns(fleet):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_BOTH, "--yes")
    h2.power_off()
    fleet.wait(60)
    apply(fleet, FILE + ON_H1, "--yes", "--wait=0")
    fleet.wait(120)
    assert list_readers(h1) == ["h1", "h2"]
    h2.power_on()
    fleet.until("h2 is no reader", lambda: list_readers(h1) == ["h1"], within_s=300)


def test_a_reader_that_stays_because_no_other_is_reachable_is_no_success(fleet):
    h1, h2 = fleet.hosts
    apply(fleet, FILE + ON_BOTH, "--yes")
    h2.power_off()
    fleet.wait(60)
    apply(fleet, FILE + ON_H2, "--yes", "--wait=60", code=7)
    assert list_readers(h1) == ["h1", "h2"]
