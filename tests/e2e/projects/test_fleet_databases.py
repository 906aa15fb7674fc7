"""`stead database` beside a fleet file, in which two services share a replicated PostgreSQL."""

import json
import os
import signal
import tomllib

import psycopg
import pytest

from hart.toml import dumps
from steadlib.errors import ServiceError, UsageError

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]

PLAN = """\
[package]
name = "web"
version = "1.0.0"
[service]
run = "exec sleep 9999"
[binds_optional]
postgresql = ["port"]
mariadb = ["port"]
"""
DEFAULTS = """\
[postgresql]
account = "Shop-1"
database = "Shop.db"
[mariadb]
account = "shop"
database = "store"
"""
FILE = """\
[fleet]
name = "shop"

[hosts]
"{0}" = ["db", "web"]
"{1}" = ["db", "single"]
"{2}" = ["db"]

[service.pg]
plan = "postgresql"
roles = ["db"]
topology = "leader"

[service.mariadb]
plan = "mariadb"
roles = ["single"]

[service.web]
plan = "./web"
roles = ["web"]
binds = ["postgresql:pg.default", "mariadb:mariadb.default"]
update.min_healthy_time = "1s"

[service.blog]
plan = "./web"
roles = ["web"]
binds = ["postgresql:pg.default"]
update.min_healthy_time = "1s"

[config."pg.default"]
listen = "*"
accounts.Shop-1.database = "Shop.db"
accounts.blog.database = "blog"

[config."mariadb.default"]
listen = "*"
accounts.shop.database = "store"

[config."blog.default"]
postgresql = {{ account = "blog", database = "blog" }}

[secret.replication]
keys = ["pg.default:replication_password"]
generate = true

[secret.shop]
keys = ["pg.default:accounts.Shop-1.password", "mariadb.default:accounts.shop.password"]
generate = true

[secret.blog]
keys = ["pg.default:accounts.blog.password"]
generate = true
"""
LIST_REACHABLE = """
SELECT datname FROM pg_database
WHERE has_database_privilege(oid, 'CONNECT') AND NOT datistemplate AND datname <> 'postgres'"""


def query(ann, service, sql, **options):
    arguments = ("database", "shell", "--service", service, "--", "-Atq")
    return ann.run(*arguments, stdin=sql, **options).stdout.split()


def query_through_tunnel(ann, service, sql):
    with ann.start("database", "tunnel", "--service", service, "--json") as process:
        try:
            text = ""
            for line in process.stdout:
                if (text := text + line).endswith("}\n"):
                    break
            with psycopg.connect(json.loads(text[text.index("{") :])["url"]) as client:
                return client.execute(sql).fetchall()
        finally:
            os.killpg(process.pid, signal.SIGINT)


def test_each_service_reaches_its_own_database_on_the_leader(lab, ann):
    hosts = lab.boot(3)
    ann.folder, ann.uses_cached_servers = ann.home / "shop", False  # Both plans are built.
    (ann.folder / "web").mkdir(parents=True)
    files = {"fleet.toml": FILE.format(*hosts), "web/plan.toml": PLAN, "web/default.toml": DEFAULTS}
    for name, text in files.items():
        (ann.folder / name).write_text(text)
    ann.git("init", "--quiet")
    ann.commit()
    ann.run("apply", "--yes")  # The fleet has only local backups.

    ann.run("database", "shell", code=UsageError.exit_code)
    query(ann, "web", "CREATE TABLE orders AS SELECT 1 AS id")
    query(ann, "blog", "CREATE TABLE posts AS SELECT 7 AS id")
    ann.run("database", "dump", "--service", "web", "web.dump")
    ann.run("lease", "step-down", "pg.default")
    query(ann, "web", "INSERT INTO orders VALUES (2)")

    (ann.folder / "bad.sql").write_text("CREATE TABLE t (id no_such_type);\n")
    importing = ("database", "import", "--service", "web", "--yes")
    ann.run(*importing, "bad.sql", code=ServiceError.exit_code)
    assert query(ann, "web", "SELECT count(*) FROM orders") == ["2"]
    ann.run(*importing, "web.dump")
    assert query_through_tunnel(ann, "web", "SELECT id FROM orders") == [(1,)]
    assert query(ann, "blog", "SELECT id FROM posts") == ["7"]
    assert query(ann, "blog", LIST_REACHABLE) == ["blog"]

    mariadb = ("--service", "web", "--server", "mariadb")
    ann.run("database", "shell", *mariadb, stdin="CREATE TABLE carts (id INT)")
    assert "CREATE TABLE `carts`" in ann.run("database", "dump", *mariadb, "-").stdout
    ann.run("status")

    # MariaDB returns to loopback in the edit that removes its only client.
    file = tomllib.loads(FILE.format(*hosts))
    del file["service"]["web"], file["config"]["mariadb.default"]
    file["secret"]["shop"]["keys"].remove("mariadb.default:accounts.shop.password")
    (ann.folder / "fleet.toml").write_text(dumps(file))
    ann.commit()
    ann.run("apply", "--yes")
