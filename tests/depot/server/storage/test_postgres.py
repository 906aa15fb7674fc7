"""Tests for a PostgreSQL catalog with several depot servers and lost connections.

See test_catalog.py for the behavior that it shares with SQLite.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from depot.server.database import audit
from depot.server.database.catalog import ChannelPackage, Package
from depot.server.database.sqlite_writer import SqliteWriter
from hart.ident import Ident
from steadlib.errors import ConflictError, UnavailableError, UsageError
from steadlib.limits import CHANNEL_WAIT_MAX_S
from tests.support.depot.artifacts import artifact
from tests.support.depot.catalog import CatalogDriver, make_metadata, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


@asynccontextmanager
async def two_servers(catalog_url: str) -> AsyncIterator[tuple[CatalogDriver, CatalogDriver]]:
    """Open the same catalog twice concurrently, as two servers would."""
    opened = await asyncio.gather(
        *(asyncio.to_thread(open_postgres, catalog_url) for _ in range(2))
    )
    one, other = map(CatalogDriver, opened)
    try:
        await one.start()
        other.alice = one.alice
        yield one, other
    finally:
        for catalog in opened:
            await catalog.close()


async def is_audit_log_intact(driver: CatalogDriver) -> bool:
    rows = await driver.catalog.read(
        lambda reader: reader.list_audit_entries(after=0, count=10_000)
    )
    return (
        audit.find_first_break(
            rows, await driver.catalog.read(lambda reader: reader.get_audit_head())
        )
        is None
    )


async def test_exactly_one_of_several_concurrent_writes_wins(catalog_url: str) -> None:

    def make_demotion(package: Package) -> Any:
        return lambda writer: writer.demote(writer.require_channel("acme", "rc"), package)

    async with two_servers(catalog_url) as servers:
        for number in range(20):
            text = f"acme/web/1.{number}/20260101000000"
            # Each of the two servers tries three uploads, so five of the six must conflict.
            uploads = [
                server.publish(text, checksum=f"{index:064}")
                for index, server in enumerate(servers * 3)
            ]
            outcomes = await asyncio.gather(*uploads, return_exceptions=True)
            (archive,) = (outcome for outcome in outcomes if isinstance(outcome, Package))
            assert sum(isinstance(outcome, ConflictError) for outcome in outcomes) == 5
            # A promotion or demotion returns True only if it changed the channel.
            assert sorted(
                await asyncio.gather(*(server.promote(archive, "rc") for server in servers * 2))
            ) == [False, False, False, True]
            assert sorted(
                await asyncio.gather(*(server.change(make_demotion(archive)) for server in servers))
            ) == [False, True]
        assert await is_audit_log_intact(servers[0])


async def test_catalog_reconnects_after_losing_all_connections(
    catalog_url: str, postgres: Database
) -> None:
    async with two_servers(catalog_url) as (one, other):
        for number in range(3):
            await one.publish(f"acme/web/1.{number}/20260101000000")
            await asyncio.to_thread(postgres.disconnect)
            assert await other.latest("acme/web") == f"acme/web/1.{number}/20260101000000"
        assert await is_audit_log_intact(one)


async def test_after_a_failover_the_new_primary_is_used(catalog_url: str) -> None:
    """The old primary is now a standby.

    Its connections stay open, but are read-only and may lag.
    """

    def get_backend_pid(reader: Any) -> Any:
        return reader.fetch_one("SELECT pg_backend_pid() AS pid")["pid"]

    async with two_servers(catalog_url) as (one, _other):
        before = [await one.catalog.read(get_backend_pid) for _ in range(20)]
        await one.change(
            lambda writer: writer.execute("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY")
        )
        await one.publish("acme/web/1.0/20260101000000")
        # The rejected write made the catalog replace all its connections, including the readers'.
        assert not {await one.catalog.read(get_backend_pid) for _ in range(20)} & set(before)


async def test_lock_timeout_is_a_recoverable_error(
    catalog_url: str, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another server may have stalled in the middle of a transaction."""
    import psycopg

    # The timeout must be long enough to create the tables.
    monkeypatch.setattr("depot.server.storage.postgres.SETTINGS", "SET lock_timeout = '3s'")
    async with two_servers(catalog_url) as (one, _other):
        with psycopg.connect(catalog_url) as stopped:
            stopped.execute("SELECT seq FROM audit_head FOR UPDATE")
            for number in range(2):
                with pytest.raises(UnavailableError, match="lock timeout"):
                    await one.publish(f"acme/web/1.{number}/20260101000000")
            stopped.rollback()
        await one.publish("acme/web/1.0/20260101000000")
        assert await is_audit_log_intact(one)


@pytest.mark.parametrize("committed", [False, True])
async def test_write_is_applied_once_when_the_connection_drops_at_commit(
    catalog_url: str, monkeypatch: pytest.MonkeyPatch, committed: bool
) -> None:
    """The outcome of the commit is unknown, so the catalog checks the audit log."""
    import psycopg

    from depot.server.storage.postgres_connection import PostgresConnection

    execute, lost = PostgresConnection.execute, []

    def drop_at_commit(connection: PostgresConnection, statement: str, params: Any = ()) -> Any:
        if statement != "COMMIT" or lost:
            return execute(connection, statement, params)
        lost.append(statement)
        if committed:
            execute(connection, statement)
        connection.close()
        raise psycopg.OperationalError("the connection was lost")

    async with two_servers(catalog_url) as (one, _other):
        monkeypatch.setattr(PostgresConnection, "execute", drop_at_commit)
        package = await one.publish("acme/web/1.0/20260101000000")
        assert lost
        assert package.channels == ("unstable",)
        actions = [
            entry.action
            for entry, _ in await one.catalog.read(
                lambda reader: reader.list_audit_entries(after=0, count=100)
            )
        ]
        assert actions.count("package.publish") == 1
        assert await is_audit_log_intact(one)


async def test_in_doubt_commit_is_resolved_after_reconnecting(
    catalog_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the depot returned an error, the client's retry would conflict with its first request."""
    import psycopg

    from depot.server.storage.postgres_connection import PostgresConnection

    execute, connect, refused = PostgresConnection.execute, PostgresConnection.__init__, list[str]()

    def drop_at_commit(connection: PostgresConnection, statement: str, params: Any = ()) -> Any:
        result = execute(connection, statement, params)
        if statement == "COMMIT" and not refused:
            refused.append(statement)
            connection.close()
            raise psycopg.OperationalError("the connection was lost")
        return result

    def refuse_connection(connection: PostgresConnection, options: dict[str, Any]) -> None:
        if 0 < len(refused) < 4:
            refused.append("connect")
            raise psycopg.OperationalError("connection refused")
        connect(connection, options)

    async with two_servers(catalog_url) as (one, other):
        monkeypatch.setattr(PostgresConnection, "execute", drop_at_commit)
        monkeypatch.setattr(PostgresConnection, "__init__", refuse_connection)
        assert (await one.publish("acme/web/1.0/20260101000000")).channels == ("unstable",)
        # The list records the lost commit and three refused reconnects.
        assert len(refused) == 4
        assert await other.latest("acme/web") == "acme/web/1.0/20260101000000"
        assert await is_audit_log_intact(one)


async def test_server_is_notified_of_changes_by_another_server(
    catalog_url: str, postgres: Database
) -> None:
    """After a reconnect the notification is None, which means that anything may have changed."""
    async with two_servers(catalog_url) as (one, other):
        notifications: asyncio.Queue[Any] = asyncio.Queue()
        other.catalog.watch_changes(notifications.put_nowait)
        async with asyncio.timeout(20):
            # The first connection also produces None.
            assert await notifications.get() is None
            await one.publish("acme/web/1.0/20260101000000")
            assert await notifications.get() == {ChannelPackage("acme", "unstable", "web")}
            await asyncio.to_thread(postgres.disconnect)
            assert await notifications.get() is None


async def test_oversized_notification_invalidates_everything(catalog_url: str) -> None:
    async with two_servers(catalog_url) as (one, other):
        notifications: asyncio.Queue[Any] = asyncio.Queue()
        other.catalog.watch_changes(notifications.put_nowait)

        def add_many_packages(writer: SqliteWriter) -> None:
            for number in range(200):
                writer.add_package(
                    make_metadata(f"acme/{'long-name' * 5}{number}/1.0/20260101000000"),
                    one.alice.id,
                )

        async with asyncio.timeout(60):
            # None means that anything may have changed. The first one is caused by connecting.
            assert await notifications.get() is None
            await one.change(add_many_packages)
            assert await notifications.get() is None


async def test_change_on_another_server_wakes_long_polls(
    catalog_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from depot.server.storage import locations

    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: locations.StorageLocations(catalog_url)
    )
    async with running_depot(tmp_path / "one") as one, running_depot(tmp_path / "other") as other:
        token = await one.create_acme_origin()
        first, second = (
            artifact(tmp_path),
            artifact(tmp_path, Ident.parse("acme/web/2.0/20260102030405")),
        )
        assert (await one.upload(first, token)).status == 201
        path = "/depot/channels/acme/unstable/pkgs/web/latest"
        # This timeout expires before the long poll does, so only a notification passes the test.
        async with asyncio.timeout(CHANNEL_WAIT_MAX_S):
            assert (await other.request(path)).json["ident"]["version"] == "1.0"
            waiting = asyncio.ensure_future(
                other.request(
                    path,
                    query={
                        "wait": str(CHANNEL_WAIT_MAX_S),
                        "known": "/".join(ident_params(first.ident).values()),
                    },
                )
            )
            await until_async("the request is waiting", lambda: len(other.store.channel_watch))
            assert (await one.upload(second, token)).status == 201
            assert (await waiting).json["ident"]["version"] == "2.0"
            assert (await other.request(path)).json["ident"]["version"] == "2.0"


async def test_string_with_nul_matches_nothing(catalog_url: str) -> None:
    """PostgreSQL text cannot contain NUL, but a client can send it."""
    async with two_servers(catalog_url) as (one, _other):
        await one.publish("acme/web/1.0/20260101000000")
        assert await one.catalog.read(lambda reader: reader.list_channel_names("acme\0")) == []


async def test_unreachable_database_error_is_retryable_and_hides_the_password(
    tmp_path: Path,
) -> None:
    with pytest.raises(UnavailableError, match=r"postgresql://.*/depot") as caught:
        await asyncio.to_thread(open_postgres, f"postgresql://stead:secret@/depot?host={tmp_path}")
    assert caught.value.data["retry_after_s"]
    assert "secret" not in f"{caught.value} {caught.value.next}"


@pytest.mark.parametrize("secret", ["sec/ret", "123/45", "sec@ret", "%zz"])
async def test_url_with_an_unescaped_password_is_rejected(secret: str) -> None:
    """No part of the password may be used as a hostname or shown in the error."""
    with pytest.raises(UsageError) as refused:
        await asyncio.to_thread(open_postgres, f"postgresql://stead:{secret}@127.0.0.1/depot")
    assert not any(part in f"{refused.value}" for part in ("sec", "ret", "123", "45", "zz"))
