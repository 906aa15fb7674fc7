"""Tests for creating and upgrading the PostgreSQL schema, and for migrating older SQLite data."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from depot.server.database import schema
from depot.server.storage import dialect
from steadlib.errors import StorageError, UnavailableError
from tests.support import forked
from tests.support.depot.catalog import CatalogDriver, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.released.releases import RECORDINGS_DIR as RELEASED
from tests.support.released.releases import RELEASES
from tests.support.released.stored import StoredData, set_clock

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
ADDED = [*dialect.table_names("".join(schema.ADDED_TABLES.values()))]
TABLES = {*dialect.table_names(schema.TABLES), *ADDED}


def list_tables(postgres: Database, catalog_url: str) -> set[str]:
    return {
        row[0]
        for row in postgres.execute(
            f"SELECT tablename FROM pg_tables WHERE schemaname = '{get_schema_name(catalog_url)}'"
        )
    }


def get_schema_name(catalog_url: str) -> str:
    # The URL ends with the schema name, after a percent-encoded "=".
    return catalog_url.rsplit("%3D", 1)[1]


async def create_old_catalog(catalog_url: str, postgres: Database) -> None:
    """Create a catalog that has one package and lacks the tables of later versions."""
    catalog = await asyncio.to_thread(open_postgres, catalog_url)
    driver = CatalogDriver(catalog)
    await driver.start()
    await driver.publish("acme/web/1.0/20260101000000")
    await catalog.close()
    dropped = ", ".join(f"{get_schema_name(catalog_url)}.{name}" for name in ADDED)
    indexes = ", ".join(
        f"{get_schema_name(catalog_url)}.{name}"
        for name in ("packages_in_order", "packages_private", "audit_actions")
    )
    await asyncio.to_thread(postgres.execute, f"DROP TABLE {dropped}")
    await asyncio.to_thread(postgres.execute, f"DROP INDEX {indexes}")
    assert list_tables(postgres, catalog_url) == TABLES - set(ADDED)


async def test_postgresql_has_the_same_tables_as_sqlite(
    catalog_url: str, postgres: Database
) -> None:
    await (await asyncio.to_thread(open_postgres, catalog_url)).close()
    assert list_tables(postgres, catalog_url) == TABLES


async def test_concurrent_servers_upgrade_an_old_catalog_once(
    catalog_url: str, postgres: Database
) -> None:
    """Existing packages are preserved, and their settings are backfilled once."""
    await create_old_catalog(catalog_url, postgres)
    servers = await asyncio.gather(
        *(asyncio.to_thread(open_postgres, catalog_url) for _ in range(4))
    )
    try:
        assert list_tables(postgres, catalog_url) == TABLES
        for server in servers:
            assert await CatalogDriver(server).latest("acme/web") == "acme/web/1.0/20260101000000"
            settings = await server.read(
                lambda reader: reader.fetch_all(
                    "SELECT origin, name, visibility FROM package_settings"
                )
            )
            assert [tuple(row) for row in settings] == [("acme", "web", "public")]
    finally:
        for server in servers:
            await server.close()


async def test_interrupted_upgrade_is_rolled_back(
    catalog_url: str, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection drops after the last statement. The next start repeats the whole upgrade."""
    await create_old_catalog(catalog_url, postgres)
    terminate = "SELECT pg_terminate_backend(pg_backend_pid())"
    with monkeypatch.context() as patched:
        patched.setitem(schema.ADDED_TABLES, "interrupted", terminate)
        with pytest.raises(UnavailableError, match="terminating"):
            await asyncio.to_thread(open_postgres, catalog_url)
    assert list_tables(postgres, catalog_url) == TABLES - set(ADDED)
    await (await asyncio.to_thread(open_postgres, catalog_url)).close()
    assert list_tables(postgres, catalog_url) == TABLES


async def test_tables_added_by_a_newer_version_are_ignored(
    catalog_url: str, postgres: Database
) -> None:
    """This makes a downgrade possible."""
    await (await asyncio.to_thread(open_postgres, catalog_url)).close()
    await asyncio.to_thread(
        postgres.execute, f"CREATE TABLE {get_schema_name(catalog_url)}.later (x INTEGER)"
    )
    reopened = await asyncio.to_thread(open_postgres, catalog_url)
    await CatalogDriver(reopened).start()
    await reopened.close()
    assert list_tables(postgres, catalog_url) == TABLES | {"later"}


async def test_foreign_or_incompatible_schema_is_rejected_unchanged(
    catalog_url: str, postgres: Database
) -> None:
    name = get_schema_name(catalog_url)
    await asyncio.to_thread(postgres.execute, f"CREATE TABLE {name}.theirs (x INTEGER)")
    with pytest.raises(StorageError, match="another application"):
        await asyncio.to_thread(open_postgres, catalog_url)
    assert list_tables(postgres, catalog_url) == {"theirs"}
    await asyncio.to_thread(postgres.execute, f"DROP TABLE {name}.theirs")
    await create_old_catalog(catalog_url, postgres)
    await asyncio.to_thread(postgres.execute, f"UPDATE {name}.schema_version SET version = 99")
    with pytest.raises(StorageError, match="schema version 99") as caught:
        await asyncio.to_thread(open_postgres, catalog_url)
    # An error's `next` is the suggested next step.
    assert caught.value.next == "upgrade Stead"
    assert list_tables(postgres, catalog_url) == TABLES - set(ADDED)


def dump_sqlite(catalog: Path) -> dict[str, set[tuple[Any, ...]]]:
    """Return all rows of an SQLite catalog, without using the current depot code."""
    with closing(sqlite3.connect(catalog)) as connection:
        names = connection.execute(
            "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
        ).fetchall()
        return {name: set(connection.execute(f"SELECT * FROM {name}")) for (name,) in names}


@pytest.fixture(params=RELEASES)
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[StoredData]:
    """Unpack the data of a release, and set the clock to the time of its recording."""
    data = StoredData(RELEASED / f"stored-{request.param}.toml", tmp_path)
    with set_clock(data.checks["recorded_at"]):
        yield data


async def test_released_data_moves_to_postgresql_completely(
    stored: StoredData, catalog_url: str, tmp_path: Path
) -> None:
    """Every row survives the migration, and the depot still passes the release's stored checks."""
    old, new = tmp_path / "sqlite-depot", tmp_path / "root/depot"
    new.rename(old)
    before = dump_sqlite(old / "depot.sqlite")
    assert len(before["packages"]) >= 2
    assert before["audit"]

    result = await asyncio.to_thread(
        forked.stead, "depot", "migrate", str(old), str(new), "--catalog", catalog_url, "--json"
    )
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout)["problems"] == []
    checked = await asyncio.to_thread(forked.stead, "depot", "verify", "--data", str(new))
    assert checked.returncode == 0, checked.stdout + checked.stderr

    async with running_depot(new) as depot:
        # Only a PostgreSQL catalog is `shared` between servers.
        assert depot.store.catalog.shared
        for name, expected in before.items():
            migrated = await depot.store.read(
                lambda reader, name=name: reader.fetch_all(f"SELECT * FROM {name}")
            )
            assert set(map(tuple, migrated)) == expected, name

    with closing(stored.scenario):
        await asyncio.to_thread(stored.check_depot)
