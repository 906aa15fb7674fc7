"""Tables in PostgreSQL: made once, completed by a later release, left alone where they are newer;
and the data of each released format.
"""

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
from tests.support.depot.catalog import Story, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.released.releases import HERE as RELEASED
from tests.support.released.releases import RELEASES
from tests.support.released.stored import StoredData, set_clock

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
ADDED = [*dialect.table_names("".join(schema.ADDED_TABLES.values()))]
TABLES = {*dialect.table_names(schema.TABLES), *ADDED}


def tables(postgres: Database, place: str) -> set[str]:
    return {
        row[0]
        for row in postgres.execute(
            f"SELECT tablename FROM pg_tables WHERE schemaname = '{schema_of(place)}'"
        )
    }


def schema_of(place: str) -> str:
    return place.rsplit("%3D", 1)[1]


async def earlier(place: str, postgres: Database) -> None:
    """A catalog with a package, without the tables that were added later."""
    catalog = await asyncio.to_thread(open_postgres, place)
    told = Story(catalog)
    await told.start()
    await told.publish("acme/web/1.0/20260101000000")
    await catalog.close()
    dropped = ", ".join(f"{schema_of(place)}.{name}" for name in ADDED)
    indexes = ", ".join(
        f"{schema_of(place)}.{name}"
        for name in ("packages_in_order", "packages_private", "audit_actions")
    )
    await asyncio.to_thread(postgres.execute, f"DROP TABLE {dropped}")
    await asyncio.to_thread(postgres.execute, f"DROP INDEX {indexes}")
    assert tables(postgres, place) == TABLES - set(ADDED)


async def test_both_kinds_of_catalog_have_the_same_tables(place: str, postgres: Database) -> None:
    """What a release adds later is made in both."""
    await (await asyncio.to_thread(open_postgres, place)).close()
    assert tables(postgres, place) == TABLES


async def test_an_earlier_catalog_is_completed_once_by_servers_that_start_together(
    place: str, postgres: Database
) -> None:
    """Its packages are there, and what follows from them is entered once."""
    await earlier(place, postgres)
    servers = await asyncio.gather(*(asyncio.to_thread(open_postgres, place) for _ in range(4)))
    try:
        assert tables(postgres, place) == TABLES
        for server in servers:
            assert await Story(server).latest("acme/web") == "acme/web/1.0/20260101000000"
            settings = await server.read(
                lambda reader: reader.fetch_all(
                    "SELECT origin, name, visibility FROM package_settings"
                )
            )
            assert [tuple(row) for row in settings] == [("acme", "web", "public")]
    finally:
        for server in servers:
            await server.close()


async def test_an_interrupted_upgrade_leaves_the_earlier_catalog(
    place: str, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection ends after the last statement; the next start makes all of it."""
    await earlier(place, postgres)
    end = "SELECT pg_terminate_backend(pg_backend_pid())"
    with monkeypatch.context() as patched:
        patched.setitem(schema.ADDED_TABLES, "interrupted", end)
        with pytest.raises(UnavailableError, match="terminating"):
            await asyncio.to_thread(open_postgres, place)
    assert tables(postgres, place) == TABLES - set(ADDED)
    await (await asyncio.to_thread(open_postgres, place)).close()
    assert tables(postgres, place) == TABLES


async def test_a_later_release_may_have_added_tables(place: str, postgres: Database) -> None:
    """They are ignored, so going back is possible."""
    await (await asyncio.to_thread(open_postgres, place)).close()
    await asyncio.to_thread(postgres.execute, f"CREATE TABLE {schema_of(place)}.later (x INTEGER)")
    again = await asyncio.to_thread(open_postgres, place)
    await Story(again).start()
    await again.close()
    assert tables(postgres, place) == TABLES | {"later"}


async def test_tables_of_another_program_or_with_a_new_meaning_are_left_alone(
    place: str, postgres: Database
) -> None:
    """As in SQLite."""
    name = schema_of(place)
    await asyncio.to_thread(postgres.execute, f"CREATE TABLE {name}.theirs (x INTEGER)")
    with pytest.raises(StorageError, match="another application"):
        await asyncio.to_thread(open_postgres, place)
    assert tables(postgres, place) == {"theirs"}
    await asyncio.to_thread(postgres.execute, f"DROP TABLE {name}.theirs")
    await earlier(place, postgres)
    await asyncio.to_thread(postgres.execute, f"UPDATE {name}.schema_version SET version = 99")
    with pytest.raises(StorageError, match="schema version 99") as refused:
        await asyncio.to_thread(open_postgres, place)
    assert refused.value.next == "upgrade Stead"
    assert tables(postgres, place) == TABLES - set(ADDED)


def rows(catalog: Path) -> dict[str, set[tuple[Any, ...]]]:
    """All that a release has stored, read without the code of this one."""
    with closing(sqlite3.connect(catalog)) as connection:
        names = connection.execute(
            "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
        ).fetchall()
        return {name: set(connection.execute(f"SELECT * FROM {name}")) for (name,) in names}


@pytest.fixture(params=RELEASES)
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[StoredData]:
    """Unpack the data of a release, and set the clock to the time of its recording."""
    data = StoredData(RELEASED / f"stored-{request.param}.toml", tmp_path)
    with set_clock(data.questions["recorded_at"]):
        yield data


async def test_released_data_moves_to_postgresql_completely(
    stored: StoredData, place: str, tmp_path: Path
) -> None:
    """Every row survives the migration, and the depot still passes the release's stored checks."""
    old, new = tmp_path / "sqlite-depot", tmp_path / "root/depot"
    new.rename(old)
    before = rows(old / "depot.sqlite")
    assert len(before["packages"]) >= 2
    assert before["audit"]

    done = await asyncio.to_thread(
        forked.stead, "depot", "migrate", str(old), str(new), "--catalog", place, "--json"
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["problems"] == []
    checked = await asyncio.to_thread(forked.stead, "depot", "verify", "--data", str(new))
    assert checked.returncode == 0, checked.stdout + checked.stderr

    async with running_depot(new) as depot:
        assert depot.store.catalog.shared
        for name, expected in before.items():
            migrated = await depot.store.read(
                lambda reader, name=name: reader.fetch_all(f"SELECT * FROM {name}")
            )
            assert set(map(tuple, migrated)) == expected, name

    with closing(stored.story):
        await asyncio.to_thread(stored.check_depot)
