"""Tests for moving PostgreSQL and Redis data from Debian's server builds to conda-forge's.

Stead includes these databases for projects. Both builds run under one real supervisor. The password
rotations of MariaDB and Redis are tested here too.
"""

import os
import shutil
from dataclasses import replace
from functools import partial
from itertools import count

import pytest

from hart.installed.tree import InstalledTree
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.server_login import TABLE, ServerLogin
from hart.toml import dumps
from supervisor.backups import databases
from supervisor.backups.database_backups import major_versions, postgresql, redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.paths import PROJECT
from tests.support.plans.packages import (
    build_server,
    install_archives,
)
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import until

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("apt-get"), reason="apt-get not found on PATH"),
]
QUERIES = {
    "postgresql": (*postgresql.PSQL, "-Upostgres", "-dapp", "-cSELECT count(*) FROM shop.orders"),
    "redis": ("redis-cli", "GET", "orders"),
}
SECOND_LOGIN = 'accounts.shop_b = { role = "my_shop", password = "new" }'
# Each entry has a command that writes, and the configuration before, during and after a rotation.
ROTATIONS = {
    "mariadb": (
        (
            "mariadb --no-defaults -h127.0.0.1 -P{port} -u{user} -p{password} my_shop "
            "-e 'CREATE OR REPLACE TABLE orders (id INT)'"
        ),
        'accounts.my_shop.password = "old"',
        f'accounts.my_shop.password = "old"\n{SECOND_LOGIN}',
        f'accounts.my_shop.password = "unused"\n{SECOND_LOGIN}',
    ),
    "redis": (
        "redis-cli -p {port} -a {password} SET orders 1 | grep -x OK",
        'password = "old"',
        'password = "old"\nsecond_password = "new"',
        'password = "new"\nsecond_password = ""',
    ),
}


class UnprivilegedRunner(ProgramRunner):
    """A runner whose programs have the same user as the test's supervisor."""

    def try_run(self, *argv, **files):
        return super().try_run(*get_unprivileged_prefix(), *argv, **files)

    def serve(self, argv, **options):
        return super().serve([*get_unprivileged_prefix(), *argv], **options)


def create_runner(root, name, package):
    data = root.service(name) / "data"
    data.mkdir(parents=True)
    port = free_port()
    root.user_config(name).parent.mkdir(parents=True)
    root.user_config(name).write_text(f"port = {port}\n")
    env = {"PATH": os.defpath, "PGHOST": "/proc/self/cwd/pgdata", "PGPORT": str(port)}
    return UnprivilegedRunner(
        service=name,
        account=databases.find_account(name, package),
        directory=data,
        guard=DiskGuard(data),
        env=env | InstalledTree(root).environment(package, env),
    )


def query(runner, program, *arguments, **files):
    return runner.run(program, "-p", runner.env["PGPORT"], *arguments, **files).strip()


def fill(runner, kind):
    if kind == "redis":
        query(runner, "redis-cli", "SET", "orders", "1000")
        return
    var = runner.directory.with_name("var")
    (var / "slow").mkdir()
    contents = (PROJECT / "tests/e2e/projects/server_contents/postgresql.sql").read_text()
    (var / "fill.sql").write_text(
        "CREATE ROLE app; CREATE DATABASE app OWNER app;\n\\connect app\n"
        'CREATE EXTENSION pgcrypto; CREATE EXTENSION "uuid-ossp";\n'
        'CREATE TABLE names (name text COLLATE "de-x-icu" PRIMARY KEY, note xml NOT NULL);\n'
        + contents.replace("/hab/svc/greeter-postgresql/var", str(var))
    )
    query(runner, *postgresql.PSQL, "-Upostgres", source=var / "fill.sql")


@pytest.mark.parametrize("kind", QUERIES)
def test_data_reaches_another_major_version_only_through_a_restore(tmp_path, monkeypatch, kind):
    workshop = Workshop(tmp_path)
    root, server = workshop.root, databases.SERVERS[kind]
    for module in (databases, postgresql, redis):
        monkeypatch.setattr(module, "ROOT", root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    debian = install_archives(build_server(kind, "debian"), root, workshop.keys)
    conda = install_archives(build_server(kind, "conda"), root, workshop.keys)
    is_upgrade = debian.ident.version.split(".")[0] != conda.ident.version.split(".")[0]
    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:

        def load(name, ident=f"acme/{kind}"):
            return run_svc(root, "load", str(ident), f"--name={name}", "--wait=120")

        def assert_refused(name):
            """Check that the conda-forge server rejects a service's data without modifying it."""
            run_svc(root, "unload", name)
            before = read_data(root, name)
            run_svc(root, "load", str(conda.ident), f"--name={name}")
            until(
                "the init hook rejects the data",
                lambda: "next:" in run_svc(root, "logs", name, "--hook=init", check=False),
                interval_s=0.5,
            )
            run_svc(root, "unload", name)
            assert read_data(root, name) == before

        # Store 1,000 orders with Debian's server.
        source = create_runner(root, "old", debian)
        load("old", debian.ident)
        fill(source, kind)
        if is_upgrade:
            assert_refused("old")
            load("old")
        # Dump and restore twice: from Debian to conda-forge, and then between conda-forge servers.
        for name, changes_version in (("upgraded", is_upgrade), ("restored", False)):
            (dump := tmp_path / name).mkdir()
            assert server.dump(source, dump) == []
            source = create_runner(root, name, conda)
            assert server.load(source, dump, compare=True) == []
            assert bool(major_versions.adopt_data(source, conda, dump)) == changes_version
            load(name)
            assert host.service_status(name)["release"] == str(conda.ident)
            assert query(source, *QUERIES[kind]) == "1000"
        # A new database can be restarted, but is rejected if its collation library has changed.
        create_runner(root, "new", conda)
        load("new")
        run_svc(root, "restart", "new")
        if kind == "postgresql":
            collation = root.service("new") / "data/pgdata/STEAD_COLLATION"
            assert collation.read_text().startswith("libicu")
            collation.write_text("libicui18n.so.1\n")
            assert_refused("new")


@pytest.mark.parametrize("kind", ROTATIONS)
def test_both_passwords_work_during_a_rotation(tmp_path, monkeypatch, kind):
    workshop = Workshop(tmp_path)
    root = workshop.root
    monkeypatch.setattr(databases, "ROOT", root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    archives = build_server(kind, "debian" if kind == "mariadb" else "conda")
    package = install_archives(archives, root, workshop.keys)
    runner = create_runner(root, kind, package)
    write_command, *configurations = ROTATIONS[kind]

    def list_working_passwords():
        port = runner.env["PGPORT"]
        return [
            password
            for user, password in (("my_shop", "old"), ("shop_b", "new"))
            if runner.try_run(
                "sh", "-c", write_command.format(user=user, password=password, port=port)
            ).ok
        ]

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        run_svc(root, "load", str(package.ident), "--wait=120")
        pid = host.service_status(kind)["pid"]
        for step, expected in enumerate([["old"], ["old", "new"], ["new"]]):
            host.apply(f"{kind}.default", step + 1, configurations[step])
            until(
                f"exactly {expected} work",
                lambda expected=expected: list_working_passwords() == expected,
                interval_s=0.5,
            )
        assert host.service_status(kind)["pid"] == pid


LOGIN_COMMANDS = {
    "postgresql": "PGPASSWORD={password} psql -w -h127.0.0.1 -U{user} -d{database} "
    "-c 'DROP TABLE IF EXISTS t; CREATE TABLE t ()'",
    "mariadb": "MYSQL_PWD={password} mariadb --no-defaults -h127.0.0.1 -P$PGPORT -u{user} "
    "{database} -e 'CREATE OR REPLACE TABLE t (id INT)'",
    "redis": "redis-cli -p $PGPORT -a '{password}' SET t 1 | grep -x OK",
}


@pytest.mark.parametrize("kind", LOGIN_COMMANDS)
def test_server_accepts_the_declared_login(tmp_path, monkeypatch, kind):
    workshop = Workshop(tmp_path)
    root = workshop.root
    for module in (databases, redis):
        monkeypatch.setattr(module, "ROOT", root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    archives = build_server(kind, "debian" if kind == "mariadb" else "conda")
    package = install_archives(archives, root, workshop.keys)
    runner = create_runner(root, kind, package)
    if get_unprivileged_prefix():  # MariaDB compares the user with the owner of the client.
        runner = replace(runner, account=replace(runner.account, user="nobody"))
    administrator = "root" if kind == "mariadb" else "postgres"
    logins = [("a", "b", ""), ("My-shop", "shop_prod", "own"), (administrator, "postgres", None)]

    def can_write(login, password):
        names = {"user": login.user, "database": login.database, "password": password}
        return runner.try_run("sh", "-c", LOGIN_COMMANDS[kind].format(**names)).ok

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        run_svc(root, "load", str(package.ident), "--wait=120")
        for version, (user, database, literal) in enumerate(logins, 1):
            login = ServerLogin(
                user="" if kind == "redis" else user, database=database, literal=literal
            )
            config = f'{BACKING_SERVICES[kind].password_key} = "generated"\n'
            host.apply(f"{kind}.default", version, config + dumps({TABLE: login.to_table()}))
            password = "generated" if literal is None else literal
            until(
                f"{login} works",
                lambda login=login, password=password: (
                    can_write(login, password) and not (password and can_write(login, "wrong"))
                ),
                interval_s=0.5,
            )
            if version == 2:
                until("the server has a password", partial(can_write, login, password))


CLIENTS = {
    "postgresql": "PGPASSWORD=secret psql -XAtw -h127.0.0.1 -U{user} -d{database} -c '{sql}'",
    "mariadb": "MYSQL_PWD=secret mariadb --no-defaults -h127.0.0.1 -P$PGPORT -u{user} {database} "
    "-e '{sql}'",
}
CREATE_BY_HAND = {
    "postgresql": "psql -Upostgres -c \"CREATE USER manual PASSWORD 'secret'\"",
    "mariadb": 'mariadb --no-defaults --socket=tables/mariadb.sock --user="$(id -un)" '
    "-e \"GRANT SELECT ON app.* TO manual IDENTIFIED BY 'secret'\"",
}


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_deleted_account_loses_its_login_and_keeps_its_data(tmp_path, monkeypatch, kind):
    workshop = Workshop(tmp_path)
    root = workshop.root
    monkeypatch.setattr(databases, "ROOT", root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    package = install_archives(build_server(kind, "debian"), root, workshop.keys)
    runner = create_runner(root, kind, package)

    def can_run(user, database, sql="SELECT 1"):
        command = CLIENTS[kind].format(user=user, database=database, sql=sql)
        return runner.try_run("sh", "-c", command).ok

    def apply(*names, **tables):
        accounts = {name: {"password": "secret"} for name in names}
        body = dumps({"accounts": accounts, **tables}).encode()
        host.send_command("config apply", group=f"{kind}.default", body=body, replace=True)

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        run_svc(root, "load", str(package.ident), "--wait=120")
        apply("app", "shop", application={"user": "project", "database": "store"})
        until("the accounts exist", partial(can_run, "project", "store"), interval_s=0.5)
        assert can_run("shop", "shop", "CREATE TABLE orders (id INT)")
        assert runner.try_run("sh", "-c", CREATE_BY_HAND[kind]).ok

        apply("app")
        until("shop has no login", lambda: not can_run("shop", "shop"), interval_s=0.5)
        assert not can_run("project", "store")
        assert can_run("app", "app")
        assert can_run("manual", "app")

        apply("shop")
        until("shop has its data", partial(can_run, "shop", "shop", "SELECT * FROM orders"))
        apply()
        until("the last account has no login", lambda: not can_run("shop", "shop"), interval_s=0.5)


@pytest.mark.parametrize("kind", CLIENTS)
def test_an_account_with_a_database_is_its_only_user(tmp_path, monkeypatch, kind):
    workshop = Workshop(tmp_path)
    root = workshop.root
    monkeypatch.setattr(databases, "ROOT", root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    package = install_archives(build_server(kind, "debian"), root, workshop.keys)
    runner = create_runner(root, kind, package)
    versions = count(1)

    def can_run(user, database, sql="SELECT 1"):
        command = CLIENTS[kind].format(user=user, database=database, sql=sql)
        return runner.try_run("sh", "-c", command).ok

    def apply(accounts, **tables):
        """Apply the accounts, and wait for a login that the server's script creates last."""
        version = next(versions)
        accounts = {**accounts, f"z{version}": {"database": f"z{version}"}}
        logins = {name: {**keys, "password": "secret"} for name, keys in accounts.items()}
        host.apply(f"{kind}.default", version, dumps({"accounts": logins, **tables}))
        until("the accounts exist", partial(can_run, f"z{version}", f"z{version}"), interval_s=0.5)

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        run_svc(root, "load", str(package.ident), "--wait=120")
        pid = host.service_status(kind)["pid"]
        apply({"old": {}, "plain": {}})
        assert can_run("old", "old", "CREATE TABLE kept (id INT)")
        accounts = {
            "old": {"database": "old"},
            "plain": {},
            "1-My.shop": {"database": "Shop_1.a-b"},
            "second": {"role": "1-My.shop"},
            "similar": {"database": "Shopx1.a-b"},
        }
        apply(accounts)
        assert can_run("old", "old", "SELECT * FROM kept")
        assert can_run("1-My.shop", "Shop_1.a-b", "CREATE TABLE orders (id INT)")
        assert not can_run("1-My.shop", "1-My.shop")
        users = {"old": {"old"}, "Shop_1.a-b": {"1-My.shop", "second"}, "Shopx1.a-b": {"similar"}}
        for database, expected in users.items():
            assert {user for user in accounts if can_run(user, database)} == expected
        assert can_run("second", "Shop_1.a-b", "SELECT * FROM orders")
        assert "did not get" not in str(host.service_status(kind))

        # No kind of login takes over a database, and a login loses that of its former role.
        accounts |= {"second": {"role": "old"}, "late": {"database": "plain"}}
        accounts |= {"app": {}, "Shop_1.a-b": {}, "third": {"role": "Shop_1.a-b"}}
        apply(accounts, application={"user": "project", "database": "Shop_1.a-b"})
        until("the role has changed", partial(can_run, "second", "old"), interval_s=0.5)
        assert [user for user in (*accounts, "project") if can_run(user, "Shop_1.a-b")] == [
            "1-My.shop"
        ]
        assert not can_run("late", "plain", "CREATE TABLE taken (id INT)")
        assert can_run("plain", "plain", "CREATE TABLE mine (id INT)")
        until(
            "the health check reports the conflict",
            lambda: "late did not get the database plain" in str(host.service_status(kind)),
            interval_s=0.5,
        )
        assert host.service_status(kind)["pid"] == pid


def read_data(root, name):
    return {path: path.stat().st_mtime_ns for path in (root.service(name) / "data").rglob("*")}


def run_svc(root, *arguments, check=True):
    result = stead("svc", *arguments, env={"STEAD_ROOT": str(root.path)})
    assert result.code == 0 or not check, result.err
    return result.out
