"""A declared database gets its account and password. The tests use a simulated fleet."""

import json
import sqlite3
from contextlib import closing
from unittest.mock import patch

import pytest

from stead.plan.implied.postgresql_standbys import count_synchronous_hosts
from stead.plan.ring_state import RingState
from stead.plan.secrets.lost_readers import choose_rotations
from steadlib.errors import ConfigError, ConflictError
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import InspectRing
from tests.support.fleet_planning import imply_nothing
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.sim.fleet.databases import (
    BINDS,
    REFERENCES,
    build_file,
    declare,
    fleet_with_servers,
    publish_client,
    publish_server,
    read_config,
    read_secret,
)
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import (
    apply,
    plan,
    refuse,
)
from tests.support.sim.fleet.owners import read_state

pytestmark = pytest.mark.simulation
VARIABLES = {"env": {"properties": {"SECRET_KEY": {"type": "string", "secret": True}}}}
SESSION_KEY = {
    "config.schema.json": json.dumps({"additionalProperties": True, "properties": VARIABLES})
}


@pytest.fixture
def fleet(tmp_path):
    with fleet_with_servers(tmp_path) as fleet:
        yield fleet


def list_databases(fleet):
    accounts = read_config(fleet, "postgresql")["accounts"]
    return {name: account.get("database") for name, account in accounts.items()}


def test_each_client_gets_its_own_account_database_and_password(fleet):
    publish_client(fleet, "shop", 'account = "shop_user"\ndatabase = "shop_db"')
    publish_client(fleet, "my-blog", 'account = "postgres"\ndatabase = "postgres"')
    server = declare("postgresql", 'topology = "leader"', role="db")
    text = build_file(declare("shop"), declare("my-blog"), server=server)
    apply(fleet, text, "--yes")
    assert list_databases(fleet) == {"shop_user": "shop_db", "my_blog": "my_blog"}
    assert read_config(fleet, "my-blog")["postgresql"]["account"] == "my_blog"
    assert read_config(fleet, "postgresql")["listen"] == "*"
    passwords = [read_secret(fleet, name, "postgresql.password") for name in ("shop", "my-blog")]
    assert passwords[0] != passwords[1]
    assert passwords[0] == read_secret(fleet, "postgresql", "accounts.shop_user.password")
    assert read_secret(fleet, "postgresql", "replication_password")
    apply(fleet, text, "--dry-run")

    apply(fleet, text, "--yes", "--rotate", "shop_postgresql")
    assert read_secret(fleet, "shop", "postgresql.password") != passwords[0]
    apply(fleet, build_file(declare("shop"), server=server), "--yes")
    assert list_databases(fleet) == {"shop_user": "shop_db"}


@pytest.mark.long
def test_only_a_database_password_is_rotated_because_its_reader_is_lost(fleet):
    publish_client(fleet, "shop", files=SESSION_KEY)
    text = build_file(declare("shop"))
    apply(fleet, text, "--yes")
    host, lost = fleet.hosts
    lost_ids, keys = [lost.internals.sys.member_id], ("postgresql.password", "env.SECRET_KEY")
    password, session_key = (read_secret(fleet, "shop", key) for key in keys)
    fleet.lose_host(lost)
    fleet.wait(60)

    def choose(services=("shop", "postgresql")):
        facts = InspectRing.read_reply(host.send_command(InspectRing.command_name()))
        state = RingState.build(facts, read_state(host, FLEET_FILE))
        return choose_rotations(state, lost_ids, services)

    assert choose(services=["shop"]) == ()
    (name,) = choose()
    apply(fleet, text.replace('h2 = ["app"]', ""), "--yes", "--rotate", name)

    assert read_secret(fleet, "shop", "postgresql.password") != password
    assert read_secret(fleet, "shop", "env.SECRET_KEY") == session_key
    assert choose() == ()  # A repeated command does not rotate it again.


@pytest.mark.parametrize("topology", ["standalone", "leader"])
def test_a_server_on_localhost_listens_for_no_other_host(fleet, monkeypatch, topology):
    monkeypatch.setattr("stead.plan.implied.databases.LOCAL_HOST", "h1")
    server = declare("postgresql", f'topology = "{topology}"', role="db")
    publish_client(fleet, "shop")
    text = f'[hosts]\nh1 = ["app", "db"]\n{server}{declare("shop")}'

    changes = plan(fleet, text)["configure postgresql.default"]["changes"]

    assert "accounts.shop.database" in {change["key"] for change in changes}
    assert "listen" not in {change["key"] for change in changes}


def test_the_logins_stay_while_no_package_can_be_read(fleet):
    publish_client(fleet, "shop")
    text = build_file(declare("shop")).replace('h1 = ["app", "db"]', 'h1 = ["db"]')
    apply(fleet, text, "--yes")
    fleet.depot.is_reachable = False
    apply(fleet, text, "--dry-run")


def test_a_client_without_hosts_needs_no_password(fleet):
    publish_client(fleet, "shop")
    apply(
        fleet,
        build_file(declare("shop", role="spare"), "[role.spare]\n[role.app]\n"),
        "--yes",
        code=7,
    )


@pytest.mark.parametrize("need", ["server_version = 17", 'server_extensions = ["vector"]'])
def test_another_postgresql_than_a_client_asks_for_must_be_accepted(fleet, need):
    publish_client(fleet, "shop", need)
    steps = plan(fleet, build_file(declare("shop")))
    assert steps["accept another PostgreSQL for shop"]["removal"]


def test_the_exported_file_applies_without_a_change(fleet):
    publish_client(fleet, "shop")
    apply(fleet, build_file(declare("shop")), "--yes")
    apply(fleet, run(fleet.hosts[0], "export", "--fleet"), "--dry-run")


@pytest.mark.parametrize(
    ("login", "connections"),
    [
        ('account = "shop"', REFERENCES),
        ('account = "postgres"', 'PASSWORD = "postgresql.password"'),
        ('account = "blog"\nliteral_password = "known"', REFERENCES),
    ],
    ids=["same names", "administrator", "literal password"],
)
def test_a_client_that_could_read_anothers_data_is_refused(fleet, login, connections):
    publish_client(fleet, "shop", 'account = "shop"')
    publish_client(fleet, "blog", login, connections=connections)
    refuse(fleet, build_file(declare("shop"), declare("blog")), 3, "--yes")


def test_clients_share_a_database_if_the_file_says_so(fleet):
    tables = []
    for name in ("shop", "worker"):
        publish_client(fleet, name, files=SESSION_KEY)
        tables += [declare(name), f'[config."{name}.default"]\npostgresql.account = "shop"\n']
    apply(fleet, build_file(*tables), "--yes")
    assert list_databases(fleet) == {"shop": "shop"}
    assert len({read_secret(fleet, name, "env.SECRET_KEY") for name in ("shop", "worker")}) == 1
    assert (
        len({read_secret(fleet, name, "postgresql.password") for name in ("shop", "worker")}) == 1
    )


def test_an_administrator_gets_a_server_of_its_own(fleet):
    publish_client(fleet, "shop", 'account = "postgres"', connections='A = "postgresql.password"')
    apply(fleet, build_file(declare("shop")), "--yes")
    assert read_config(fleet, "postgresql")["application"]["user"] == "postgres"
    password = read_secret(fleet, "shop", "postgresql.password")
    assert password == read_secret(fleet, "postgresql", "accounts.app.password")


def test_each_client_of_redis_needs_its_own_server_which_gets_a_free_port(fleet):
    for name in ("shop", "blog"):
        publish_client(fleet, name, kind="redis")
    redis, shop = (
        declare("redis", "", role="db"),
        declare("shop", 'binds = ["redis:redis.default"]'),
    )
    blog = declare("blog", 'binds = ["redis:redis.default"]')
    refuse(fleet, build_file(shop, blog, server=redis), 3, "--yes")
    second = declare("second", "", "t/redis", role="db") + blog.replace(":redis.", ":second.")
    apply(fleet, build_file(shop, second, server=redis), "--yes")
    assert read_config(fleet, "second")["port"] == 6380
    assert read_secret(fleet, "blog", "redis.password") == read_secret(fleet, "second", "password")


@pytest.mark.long
@pytest.mark.parametrize(
    "change", ['topology = "leader"', '[config."postgresql.default"]\nport = 5433']
)
def test_a_client_that_gets_no_port_needs_the_usual_one(fleet, change):
    connections = 'HOST = "postgresql.host"\nPASSWORD = "postgresql.password"\n'
    client = declare("shop", ident=publish_client(fleet, "shop", connections=connections))
    server = declare("postgresql", change, role="db")
    refuse(fleet, build_file(client, server=server), 3, "--yes")

    apply(fleet, build_file(client), "--yes")
    refuse(fleet, build_file(client, server=server), 3, "--yes")

    connections += 'PORT = "postgresql.port"'
    client = declare(
        "shop", ident=publish_client(fleet, "shop", connections=connections, version=2)
    )
    apply(fleet, build_file(client, server=server), "--yes")


def test_a_release_that_would_hide_its_data_is_refused(fleet):
    first = publish_client(fleet, "shop", 'account = "shop"')
    apply(fleet, build_file(declare("shop", ident=first)), "--yes")
    renamed = publish_client(fleet, "shop", 'account = "store"', version=2)
    refuse(fleet, build_file(declare("shop", ident=renamed)), 6, "--yes")


SECRET = """[secret.login]
keys = ["postgresql.default:accounts.app.password", "shop.default:postgresql.password"]
generate = true
"""


def test_deleting_a_secret_table_keeps_the_database_and_the_password(fleet):
    publish_client(fleet, "shop")
    apply(fleet, build_file(declare("shop"), SECRET), "--yes")
    assert list_databases(fleet) == {"app": None}
    password = read_secret(fleet, "shop", "postgresql.password")
    apply(fleet, build_file(declare("shop")), "--yes")
    assert list_databases(fleet) == {"app": "app"}
    assert read_secret(fleet, "postgresql", "accounts.app.password") == password


def test_an_account_of_a_secret_table_gets_its_declared_database(fleet):
    publish_client(fleet, "shop", 'database = "shop_db"')
    apply(fleet, build_file(declare("shop"), SECRET), "--yes")
    assert list_databases(fleet) == {"app": "shop_db"}


def test_a_service_that_runs_without_a_password_is_left_alone(fleet):
    publish_client(fleet, "shop", kind="redis")
    fleet.hosts[0].load("t/redis")
    for host in fleet.hosts:
        host.load("t/shop", binds=["redis:redis.default"])
    shop = declare("shop", 'binds = ["redis:redis.default"]')
    steps = plan(fleet, build_file(shop, server=declare("redis", "", role="db")))
    assert not [name for name in steps if name.startswith(("configure", "store"))]


def test_an_older_server_package_serves_one_client(fleet):
    publish_server(fleet, "postgresql", 5432, separates_accounts=False)
    for name in ("shop", "blog"):
        publish_client(fleet, name)
    apply(fleet, build_file(declare("shop")), "--yes")
    assert read_config(fleet, "postgresql")["application"]["database"] == "shop"
    assert "--rebuild" in refuse(fleet, build_file(declare("shop"), declare("blog")), 3).stderr


def test_a_stopped_service_of_an_older_file_gets_no_other_database(fleet):
    publish_client(fleet, "shop")
    text = build_file(declare("shop"))
    with patch("stead.apply.plan_inputs.complete_file", imply_nothing):
        apply(fleet, text, "--yes")
    for host in fleet.hosts:
        run(host, "svc", "stop", "shop")
    fleet.wait(10)
    assert not plan(fleet, text)


@pytest.mark.long
def test_a_rename_is_refused_once_for_its_database_and_its_files(fleet):
    publish_client(fleet, "shop")
    apply(fleet, build_file(declare("shop", role="db"), "[role.app]\n"), "--yes")
    (get_data_dir(fleet.hosts[0], "shop") / "1").touch()
    fleet.wait(30)
    renamed = build_file(declare("store", ident="t/shop", role="db"), "[role.app]\n")

    error = refuse(fleet, renamed, ConflictError.exit_code, "--yes").stderr

    assert "postgresql.account" in error
    assert 'data-from = "shop"' in error


def test_a_renamed_service_must_name_its_database_and_keeps_its_secrets(fleet):
    publish_client(fleet, "shop", files=SESSION_KEY)
    apply(fleet, build_file(declare("shop")), "--yes")
    secrets = [read_secret(fleet, "shop", key) for key in ("env.SECRET_KEY", "postgresql.password")]
    renamed = build_file(declare("store", ident="t/shop"))
    refuse(fleet, renamed, 6, "--yes")
    apply(fleet, f'{renamed}[config."store.default"]\npostgresql.account = "shop"\n', "--yes")
    assert list_databases(fleet) == {"shop": "shop"}
    assert secrets == [
        read_secret(fleet, "store", key) for key in ("env.SECRET_KEY", "postgresql.password")
    ]


@pytest.mark.parametrize(
    "edit",
    ['[config."shop.default"]\npostgresql.account = "other"\n', SECRET.replace(".app.", ".shop.")],
    ids=["another account", "an own password"],
)
def test_an_edit_and_its_revert_return_to_the_first_database_and_key(fleet, edit):
    publish_client(fleet, "shop", files=SESSION_KEY)
    apply(fleet, build_file(declare("shop")), "--yes")
    config, key = read_config(fleet, "shop"), read_secret(fleet, "shop", "env.SECRET_KEY")
    apply(fleet, build_file(declare("shop"), edit), "--yes")
    assert read_config(fleet, "shop")["env"] == config["env"]
    assert list(list_databases(fleet).values()) == ["other" if "other" in edit else "shop"]
    apply(fleet, build_file(declare("shop")), "--yes")
    assert read_config(fleet, "shop") == config
    assert read_secret(fleet, "shop", "env.SECRET_KEY") == key


def test_a_literal_password_in_the_file_is_refused_instead_of_ignored(fleet):
    publish_client(fleet, "shop")
    config = '[config."shop.default"]\npostgresql.literal_password = "fixed"\n'
    error = refuse(fleet, build_file(declare("shop"), config), ConfigError.exit_code, "--yes")
    assert "literal_password" in error.stderr


def test_a_server_gets_its_leader_before_its_standbys(fleet):
    publish_client(fleet, "shop")
    apply(fleet, build_file(declare("shop")), "--yes")
    server = declare("postgresql", 'topology = "leader"', role="db")
    with_leader = build_file(declare("shop"), server=server)
    with_standby = with_leader.replace('h2 = ["app"]', 'h2 = ["app", "db"]')
    refuse(fleet, with_standby, ConflictError.exit_code, "--yes")
    apply(fleet, with_leader, "--yes")
    apply(fleet, with_standby, "--yes")


def test_a_running_server_keeps_enough_hosts_for_synchronous_commits(fleet):
    server = declare("postgresql", 'topology = "leader"', role="db")
    publish_client(fleet, "shop")
    alone = build_file(declare("shop"), server=server)
    setting = '[config."postgresql.default"]\nsettings.synchronous_standby_names = "ANY 1 (*)"\n'
    apply(fleet, alone, "--yes")

    refuse(fleet, alone + setting, ConflictError.exit_code, "--yes")
    apply(fleet, alone.replace('h2 = ["app"]', 'h2 = ["app", "db"]') + setting, "--yes")
    refuse(fleet, alone + setting, ConflictError.exit_code, "--yes")


@pytest.mark.parametrize(
    ("setting", "count"),
    [(None, 1), ("", 1), ("*", 2), ("ANY 1 (*)", 2), ("first 2(*)", 3), ("ANY 1 (outside)", 1)],
)
def test_the_hosts_that_a_synchronous_setting_needs(setting, count):
    assert count_synchronous_hosts(setting) == count


@pytest.mark.parametrize("chooses_standbys", [True, False])
def test_standbys_need_a_choice_only_if_the_package_does_not_make_it(tmp_path, chooses_standbys):
    with simulated_fleet(tmp_path) as fleet:
        publish_server(fleet, "postgresql", 5432, chooses_standbys=chooses_standbys)
        fleet.add_hosts(2)
        fleet.wait(5)
        publish_client(fleet, "shop")
        server = declare("postgresql", 'topology = "leader"', role="db")
        alone = build_file(declare("shop"), server=server)
        replicated = alone.replace('h2 = ["app"]', 'h2 = ["app", "db"]')
        apply(fleet, alone, "--yes")

        if chooses_standbys:
            apply(fleet, replicated, "--yes")
            assert "settings" not in read_config(fleet, "postgresql")
        else:
            refuse(fleet, replicated, ConflictError.exit_code, "--yes")
            choice = '[config."postgresql.default"]\nsettings.synchronous_standby_names = ""\n'
            apply(fleet, replicated + choice, "--yes")


@pytest.mark.parametrize(("login", "code"), [("", 3), ('literal_password = ""', 12)])
def test_a_client_that_would_not_get_its_password_is_refused(fleet, login, code):
    publish_client(fleet, "shop", login, connections='HOST = "postgresql.host"')
    text = build_file(declare("shop"), server=declare("postgresql", "isolate = true", role="db"))
    apply(fleet, text, "--dry-run", code=code)


@pytest.mark.long
def test_an_unused_server_is_a_notice_and_a_failure_beside_a_sqlite_file(fleet):
    publish_client(fleet, "shop")
    fleet.data_worker.idle_servers.add("postgresql")
    text = build_file(declare("shop", f"{BINDS}\ndisposable-data = true"))
    assert "no tables" in apply(fleet, text, "--yes").stderr

    path = get_data_dir(fleet.hosts[1], "shop") / "db.sqlite3"
    with closing(sqlite3.connect(path)) as database:
        database.execute("CREATE TABLE orders (item)")
    assert path.name in apply(fleet, text, "--yes", code=11).stderr
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12

    fleet.data_worker.idle_servers.clear()
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 0
