"""Test `stead apply --rotate` on a simulated fleet."""

import pytest

from steadlib.limits import RING_CONFIG_KEPT
from supervisor.features.notifications import stored_webhook
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.fleet.secrets.messages import hash_value
from supervisor.gossip.keys.identity import seal_for
from supervisor.model.secrets import sealed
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
from tests.support.sim.fleet.service import CONFIG, CRASH, WRONG_PASSWORD

__all__ = ["environ", "fleet", "people"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
FILE = """
hosts = { h1 = ["db"], h2 = ["web"] }
service.db = { ident = "t/db", roles = ["db"] }
service.web = { ident = "t/web", roles = ["web"] }
secret.shared = { keys = ["db.default:password", "web.default:password"], generate = true }
"""


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_differing_copy_is_drift_until_a_rotation(people, fleet, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    apply(fleet, FILE, "--yes")
    old = get_password(fleet)
    set_password(fleet.hosts[0], "by-hand")
    assert plan(fleet, FILE) == {}
    refuse(fleet, FILE, 12, "--rotate=shared", "--dry-run")
    refuse(fleet, FILE, 2, "--rotate=typo")
    refuse(fleet, FILE, 6, "--rotate=shared")
    apply(fleet, FILE, "--rotate=shared", "--yes")
    assert get_password(fleet) not in (old, "by-hand")
    apply(fleet, FILE, "--dry-run")


def test_a_supplied_value_that_differs_from_the_stored_one_is_refused(fleet, environ):
    environ["STEAD_SECRET_SHARED"] = "ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]"
    refuse(fleet, FILE, 2, "--yes")
    environ["STEAD_SECRET_SHARED"] = "first\n"
    for _ in range(2):
        assert "--rotate shared" not in apply(fleet, FILE, "--yes").stderr

    environ["STEAD_SECRET_SHARED"] = "second"

    assert "--rotate shared" in refuse(fleet, FILE, 6, "--yes").stderr
    assert get_password(fleet) == "first"


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_token_compares_a_supplied_value_through_a_reader(people, fleet, environ, is_locked):
    add_host(fleet)  # It responds to the command, and reads no secret.
    remotely = {"on": ("--on", "h3")}
    create_token(fleet, environ)
    if is_locked:
        lock(fleet.hosts[0], people)
    environ["STEAD_SECRET_SHARED"] = "first"
    apply(fleet, FILE, "--yes", **remotely)

    apply(fleet, FILE, "--dry-run", **remotely)
    apply(fleet, FILE, **remotely)

    environ["STEAD_SECRET_SHARED"] = "second"
    refuse(fleet, FILE, 6, "--dry-run", **remotely)
    refuse(fleet, FILE, 6, "--yes", **remotely)
    assert get_password(fleet) == "first"


def test_only_the_asked_reader_can_use_a_comparison(fleet, environ):
    environ["STEAD_SECRET_SHARED"] = "first"
    apply(fleet, FILE, "--yes")
    h1, h2 = fleet.hosts
    digest = seal_for(h1.internals.ring.identity.key.public_key, hash_value("first"))
    digests = dict.fromkeys(("db.default/password", "web.default/password", "no/such"), digest)

    assert h1.send_command("fleet secret compare", digests=digests) == {"db.default/password": True}
    assert h2.send_command("fleet secret compare", digests=digests) == {}


@pytest.mark.parametrize("value", ["BEGIN\nkey\nEND\n", "BEGIN\r\nEND\r\n", "a\nb", "a\nb\n\n"])
def test_services_get_every_byte_of_a_multiline_value(fleet, environ, value):
    fleet.publish("t/web/2")  # Unlike the first release, it has no hook that reads the value.
    environ["STEAD_SECRET_SHARED"] = value
    apply(fleet, FILE, "--yes")
    assert get_password(fleet) == value
    environ["STEAD_SECRET_SHARED"] = f"rotated {value}"
    apply(fleet, FILE, "--yes", "--rotate=shared")
    assert get_password(fleet) == f"rotated {value}"
    assert "--rotate" not in apply(fleet, FILE).stderr


def test_a_service_does_not_start_with_its_defaults_if_a_template_rejects_a_secret(fleet, environ):
    environ["STEAD_SECRET_SHARED"] = "two\nlines"  # The hook of web does not quote the value.
    apply(fleet, FILE, "--yes", code=11)
    assert "web" not in [process.service for process in fleet.processes]

    environ["STEAD_SECRET_SHARED"] = "one-line"
    apply(fleet, FILE, "--yes", "--rotate=shared", "--retry")
    assert get_password(fleet) == "one-line"


def test_a_client_with_a_refused_password_restarts_as_soon_as_the_other_serves(fleet):
    text = FILE.replace('h1 = ["db"]', 'h1 = ["db", "web"]') + 'config."db.default".port = 1'
    apply(fleet, text, "--yes")
    count = len(fleet.processes)

    apply(fleet, text, "--yes", "--rotate=shared")

    first, second = (item for item in fleet.processes[count:] if item.service == "web")
    assert 1 <= second.started_at - first.started_at < 6


def test_a_server_with_a_second_password_drops_the_old_one_last(fleet, environ):
    apply(fleet, FILE, "--yes")
    environ["STEAD_SECRET_SHARED"] = "new"
    text = FILE.replace("keys = [", 'keys = ["db.default:second_password", ')
    apply(fleet, text, "--rotate=shared", "--yes")
    assert get_password(fleet) == "new"
    assert fleet.processes[-2:] == [fleet.hosts[1].process(), fleet.hosts[0].process("db")]
    apply(fleet, text, "--dry-run")


def test_a_single_key_without_a_service_is_rotated(fleet, environ, monkeypatch):
    urls = []  # Nothing is sent.
    monkeypatch.setattr(StoredWebhook, "_set_webhook", lambda *_: None)
    monkeypatch.setattr(stored_webhook, "Webhook", lambda url, *_, **__: urls.append(url))
    for url in ("http://127.0.0.1/old", "http://127.0.0.1/new"):
        environ["STEAD_SECRET_ALERTS"] = url
        apply(fleet, FILE + "fleet.alerts = true", "--rotate=alerts", "--yes")
        fleet.wait(5)
        assert urls[-1] == url


def test_clients_keep_their_value_while_a_server_is_unreachable(fleet):
    apply(fleet, FILE, "--yes")
    fleet.isolate(fleet.hosts[1])
    fleet.wait(60)
    refuse(fleet, FILE, 7, "--rotate=shared", "--yes")


WEB = """
service.web = { ident = "t/web", roles = ["web"] }
secret.login = { keys = ["web.default:password"], generate = true }
[hosts]
h1 = []
h2 = ["web"]
"""


def test_a_rotation_is_never_encrypted_for_a_host_that_the_file_removes(
    fleet, environ, monkeypatch
):
    """The responding host h1 is no reader, so it is the last to hear of a removal."""
    removed = add_host(fleet)
    create_token(fleet, environ)
    apply(fleet, WEB + 'h3 = ["web"]', "--yes")
    seal, recipients = sealed.seal, set()

    def record(group, name, value, readers, **options):
        if value == "new":
            recipients.update(readers)
        return seal(group, name, value, readers, **options)

    monkeypatch.setattr(sealed, "seal", record)
    environ["STEAD_SECRET_LOGIN"] = "new"
    apply(fleet, WEB, "--yes", "--rotate=login")
    fleet.wait(30)
    assert get_password(fleet) == "new"
    assert removed.internals.ring.identity.key.public_key not in recipients


def test_a_rotation_keeps_a_reader_that_was_added_by_hand(fleet):
    text = WEB.replace("h1 = []", 'h1 = ["web"]')
    apply(fleet, text, "--yes")
    add_host(fleet)
    run(fleet.hosts[0], "config", "secret-readers", "web.default", "--add", "h3")
    apply(fleet, text, "--yes", "--rotate=login")
    assert list_readers(fleet.hosts[0]) == ["h1", "h2", "h3"]


def test_an_expulsion_advises_rotating_a_declared_secret_as_a_whole(fleet):
    removed = add_host(fleet)
    apply(fleet, FILE.replace('h2 = ["web"]', 'h2 = ["web"], h3 = ["web"]'), "--yes")

    reply = fleet.hosts[0].send_command("ring expel", member=removed.name)

    advice = {(row["group"], row["key"]): row["next"] for row in reply["secrets"]}
    assert advice == {("web.default", "password"): "stead apply --rotate shared"}


def test_a_variable_with_another_value_is_refused_until_a_rotation(fleet, environ):
    environ["STEAD_SECRET_SHARED"] = "leaked"
    apply(fleet, FILE, "--yes")
    apply(fleet, FILE, "--dry-run")

    environ["STEAD_SECRET_SHARED"] = "replacement"
    apply(fleet, FILE, "--dry-run", code=6)
    apply(fleet, FILE, "--yes", code=6)

    apply(fleet, FILE, "--yes", "--rotate", "shared")
    assert get_password(fleet) == "replacement"
    apply(fleet, FILE, "--dry-run")


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_value_that_fails_is_rolled_back_in_all_groups(people, fleet, environ, is_locked):
    fleet.publish("t/db/2", {"config/service.json": CONFIG.replace(CRASH, "false")})
    if is_locked:
        lock(fleet.hosts[0], people)
    text = FILE.replace('roles = ["web"] }', 'roles = ["web"], binds = ["db:db.default"] }')
    apply(fleet, text, "--yes")
    password = get_password(fleet)
    environ["STEAD_SECRET_SHARED"] = WRONG_PASSWORD

    apply(fleet, text, "--yes", "--rotate=shared", code=11)

    assert get_password(fleet) == password
    environ["STEAD_SECRET_SHARED"] = "working"
    apply(fleet, text, "--yes", "--rotate=shared")
    assert get_password(fleet) == "working"


def test_a_value_that_is_set_by_hand_after_a_rotation_stays(fleet):
    apply(fleet, WEB, "--yes")
    apply(fleet, WEB, "--yes", "--rotate=login")
    set_password(fleet.hosts[1], "by-hand")
    fleet.wait(60)

    apply(fleet, WEB)

    assert get_password(fleet) == "by-hand"
    run(fleet.hosts[0], "fleet", "status", "--check")


def test_a_key_that_returns_to_the_file_has_its_last_value(fleet):
    apply(fleet, WEB, "--yes")
    apply(fleet, WEB, "--yes", "--rotate=login")
    password = get_password(fleet)
    apply(fleet, WEB.replace("secret.login", "# secret.login"), "--yes")

    apply(fleet, WEB, "--yes")

    assert get_password(fleet) == password


def test_another_reference_to_a_key_follows_its_rotation(fleet):
    text = WEB + '[config."web.default"]\nword = { secret = "ring:web.default/password" }'
    apply(fleet, text, "--yes")
    apply(fleet, text, "--yes", "--rotate=login")
    assert fleet.hosts[1].process().config["word"] == get_password(fleet)


def test_the_exported_file_keeps_a_rotated_value(fleet):
    apply(fleet, FILE, "--yes")
    apply(fleet, FILE, "--yes", "--rotate=shared")
    exported = run(fleet.hosts[0], "export", "--fleet")
    assert "ring:" not in exported
    apply(fleet, exported, "--dry-run")


@pytest.mark.parametrize("is_locked", [False, True])
def test_values_that_nothing_needs_are_deleted(people, fleet, is_locked):
    if is_locked:
        lock(fleet.hosts[0], people)
    text = WEB.replace('roles = ["web"] }', 'roles = ["web"], update.min_healthy_time = "1s" }')
    apply(fleet, text, "--yes")
    for _ in range(RING_CONFIG_KEPT + 2):
        apply(fleet, text, "--yes", "--rotate=login")
    fleet.wait(30)

    names = sealed.list_secret_names(fleet.hosts[0].internals.records, "web.default")

    # A locked ring deletes them only when the next value is stored.
    assert len(names) == RING_CONFIG_KEPT + is_locked
    assert "password" not in names
    apply(fleet, text, "--dry-run")
