"""The catalog in PostgreSQL, with several servers and lost connections. What it has in common with
SQLite: test_catalog.py.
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
from tests.support.depot.catalog import Story, new, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import parts, running_depot
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


@asynccontextmanager
async def two(place: str) -> AsyncIterator[tuple[Story, Story]]:
    """Two servers with one catalog, opened at the same moment."""
    opened = await asyncio.gather(*(asyncio.to_thread(open_postgres, place) for _ in range(2)))
    one, other = map(Story, opened)
    try:
        await one.start()
        other.alice = one.alice
        yield one, other
    finally:
        for catalog in opened:
            await catalog.close()


async def intact(told: Story) -> bool:
    rows = await told.kept.read(lambda reader: reader.list_audit_entries(after=0, count=10_000))
    return (
        audit.find_first_break(rows, await told.kept.read(lambda reader: reader.get_audit_head()))
        is None
    )


async def test_two_servers_have_one_winner_each(place: str) -> None:
    """Of each publication, promotion and demotion, with an unbroken audit trail."""

    def demoting(package: Package) -> Any:
        return lambda writer: writer.demote(writer.require_channel("acme", "rc"), package)

    async with two(place) as servers:
        for number in range(20):
            text = f"acme/web/1.{number}/20260101000000"
            offers = [
                server.publish(text, checksum=f"{each:064}")
                for each, server in enumerate(servers * 3)
            ]
            outcomes = await asyncio.gather(*offers, return_exceptions=True)
            (made,) = (outcome for outcome in outcomes if isinstance(outcome, Package))
            assert sum(isinstance(outcome, ConflictError) for outcome in outcomes) == 5
            assert sorted(
                await asyncio.gather(*(server.promote(made, "rc") for server in servers * 2))
            ) == [False, False, False, True]
            assert sorted(
                await asyncio.gather(*(server.change(demoting(made)) for server in servers))
            ) == [False, True]
        assert await intact(servers[0])


async def test_a_restarted_database_is_used_again(place: str, postgres: Database) -> None:
    """Each query and change succeeds, although all connections were lost before it."""
    async with two(place) as (one, other):
        for number in range(3):
            await one.publish(f"acme/web/1.{number}/20260101000000")
            await asyncio.to_thread(postgres.disconnect)
            assert await other.latest("acme/web") == f"acme/web/1.{number}/20260101000000"
        assert await intact(one)


async def test_after_a_failover_the_new_primary_is_used(place: str) -> None:
    """The former one is a standby now: its connections are alive, and refuse changes. For queries
    it may be behind.
    """

    def backend(reader: Any) -> Any:
        return reader.fetch_one("SELECT pg_backend_pid() AS pid")["pid"]

    async with two(place) as (one, _other):
        before = [await one.kept.read(backend) for _ in range(20)]
        await one.change(
            lambda writer: writer.execute("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY")
        )
        await one.publish("acme/web/1.0/20260101000000")
        assert not {await one.kept.read(backend) for _ in range(20)} & set(before)


async def test_a_change_that_waits_too_long_is_503_and_the_next_one_succeeds(
    place: str, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another server may have stopped in the middle of a change."""
    import psycopg

    # the tables are created within it
    monkeypatch.setattr("depot.server.storage.postgres.SETTINGS", "SET lock_timeout = '3s'")
    async with two(place) as (one, _other):
        with psycopg.connect(place) as stopped:
            stopped.execute("SELECT seq FROM audit_head FOR UPDATE")
            for number in range(2):
                with pytest.raises(UnavailableError, match="lock timeout"):
                    await one.publish(f"acme/web/1.{number}/20260101000000")
            stopped.rollback()
        await one.publish("acme/web/1.0/20260101000000")
        assert await intact(one)


@pytest.mark.parametrize("committed", [False, True])
async def test_a_lost_commit_takes_place_once(
    place: str, monkeypatch: pytest.MonkeyPatch, committed: bool
) -> None:
    """Whether it succeeded is not known from the connection, so the audit trail decides."""
    import psycopg

    from depot.server.storage.postgres_connection import PostgresConnection

    execute, lost = PostgresConnection.execute, []

    def lose(connection: PostgresConnection, statement: str, params: Any = ()) -> Any:
        if statement != "COMMIT" or lost:
            return execute(connection, statement, params)
        lost.append(statement)
        if committed:
            execute(connection, statement)
        connection.close()
        raise psycopg.OperationalError("the connection was lost")

    async with two(place) as (one, _other):
        monkeypatch.setattr(PostgresConnection, "execute", lose)
        made = await one.publish("acme/web/1.0/20260101000000")
        assert lost
        assert made.channels == ("unstable",)
        actions = [
            entry.action
            for entry, _ in await one.kept.read(
                lambda reader: reader.list_audit_entries(after=0, count=100)
            )
        ]
        assert actions.count("package.publish") == 1
        assert await intact(one)


async def test_a_commit_in_doubt_is_settled_when_the_database_is_back(
    place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A refusal would be repeated, and would then be a conflict with the first request."""
    import psycopg

    from depot.server.storage.postgres_connection import PostgresConnection

    execute, connect, refused = PostgresConnection.execute, PostgresConnection.__init__, list[str]()

    def lose(connection: PostgresConnection, statement: str, params: Any = ()) -> Any:
        done = execute(connection, statement, params)
        if statement == "COMMIT" and not refused:
            refused.append(statement)
            connection.close()
            raise psycopg.OperationalError("the connection was lost")
        return done

    def away(connection: PostgresConnection, options: dict[str, Any]) -> None:
        if 0 < len(refused) < 4:
            refused.append("connect")
            raise psycopg.OperationalError("connection refused")
        connect(connection, options)

    async with two(place) as (one, other):
        monkeypatch.setattr(PostgresConnection, "execute", lose)
        monkeypatch.setattr(PostgresConnection, "__init__", away)
        assert (await one.publish("acme/web/1.0/20260101000000")).channels == ("unstable",)
        assert len(refused) == 4
        assert await other.latest("acme/web") == "acme/web/1.0/20260101000000"
        assert await intact(one)


async def test_a_server_hears_what_another_one_changes(place: str, postgres: Database) -> None:
    """Also after its connection was lost: then anything may have changed."""
    async with two(place) as (one, other):
        heard: asyncio.Queue[Any] = asyncio.Queue()
        other.kept.watch_changes(heard.put_nowait)
        async with asyncio.timeout(20):
            assert await heard.get() is None
            before = other.kept.change_count
            assert other.kept.change_count == before
            await one.publish("acme/web/1.0/20260101000000")
            assert await heard.get() == {ChannelPackage("acme", "unstable", "web")}
            assert other.kept.change_count != before
            await asyncio.to_thread(postgres.disconnect)
            assert await heard.get() is None


async def test_a_change_too_long_for_a_notification_is_heard(place: str) -> None:
    """As a change of anything."""
    async with two(place) as (one, other):
        heard: asyncio.Queue[Any] = asyncio.Queue()
        other.kept.watch_changes(heard.put_nowait)

        def many(writer: SqliteWriter) -> None:
            for number in range(200):
                writer.add_package(
                    new(f"acme/{'long-name' * 5}{number}/1.0/20260101000000"), one.alice.id
                )

        async with asyncio.timeout(60):
            assert await heard.get() is None
            await one.change(many)
            assert await heard.get() is None


async def test_a_stored_response_and_a_waiting_client_learn_of_another_server(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The same URL, asked of the server that did not make the change."""
    from depot.server.storage import locations

    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: locations.StorageLocations(place)
    )
    async with running_depot(tmp_path / "one") as one, running_depot(tmp_path / "other") as other:
        token = await one.acme()
        first, second = (
            artifact(tmp_path),
            artifact(tmp_path, Ident.parse("acme/web/2.0/20260102030405")),
        )
        assert (await one.upload(first, token)).status == 201
        path = "/depot/channels/acme/unstable/pkgs/web/latest"
        # This timeout expires before the long poll does, so only a notification passes the test.
        async with asyncio.timeout(CHANNEL_WAIT_MAX_S):
            for _ in range(3):  # from then on stored
                assert (await other.ask(path)).json["ident"]["version"] == "1.0"
            waiting = asyncio.ensure_future(
                other.ask(
                    path,
                    query={
                        "wait": str(CHANNEL_WAIT_MAX_S),
                        "known": "/".join(parts(first.ident).values()),
                    },
                )
            )
            await until_async("the request is waiting", lambda: len(other.store.channel_watch))
            assert (await one.upload(second, token)).status == 201
            assert (await waiting).json["ident"]["version"] == "2.0"
            assert (await other.ask(path)).json["ident"]["version"] == "2.0"


async def test_a_text_with_nul_finds_nothing(place: str) -> None:
    """PostgreSQL has none, and a client can send one."""
    async with two(place) as (one, _other):
        await one.publish("acme/web/1.0/20260101000000")
        assert await one.kept.read(lambda reader: reader.list_channel_names("acme\0")) == []


async def test_a_database_that_is_away_is_503_and_names_no_password(tmp_path: Path) -> None:
    """With a time to try again."""
    with pytest.raises(UnavailableError, match=r"postgresql://.*/depot") as caught:
        await asyncio.to_thread(open_postgres, f"postgresql://stead:secret@/depot?host={tmp_path}")
    assert caught.value.data["retry_after_s"]
    assert "secret" not in f"{caught.value} {caught.value.next}"


@pytest.mark.parametrize("secret", ["sec/ret", "123/45", "sec@ret", "%zz"])
async def test_a_password_that_hides_the_host_is_not_taken_for_it(secret: str) -> None:
    """Nothing is connected to, and no part of it is shown."""
    with pytest.raises(UsageError) as refused:
        await asyncio.to_thread(open_postgres, f"postgresql://stead:{secret}@127.0.0.1/depot")
    assert not any(part in f"{refused.value}" for part in ("sec", "ret", "123", "45", "zz"))
