"""`stead set`, `stead releases` and `stead rollback` change a project in a simulated ring."""

import json

import pytest
from msgspec.structs import replace

from stead.apply import main_flow
from stead.cli.project import deploying
from stead.files.project_directory import find_project
from steadlib.cli import questions
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.fleet import project_states
from supervisor.fleet.core.data_reports import Generation
from supervisor.fleet.core.project_history import STATES_KEPT
from supervisor.fleet.project_messages import GetProjectHistory
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.locked_ring import list_documents, lock, people
from tests.support.sim.fleet.owners import is_healthy, owned_by, read_state
from tests.support.sim.fleet.projects import BAD, GOOD, GROUP, NEWER, shop
from tests.support.sim.fleet.service import DEFAULTS, WRONG_PASSWORD

__all__ = ["people", "shop"]  # fixtures
pytestmark = [pytest.mark.simulation, pytest.mark.long]
INVALID, NOT_FOUND, CONFLICT, FAILED = 3, 5, 6, 11


def refuse(shop, *arguments, code=CONFLICT, stdin=""):
    documents = list_documents(shop.host)
    shop.run(*arguments, code=code, stdin=stdin)
    assert list_documents(shop.host) == documents


def publish_with_schema(shop, version, properties, **schema):
    text = json.dumps({"additionalProperties": True, "properties": properties, **schema})
    return shop.fleet.publish(f"t/shop/{version}", {"config.schema.json": text})


def test_variables_and_code_are_listed_and_rolled_back(shop):
    shop.up()
    refuse(shop, "rollback")
    assert shop.read_json("rollback", "1") == {"release": GOOD, "changed": []}
    assert shop.read_json("set", "word=glad", "MOOD=fine") == {"changed": ["word", "MOOD"]}
    shop.up(NEWER)
    assert (shop.read_running("release"), shop.read_running("word")) == (NEWER, "glad")
    assert {"key": "MOOD", "value": "fine"} in shop.read_json("set")

    assert shop.read_json("rollback") == {"release": GOOD, "changed": []}
    assert (shop.read_running("release"), shop.read_running("word")) == (GOOD, "glad")
    assert is_healthy(shop.host, "shop")
    refuse(shop, "rollback")
    refuse(shop, "rollback", "9", code=NOT_FOUND)
    assert shop.read_json("rollback", "1")["changed"] == ["MOOD", "word"]
    shop.up(NEWER)

    assert shop.read_running("release") == NEWER
    assert "word" not in shop.read_config()
    assert shop.list_history() == [
        (6, "up", "code"),
        (5, "rollback", "MOOD, word"),
        (4, "rollback", "code"),
        (3, "up", "code"),
        (2, "set", "MOOD, word"),
        (1, "up", ""),
    ]
    assert all(row["by"] and row["at"] for row in shop.read_json("releases"))


@pytest.mark.parametrize("further", [(), ("--unset", "word")])
def test_a_failed_set_is_not_deployed_later(shop, further):
    shop.up()
    shop.run("set", "word=glad")
    config = shop.read_config()

    result = shop.run("set", "password", *further, stdin=WRONG_PASSWORD, code=FAILED)

    # The simulator adds the rendered configuration of each process to the hosts' journals.
    journals = "".join(line for line in shop.fleet.log if " starts shop: {" not in line)
    assert WRONG_PASSWORD not in result.stdout + result.stderr + journals
    refuse(shop, "rollback")
    shop.up(NEWER)
    assert shop.read_config() == config
    assert [len(row["failed_after"]) for row in shop.read_json("releases")] == [0, 1, 0]


def test_a_set_after_a_failed_deployment_keeps_the_running_release(shop):
    shop.up()
    shop.up(BAD, code=FAILED)
    refuse(shop, "rollback")

    shop.run("set", "word=glad")

    assert (shop.read_running("release"), shop.read_running("word")) == (GOOD, "glad")
    assert is_healthy(shop.host, "shop")
    assert shop.list_history() == [(2, "set", "word"), (1, "up", "")]


def test_a_set_does_not_complete_the_removals_of_a_failed_deployment(shop):
    cache = shop.fleet.publish("t/cache/1", {"default.toml": DEFAULTS.replace("8080", "6000")})
    shop.up(more=f'[service.cache]\nident = "{cache}"\nroles = ["web"]\npublish = []')
    shop.up(BAD, code=FAILED)

    refuse(shop, "set", "word=glad")


@pytest.mark.parametrize("command", ["up", "set"])
def test_a_change_is_rolled_back_while_it_rolls_out(shop, command):
    shop.up()
    word = shop.read_running("word")
    if command == "up":
        shop.up(NEWER, "--wait", "0")
    else:
        body = b'word = "glad"'
        shop.host.send_command("project set", owner="shop", expected_revision=1, body=body)
    shop.fleet.wait(2)

    shop.run("rollback")

    shop.fleet.wait(30)
    assert (shop.read_running("release"), shop.read_running("word")) == (GOOD, word)


def test_a_secret_is_versioned_follows_the_hosts_and_returns(shop):
    shop.up()
    for value in ("first-value", "first-value", "second-value"):
        shop.run("set", "password", stdin=value)
    assert len(shop.list_secrets()) == 2
    shop.up(hosts="h1 h2 h3")
    assert shop.fleet.hosts[2].serves("shop", password="second-value")

    shop.run("rollback")

    assert all(host.serves("shop", password="first-value") for host in shop.fleet.hosts)
    assert {"key": "password", "value": "***"} in shop.read_json("set")
    assert "-value" not in shop.run("releases").stdout + repr(list_documents(shop.host))


def test_the_history_tells_a_viewer_nothing_about_the_values(shop):
    shop.up()
    shop.run("set", "word=planted")
    shop.run("set", "password", stdin="planted-password")

    history = shop.host.send_command("project history", owner="shop")

    assert [list(entry.get("variables", ())) for entry in history["entries"]] == [
        ["password"],
        ["word"],
        [],
    ]
    assert "planted" not in repr(history)
    assert {entry["config"][1] for entry in history["entries"][:2]} == {""}
    assert history["revertible_to"]["config"][1] == ""


def test_old_values_are_deleted_and_their_states_are_refused(shop):
    shop.up()
    shop.run("set", "GONE", stdin="gone")
    shop.run("set", "--unset", "GONE")
    for number in range(RING_CONFIG_KEPT + 2):
        shop.run("set", "TOKEN", stdin=f"value-{number}")
    shop.fleet.wait(30)

    assert len(shop.list_secrets()) == RING_CONFIG_KEPT + 1  # GONE has only one earlier value.
    refuse(shop, "rollback", "4")
    shop.run("rollback", "8")


def test_every_listed_state_can_be_returned_to(shop):
    shop.up()
    shop.run("set", "word=oldest", "password", stdin="first-value")
    shop.run("set", "EXTRA=1", "password", stdin="second-value")
    for number in range(STATES_KEPT - 2):
        shop.run("set", f"word=value-{number}")
    shop.fleet.wait(30)
    reply = shop.host.send_command(GetProjectHistory.command_name(), owner="shop")
    assert "value-" not in json.dumps(reply)

    shop.run("rollback", str(shop.list_history()[-1][0]))

    assert (shop.read_running("word"), shop.read_running("password")) == ("oldest", "first-value")
    assert "env" not in shop.read_config()


def test_a_state_whose_secret_was_deleted_is_refused(shop):
    shop.up()
    shop.run("set", "password", stdin="first-value")
    (name,) = shop.list_secrets()
    shop.run("set", "password", stdin="second-value")
    shop.host.send_command("config secret-readers", group=GROUP, forget=[name])

    refuse(shop, "rollback")


def test_a_key_that_stead_has_implied_becomes_the_users(shop):
    variables = {"SECRET_KEY": {"type": "string", "secret": True}, "ALLOWED_HOSTS": {}}
    defaults = DEFAULTS + '[env]\nALLOWED_HOSTS = ""\n'
    schema = {"additionalProperties": True, "properties": {"env": {"properties": variables}}}
    files = {"config.schema.json": json.dumps(schema), "default.toml": defaults}
    release = shop.fleet.publish("t/shop/4", files)
    deploy_blog(shop)
    shop.up(release)
    implied = shop.read_config()
    assert implied["env"].keys() == variables.keys()

    shop.run("set", "SECRET_KEY", "ALLOWED_HOSTS=*", "port=9000", stdin="my-own-key")
    chosen = shop.read_config()
    shop.up(release, domain="new.example.org")

    assert implied["port"] != chosen["port"] == shop.read_config()["port"]
    assert all(implied["env"][name] != chosen["env"][name] for name in variables)
    assert shop.read_config()["env"] == chosen["env"]
    shop.run("rollback", "1")
    shop.up(release, domain="new.example.org")
    assert shop.read_config()["env"]["SECRET_KEY"] == implied["env"]["SECRET_KEY"]


def test_one_host_without_isolation_domains_or_a_database_gets_a_secret_key(shop):
    variables = {"SECRET_KEY": {"type": "string", "secret": True}}
    schema = {"additionalProperties": True, "properties": {"env": {"properties": variables}}}
    release = shop.fleet.publish("t/shop/4", {"config.schema.json": json.dumps(schema)})
    text = f"""
        [fleet]
        isolate = false
        private-network = false
        [hosts]
        h1 = ["web"]
        [service.shop]
        ident = "{release}"
        roles = ["web"]
    """
    with owned_by("shop"):
        fleet_files.apply(shop.fleet, text, "--yes")

    assert list(shop.read_config()["env"]["SECRET_KEY"]) == ["secret"]


def deploy_blog(shop):
    """Deploy another project, which takes the default port."""
    text = f"""
        [fleet]
        certificates = "none"
        isolate = true
        private-network = false
        [hosts]
        h1 = ["web"]
        [service.blog]
        ident = "{shop.fleet.publish("t/blog/1")}"
        roles = ["web"]
        domains = ["blog.example.org"]
    """
    with owned_by("blog"):
        fleet_files.apply(shop.fleet, text, "--yes")


def test_an_invalid_change_is_refused_and_leaves_no_secret(shop):
    deploy_blog(shop)
    shop.up(publish_with_schema(shop, 4, {"size": {"type": "integer"}}))

    refuse(shop, "set", "port=8080")
    refuse(shop, "set", "web.domains=other.example.org", code=INVALID)
    refuse(shop, "set", "--unset", "MISSING", code=NOT_FOUND)
    shop.run("set", "size=large", "TOKEN", stdin="value", code=INVALID)

    assert shop.list_secrets() == []


def test_a_rollback_keeps_the_settings_of_the_file(shop):
    shop.up()
    shop.up(NEWER)
    shop.up(NEWER, domain="new.example.org")
    refuse(shop, "rollback")

    shop.run("rollback", "1")

    assert shop.read_running("release") == GOOD
    assert shop.read_config()["web"]["domains"] == ["new.example.org"]
    assert shop.list_history()[:2] == [(4, "rollback", "code"), (3, "up", "domains")]


def test_a_rollback_does_not_cross_a_restore(shop, monkeypatch):
    shop.up()
    shop.run("set", "word=glad")
    restored = Generation(20270104093000, "replaced-0123456789abcdef")
    monkeypatch.setattr(project_states, "_read_generation", lambda _: restored)

    refuse(shop, "rollback")
    refuse(shop, "rollback", "1")

    shop.run("set", "word=sad")
    shop.run("rollback")
    assert shop.read_running("word") == "glad"
    assert shop.list_history()[2] == (3, "restore", "data")


def test_a_change_on_a_host_is_listed_and_rolled_back(shop):
    shop.up()
    shop.run("config", "apply", GROUP, "word=manual")
    assert shop.list_history()[0] == (2, "found on the hosts", "word")

    shop.run("rollback")

    assert shop.read_running("word") != "manual"
    assert len(shop.list_history()) == 3


@pytest.mark.parametrize("is_declared", [False, True])
def test_variables_can_be_set_while_the_project_is_stopped(shop, is_declared):
    shop.up()
    if is_declared:
        shop.up(more='desired_state = "down"')
    else:
        for host in shop.fleet.hosts[:2]:
            host.stead("svc", "stop", "shop")
    shop.fleet.wait(10)

    shop.run("set", "word=rested")
    refuse(shop, "rollback", code=NOT_FOUND)

    assert all(host.process("shop") is None for host in shop.fleet.hosts)
    for host in () if is_declared else shop.fleet.hosts[:2]:
        host.stead("svc", "start", "shop")
    shop.up()
    assert shop.read_running("word") == "rested"


def test_required_values_can_be_set_before_the_first_deployment(shop, monkeypatch):
    release = publish_with_schema(shop, 4, {"token": {"secret": True}}, required=["token"])
    monkeypatch.setattr("sys.argv", ["stead", "--json"])
    result = shop.up(release, "--json", code=INVALID)
    assert '"missing_keys"' in result.stdout + result.stderr

    shop.run("set", "word=early", "token=x", "password", stdin="early-value")
    assert {"key": "word", "value": "early"} in shop.read_json("set")
    shop.up(release)

    assert (shop.read_running("word"), shop.read_running("password")) == ("early", "early-value")


@pytest.mark.parametrize("can_prompt", [False, True])
def test_a_deployment_asks_for_a_required_secret(shop, monkeypatch, can_prompt):
    def apply(target, fleet, options):
        options = replace(options, can_prompt=can_prompt)
        checkout, state = find_project("production"), target.ring.fetch_state()
        deploying._apply_with_required_values(checkout, target, fleet, options, state)
        return 0

    shop.up()
    release = publish_with_schema(shop, 4, {"token": {"secret": True}}, required=["token"])
    monkeypatch.setattr(main_flow, "apply_to_target", apply)
    monkeypatch.setattr(questions, "ask_secret", lambda *_, **__: "entered")

    shop.up(release, code=0 if can_prompt else INVALID)

    assert shop.read_running("release") == (release if can_prompt else GOOD)
    assert ("token" in shop.read_config()) == can_prompt


def test_an_imported_file_becomes_secrets_in_one_change(shop):
    shop.up()
    shop.run("set", "--from=-", stdin="".join(f"V{number}=x{number}\n" for number in range(30)))
    assert len(shop.list_secrets()) == 30

    assert len(shop.read_json("rollback")["changed"]) == 30


def test_a_set_repairs_a_failed_first_deployment(shop):
    shop.run("set", "password", stdin=WRONG_PASSWORD)
    shop.up(code=FAILED)

    shop.run("set", "password", stdin="right-value")

    assert shop.read_running("password") == "right-value"
    assert [number for number, *_ in shop.list_history()] == [1]


def test_a_locked_ring_takes_signed_changes(shop, people):
    shop.up()
    lock(shop.host, people)
    shop.up()

    shop.run("set", "password", stdin="first-value")
    assert shop.read_running("password") == "first-value"
    shop.up(NEWER)
    shop.run("rollback", "1")

    assert (shop.read_running("release"), shop.read_running("password")) == (GOOD, "none")


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_stopped_project_starts_again_with_the_next_deployment(shop, has_failed):
    shop.up()
    if has_failed:
        shop.up(BAD, code=FAILED)
    history = shop.list_history()
    revision = read_state(shop.host, "shop").revision

    reply = shop.host.send_command("project stop", owner="shop", expected_revision=revision)
    shop.host.send_command("fleet outcome", owner="shop", revision=reply["revision"], wait_s=60)

    assert [host.process("shop") for host in shop.fleet.hosts] == [None] * len(shop.fleet.hosts)
    assert shop.list_history() == history
    shop.up()
    assert shop.read_running("release") == GOOD
