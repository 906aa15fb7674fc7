"""End-to-end tests of `stead database` and of PostgreSQL extensions and version changes.

The test is a sequence of steps on one host. Each step is a function in this module.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import gzip
import json
import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress

import psycopg
import pytest

from steadlib.errors import ConflictError, FormatError, NotFoundError, ServiceError
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, format_host_options

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]
HOSTED_PROVIDER_DUMP = """\
SET transaction_timeout = 0;
CREATE SCHEMA heroku_ext;
CREATE EXTENSION IF NOT EXISTS pg_stat_statements WITH SCHEMA heroku_ext;
COMMENT ON EXTENSION pg_stat_statements IS 'statistics';
CREATE TABLE public.notes (id serial, embedding public.vector(2));
ALTER TABLE public.notes OWNER TO u8f3k;
COPY public.notes (embedding) FROM stdin;
[1,2]
\\.
GRANT ALL ON TABLE public.notes TO rds_superuser;
"""
COUNT = "SELECT count(*) FROM notes"
INSERT = "INSERT INTO notes (embedding) VALUES ('[3,4]')"
VERSION = "SELECT current_setting('server_version_num')::int / 10000"


def query(ann: Laptop, sql: str, *options: str) -> list[str]:
    return ann.run("database", "shell", *options, "--", "-Atq", stdin=sql).stdout.split()


@contextmanager
def open_tunnel(ann: Laptop) -> Iterator[str]:
    with ann.start("database", "tunnel", "--json") as process:
        try:
            text = ""
            for line in process.stdout:
                if (text := text + line).endswith("}\n"):
                    break
            yield json.loads(text)["url"]
        finally:
            os.killpg(process.pid, signal.SIGINT)


def deploy(ann: Laptop, host: str) -> None:
    ann.create("greeter", 'healthy-for = "1s"\ndatabase = "postgresql"\npostgresql-version = 17\n')
    ann.stead("up", *format_host_options([host]))
    assert query(ann, VERSION) == ["17"]


def add_extension(ann: Laptop) -> None:
    ann.commit("stead.toml", new='postgresql-extensions = ["vector"]\n')
    ann.stead("up", "--yes")
    with open_tunnel(ann) as url, psycopg.connect(url) as client:
        assert client.execute("SHOW is_superuser").fetchone() == ("off",)
        client.execute("CREATE EXTENSION IF NOT EXISTS vector")


def import_and_dump(ann: Laptop) -> None:
    """Check that dumps can be imported, and that an invalid dump leaves the data unchanged."""
    command = ("database", "import", "--yes")
    ann.stead("database", "import", "-", stdin=HOSTED_PROVIDER_DUMP, code=ConflictError.exit_code)
    ann.stead(*command, "-", stdin=HOSTED_PROVIDER_DUMP)
    with open_tunnel(ann) as url, psycopg.connect(url) as client:
        client.execute(f"{INSERT}; ALTER TABLE notes ADD title text")
    query(ann, "CREATE ROLE other; ALTER TABLE notes OWNER TO other", "--admin")
    for name in ("app.dump", "app.sql.gz"):
        ann.stead("database", "dump", str(ann.home / name))
        former_database = ann.json(*command, str(ann.home / name))["former_database"]
        query(ann, f"DROP DATABASE {former_database}; {INSERT}")
    for data, error in (
        # The first two dumps are truncated. The third switches to the superuser, and the fourth
        # never commits.
        ((ann.home / "app.dump").read_bytes()[:-20], ServiceError),
        (gzip.compress(HOSTED_PROVIDER_DUMP.encode())[:-4], FormatError),
        (f"{HOSTED_PROVIDER_DUMP}DO 'BEGIN SET ROLE postgres; END';".encode(), ServiceError),
        (f"BEGIN; {HOSTED_PROVIDER_DUMP}".encode(), ServiceError),
    ):
        (ann.home / "bad").write_bytes(data)
        ann.stead(*command, str(ann.home / "bad"), code=error.exit_code)
    # One imported row and three inserted ones remain. Renaming the database makes the next dump
    # fail, which must leave no file behind.
    assert query(ann, f"{COUNT}; \\c postgres\nALTER DATABASE app RENAME TO away", "--admin") == [
        "4"
    ]
    ann.stead("database", "dump", str(ann.home / "failed"), code=ServiceError.exit_code)
    assert not list(ann.home.glob("*failed*"))
    ann.stead(
        "database",
        "shell",
        "--admin",
        "postgres",
        stdin="ALTER DATABASE away RENAME TO app",
    )


def interrupt_upgrade(ann: Laptop) -> None:
    """Check that the old version still works after an upgrade is killed."""
    ann.commit("stead.toml", "version = 17", "version = 18")
    with ann.start("up", "--yes") as process:
        assert any("creating a backup" in line for line in process.stdout)
        os.killpg(process.pid, signal.SIGKILL)
    ann.commit("stead.toml", "version = 18", "version = 17")
    ann.stead("up")
    with open_tunnel(ann) as url, psycopg.connect(url) as client:
        assert client.execute(VERSION).fetchone() == (17,)


def fail_to_upgrade(ann: Laptop) -> None:
    """Check that a failed upgrade keeps the old version and its data."""
    ann.commit("stead.toml", "version = 17", "version = 99")
    ann.stead("up", "--yes", code=NotFoundError.exit_code)
    ann.commit("stead.toml", "version = 99", "version = 18")
    # The application fails with this value, so the confirmed upgrade is rolled back.
    ann.commit("habitat/default.toml", "fine", "bad mood")
    ann.stead("up", code=ConflictError.exit_code)
    ann.stead("up", "--yes", code=ServiceError.exit_code)
    assert query(ann, f"{VERSION}; {COUNT}") == ["17", "4"]
    ann.commit("habitat/default.toml", "bad mood", "fine")
    ann.stead("up", code=ConflictError.exit_code)  # The second attempt needs confirmation too.


def upgrade_during_writes(ann: Laptop) -> None:
    """Check that an upgrade loses no acknowledged write."""
    (count,) = map(int, query(ann, COUNT))
    with (
        open_tunnel(ann) as url,
        psycopg.connect(url, autocommit=True) as client,
        ThreadPoolExecutor() as pool,
    ):
        upgrade = pool.submit(ann.stead, "up", "--yes")
        with suppress(psycopg.OperationalError):
            while not wait([upgrade], timeout=0.1).done:
                client.execute(INSERT)
                count += 1
        upgrade.result()
    version, rows = map(int, query(ann, f"{VERSION}; {COUNT}"))
    assert version == 18
    assert rows in (count, count + 1)  # The last response may be lost.


def downgrade(ann: Laptop) -> None:
    (count,) = query(ann, f"{INSERT}; {COUNT}")
    ann.commit("stead.toml", "version = 18", "version = 17")
    ann.stead("up", "--yes")
    assert query(ann, f"{VERSION}; {COUNT}") == ["17", count]


def add_staging_with_postgis(ann: Laptop, host: str) -> None:
    staging = "--env=staging"
    settings = "postgresql-version = 16\npostgresql-extensions = []\n"
    (ann.folder / "habitat/config.schema.json").unlink()
    ann.commit("stead.toml", new=f"[environments.staging]\n{settings}")
    ann.commit("habitat/plan.toml", new='[binds_optional]\npostgresql = ["port"]\n')
    ann.commit(
        "habitat/default.toml", new='[postgresql]\npassword = ""\nserver_extensions = ["postgis"]\n'
    )
    ann.stead("up", staging, *format_host_options([host]))
    table = "CREATE TABLE places AS SELECT ST_Transform(ST_Point(1, 0, 4326), 3857) AS point"
    query(ann, f"CREATE EXTENSION IF NOT EXISTS postgis; {table}", staging)
    ann.stead("backup", "--test", staging)
    ann.stead("database", "dump", staging, str(ann.home / "places.dump"))
    ann.stead("database", "import", staging, "--yes", str(ann.home / "places.dump"))
    # One degree of longitude at the equator is 111,319 meters.
    assert query(ann, f"{VERSION}; SELECT ST_X(point)::int FROM places", staging) == [
        "16",
        "111319",
    ]
    assert query(ann, VERSION) == ["17"]


def test_postgresql_extensions_imports_and_version_changes(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    deploy(ann, host)
    add_extension(ann)
    import_and_dump(ann)
    interrupt_upgrade(ann)
    fail_to_upgrade(ann)
    upgrade_during_writes(ann)
    downgrade(ann)
    add_staging_with_postgis(ann, host)
