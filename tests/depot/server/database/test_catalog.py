"""Tests for the catalog, the depot's metadata database.

The `storage` fixture runs each test on SQLite and PostgreSQL, unless it is marked ONLY_SQLITE.
"""

from __future__ import annotations

import asyncio
import os
import re
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from depot.server import access
from depot.server.access import Role, Scope
from depot.server.database import audit, schema
from depot.server.database.catalog import (
    ListingEntry,
    PackageQuery,
)
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter, build_search_words
from depot.server.storage import locations
from depot.server.storage.interfaces import Catalog
from depot.server.storage.sqlite import open_catalog
from hart.ident import VERSION, Ident
from hart.version import compare_versions
from steadlib.errors import ConflictError, StorageError
from tests.support.depot.catalog import ARM, LINUX, CatalogDriver, make_metadata, open_postgres
from tests.support.errors import raises_error

pytestmark = pytest.mark.usefixtures("storage")
ONLY_SQLITE = pytest.mark.parametrize("storage", ["sqlite"], indirect=True)


@asynccontextmanager
async def open_test_catalog(directory: Path) -> AsyncIterator[Catalog]:
    url = locations.load_locations(directory).catalog
    opened: Catalog = await (
        asyncio.to_thread(open_postgres, url)
        if url
        else asyncio.to_thread(open_catalog, directory / locations.CATALOG_FILE)
    )
    try:
        yield opened
    finally:
        await opened.close()


def release(number: int) -> str:
    return f"{20260101000000 + number}"


@asynccontextmanager
async def open_driver(directory: Path) -> AsyncIterator[CatalogDriver]:
    async with open_test_catalog(directory) as catalog:
        driver = CatalogDriver(catalog)
        await driver.start()
        yield driver


@pytest.mark.asyncio
async def test_new_origin_has_an_owner_and_two_channels_and_is_unique(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        origin = await driver.catalog.read(lambda reader: reader.get_origin("acme"))
        assert origin is not None
        assert (origin.owner, origin.visibility, origin.package_count) == ("alice", "public", 0)
        assert (
            await driver.catalog.read(lambda reader: reader.get_role(driver.alice.id, "acme"))
            is Role.OWNER
        )
        assert (
            await driver.catalog.read(lambda reader: reader.get_role(driver.alice.id, "evil"))
            is None
        )
        assert await driver.catalog.read(lambda reader: reader.list_channel_names("acme")) == [
            "stable",
            "unstable",
        ]
        with pytest.raises(ConflictError):
            await driver.change(lambda writer: writer.add_origin("acme", driver.alice.id))


@pytest.mark.asyncio
async def test_package_metadata_round_trips(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        package = await driver.publish(
            "acme/web/1.0/20260101000000", exposes=(80, 443), manifest="é\n"
        )
        reloaded = await driver.catalog.read(
            lambda reader: reader.get_package(package.ident, LINUX)
        )
        assert reloaded == package
        assert package.artifact == make_metadata(
            "acme/web/1.0/20260101000000", exposes=(80, 443), manifest="é\n"
        )
        assert package.channels == ("unstable",)


@pytest.mark.asyncio
async def test_ident_can_be_published_only_once_per_target(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        await driver.publish("acme/web/1.0/20260101000000")
        with pytest.raises(ConflictError):
            await driver.publish("acme/web/1.0/20260101000000", checksum="11" * 32)
        await driver.publish("acme/web/1.0/20260101000000", ARM)
        page = await driver.catalog.read(
            lambda reader: reader.list_packages(PackageQuery(origin="acme"), start=0, count=50)
        )
        assert [(row.platforms, row.channels) for row in page.rows] == [
            ((ARM, LINUX), ("unstable",))
        ]


@pytest.mark.asyncio
async def test_failed_transaction_leaves_no_row_or_audit_entry(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        before = await driver.catalog.read(lambda reader: reader.get_audit_head())

        def fail(writer: SqliteWriter) -> None:
            writer.add_package(make_metadata("acme/web/1.0/20260101000000"), driver.alice.id)
            raise ConflictError("it", "fails after its first half")

        with pytest.raises(ConflictError):
            await driver.change(fail)
        assert await driver.latest("acme/web") is None
        assert await driver.catalog.read(lambda reader: reader.get_audit_head()) == before


@pytest.mark.slow
@pytest.mark.asyncio
@given(
    versions=st.lists(
        st.text(st.sampled_from("019.-ab"), min_size=1, max_size=5).filter(VERSION.fullmatch),
        max_size=8,
    )
)
async def test_latest_is_ordered_by_version_then_release(
    tmp_path_factory: pytest.TempPathFactory, versions: list[str]
) -> None:
    """The order must agree with `hart.version` for any version string."""
    async with open_driver(tmp_path_factory.mktemp("catalog")) as driver:
        for number, version in enumerate(versions):
            await driver.publish(f"acme/web/{version}/{release(number)}")
        latest = await driver.latest("acme/web")
        if not versions:
            assert latest is None
            return
        assert latest is not None
        chosen = Ident.parse(latest)
        assert chosen.version is not None
        assert all(compare_versions(chosen.version, version) >= 0 for version in versions)
        # Among equivalent versions, such as 1 and 1.0, the release published last wins.
        equals = [
            number
            for number, version in enumerate(versions)
            if compare_versions(version, chosen.version) == 0
        ]
        assert chosen.release == release(max(equals))
        of_version = await driver.latest(f"acme/web/{versions[0]}")
        assert of_version == (
            f"acme/web/{versions[0]}/"
            f"{release(max(n for n, version in enumerate(versions) if version == versions[0]))}"
        )


@pytest.mark.asyncio
async def test_latest_in_a_channel_considers_only_promoted_releases_of_the_target(
    tmp_path: Path,
) -> None:
    async with open_driver(tmp_path) as driver:
        old = await driver.publish("acme/web/1.0/20260101000000")
        await driver.publish("acme/web/2.0/20260101000000")
        arm = await driver.publish("acme/web/3.0/20260101000000", ARM)
        for package in (old, arm):
            assert await driver.promote(package, "stable")
        assert await driver.latest("acme/web", "unstable") == "acme/web/2.0/20260101000000"
        assert await driver.latest("acme/web", "stable") == "acme/web/1.0/20260101000000"
        assert await driver.latest("acme/web", "stable", ARM) == "acme/web/3.0/20260101000000"
        assert await driver.latest("acme/web", "nowhere") is None
        assert await driver.latest("acme/other", "stable") is None


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_latest_is_one_index_lookup(tmp_path: Path) -> None:
    """SQLite must not sort or scan, so that the query stays fast with many packages."""
    async with open_driver(tmp_path) as driver:
        await driver.publish("acme/web/1.0/20260101000000")
        statements: list[str] = []

        def run_lookups(reader: SqliteReader) -> None:
            reader._connection.set_trace_callback(statements.append)  # type: ignore[attr-defined]
            for text in ("acme/web", "acme/web/1.0"):
                for channel in (None, "unstable"):
                    assert (
                        reader.get_latest_release(Ident.parse(text), LINUX, channel=channel)
                        is not None
                    )

        await driver.catalog.read(run_lookups)
        plans = [statement for statement in statements if "sort_key DESC" in statement]
        # There is one query for each combination of two idents and two channel filters.
        assert len(plans) == 4
        with sqlite3.connect(tmp_path / "depot.sqlite") as connection:
            for statement in plans:
                steps = [row[3] for row in connection.execute(f"EXPLAIN QUERY PLAN {statement}")]
                assert not any("SCAN" in step or "TEMP B-TREE" in step for step in steps), steps
        connection.close()


@pytest.mark.asyncio
async def test_promote_and_demote_are_idempotent(
    tmp_path: Path,
) -> None:
    """A repeated operation adds no audit entry."""
    async with open_driver(tmp_path) as driver:
        package = await driver.publish("acme/web/1.0/20260101000000")
        assert await driver.promote(package, "rc")
        head = await driver.catalog.read(lambda reader: reader.get_audit_head())
        assert not await driver.promote(package, "rc")
        assert await driver.catalog.read(lambda reader: reader.get_audit_head()) == head

        def demote(writer: SqliteWriter) -> bool:
            channel = writer.reader.get_channel("acme", "rc")
            assert channel is not None
            return writer.demote(channel, package)

        assert await driver.change(demote)
        assert not await driver.change(demote)
        assert await driver.latest("acme/web", "rc") is None
        assert await driver.latest("acme/web", "unstable") is not None


@pytest.mark.asyncio
async def test_whole_channels_move_in_one_transaction(tmp_path: Path) -> None:
    """`promote_all` adds the missing releases, and `demote_all` removes those of the source."""
    async with open_driver(tmp_path) as driver:
        one, two = (
            await driver.publish("acme/web/1.0/20260101000000"),
            await driver.publish("acme/db/1.0/20260101000000"),
        )
        for package in (one, two):
            await driver.promote(package, "rc")
        await driver.promote(one, "stable")

        def move(verb: str) -> int:
            def act(writer: SqliteWriter) -> int:
                source, target = (
                    writer.reader.get_channel("acme", "rc"),
                    writer.reader.get_channel("acme", "stable"),
                )
                assert source is not None
                assert target is not None
                return int(getattr(writer, verb)(source, target))

            return act  # type: ignore[return-value]

        # The result is the number of releases that changed. acme/web is already in `stable`.
        assert await driver.change(move("promote_all")) == 1
        assert await driver.catalog.read(
            lambda reader: [
                str(ident) for ident in reader.list_latest_idents("acme", "stable", LINUX)
            ]
        ) == [
            "acme/db/1.0/20260101000000",
            "acme/web/1.0/20260101000000",
        ]
        assert await driver.change(move("demote_all")) == 2
        assert (
            await driver.catalog.read(
                lambda reader: list(reader.list_latest_idents("acme", "stable", LINUX))
            )
            == []
        )


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_listing_all_packages_takes_at_most_two_queries(tmp_path: Path) -> None:
    """Anyone can request the list, and token checks share the same threads."""
    async with open_driver(tmp_path) as driver:
        for number in range(20):
            await driver.promote(await driver.publish(f"acme/web/1.0/{release(number)}"), "rc")
        await driver.publish(f"acme/web/1.0/{release(3)}", ARM)

        def list_all(reader: SqliteReader) -> tuple[list[ListingEntry], int]:
            statements: list[str] = []
            reader._connection.set_trace_callback(statements.append)  # type: ignore[attr-defined]
            page = reader.list_packages(PackageQuery(origin="acme"), start=0, count=10_000)
            reader._connection.set_trace_callback(None)  # type: ignore[attr-defined]
            return page.rows, len(statements)

        rows, count = await driver.catalog.read(list_all)
        assert [row.release for row in rows] == [release(number) for number in range(20)]
        assert (rows[3].platforms, rows[3].channels) == ((ARM, LINUX), ("rc", "unstable"))
        assert count <= 2


@pytest.mark.asyncio
async def test_deleting_a_channel_keeps_its_packages(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        package = await driver.publish("acme/web/1.0/20260101000000")
        await driver.promote(package, "rc")

        def delete(writer: SqliteWriter) -> None:
            channel = writer.reader.get_channel("acme", "rc")
            assert channel is not None
            writer.delete_channel(channel)

        await driver.change(delete)
        reloaded = await driver.catalog.read(
            lambda reader: reader.get_package(package.ident, LINUX)
        )
        assert reloaded is not None
        assert reloaded.channels == ("unstable",)


@pytest.mark.asyncio
async def test_lists_are_in_byte_order_and_paged_without_gaps(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        texts = [
            f"acme/{name}/{version}/{release(0)}"
            for name in ("Db", "web", "web-admin")
            for version in ("1.0", "1.9", "1.10")
        ]
        for text in texts:
            await driver.promote(await driver.publish(text), "rc")

        async def list_all_pages(query: PackageQuery, count: int = 2) -> list[str]:
            rows: list[str] = []
            while True:
                start = len(rows)
                page = await driver.catalog.read(
                    lambda reader, at=start: reader.list_packages(query, start=at, count=count)
                )
                rows += [
                    "/".join(filter(None, (row.origin, row.name, row.version, row.release)))
                    for row in page.rows
                ]
                if not page.rows:
                    assert page.total == len(rows)
                    return rows

        assert await list_all_pages(PackageQuery(origin="acme", newest_first=True)) == texts[::-1]
        assert await list_all_pages(PackageQuery(origin="acme", name="web")) == [
            text for text in texts if text.startswith("acme/web/")
        ]
        assert await list_all_pages(PackageQuery(origin="acme", name="web", version="1.1")) == []
        assert await list_all_pages(PackageQuery(origin="acme", name="web", version="1.10")) == [
            f"acme/web/1.10/{release(0)}"
        ]
        assert await list_all_pages(PackageQuery(origin="acme", channel="rc", name="Db")) == [
            text for text in texts if "Db" in text
        ]
        assert await list_all_pages(PackageQuery(origin="acme", channel="stable")) == []
        assert await list_all_pages(PackageQuery(origin="acme", distinct=True)) == [
            "acme/Db",
            "acme/web",
            "acme/web-admin",
        ]
        assert await list_all_pages(PackageQuery(search_terms=("admin",), distinct=True)) == [
            "acme/web-admin"
        ]


@ONLY_SQLITE
def test_search_words_include_origin_name_and_their_parts() -> None:
    """Hyphenated words are split as in Habitat Builder's search."""
    assert build_search_words("acme-corp", "Web-admin") == [
        "acme",
        "acme-corp",
        "admin",
        "corp",
        "web",
        "web-admin",
    ]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("terms", "names"),
    [
        (("we",), ["web", "web-admin"]),
        (("acme", "web"), ["web", "web-admin"]),
        (("acm", "web"), []),
        (("acme", "adm"), ["web-admin"]),
        (("%",), []),
        (("web-",), ["web-admin"]),
        (("eb",), []),
    ],
)
async def test_search_matches_whole_words_and_a_prefix_for_the_last_term(
    tmp_path: Path, terms: tuple[str, ...], names: list[str]
) -> None:
    """SQL LIKE wildcards have no special meaning."""
    async with open_driver(tmp_path) as driver:
        for name in ("web", "web-admin", "db"):
            await driver.publish(f"acme/{name}/1.0/{release(0)}")
        page = await driver.catalog.read(
            lambda reader: reader.list_packages(
                PackageQuery(search_terms=terms, distinct=True), start=0, count=50
            )
        )
        assert [row.name for row in page.rows] == names


@pytest.mark.asyncio
async def test_version_list_has_release_counts_and_the_latest_release(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        for text, target in (("1.0", LINUX), ("1.0", ARM), ("1.9", LINUX), ("1.10", LINUX)):
            await driver.publish(f"acme/web/{text}/{release(0)}", target)
        await driver.publish(f"acme/web/1.0/{release(1)}")
        rows = await driver.catalog.read(lambda reader: reader.list_versions("acme", "web"))
        assert [(row.version, row.release_count, row.latest, row.platforms) for row in rows] == [
            ("1.10", 1, release(0), (LINUX,)),
            ("1.9", 1, release(0), (LINUX,)),
            ("1.0", 2, release(1), (ARM, LINUX)),
        ]


@pytest.mark.asyncio
async def test_keys_are_kept_by_revision_and_never_replaced(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        for revision in ("20260101000000", "20260201000000"):
            await driver.change(
                lambda writer, at=revision: writer.add_key("acme", at, f"text {at}")
            )
        with pytest.raises(ConflictError):
            await driver.change(lambda writer: writer.add_key("acme", "20260101000000", "other"))
        assert await driver.catalog.read(lambda reader: reader.list_key_revisions("acme")) == [
            "20260201000000",
            "20260101000000",
        ]
        assert (
            await driver.catalog.read(
                lambda reader: reader.get_public_key("acme", "20260101000000")
            )
            == "text 20260101000000"
        )
        assert (
            await driver.catalog.read(
                lambda reader: reader.get_public_key("evil", "20260101000000")
            )
            is None
        )


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_token_is_found_by_its_public_id_until_it_is_revoked(tmp_path: Path) -> None:
    """The database stores only the token's digest."""
    async with open_driver(tmp_path) as driver:
        token = access.build_token(b"0123456789", bytes(range(32)))
        presented = access.parse_token(token)
        assert presented is not None
        scopes = (Scope.parse("publish:acme"), Scope.parse("read"))
        await driver.change(
            lambda writer: writer.add_token(driver.alice, presented, scopes, expires_us=5_000_000)
        )
        stored = await driver.catalog.read(lambda reader: reader.get_token(presented.public_id))
        assert stored is not None
        assert (stored.account, stored.scopes, stored.digest) == ("alice", scopes, presented.digest)
        assert await driver.change(lambda writer: writer.revoke_token(presented.public_id)) is True
        assert await driver.change(lambda writer: writer.revoke_token("nobody")) is False
        revoked = await driver.catalog.read(lambda reader: reader.get_token(presented.public_id))
        assert revoked is not None
        assert revoked.revoked_us is not None
    # The secret follows the prefix and the 16-character public ID.
    secret = token.removeprefix("stead_")[16:].encode()
    assert secret not in await asyncio.to_thread((tmp_path / "depot.sqlite").read_bytes)


@pytest.mark.asyncio
async def test_every_change_is_recorded_in_the_audit_log(tmp_path: Path) -> None:
    async with open_driver(tmp_path) as driver:
        package = await driver.publish("acme/web/1.0/20260101000000")
        await driver.promote(package, "stable")
        rows = await driver.catalog.read(
            lambda reader: reader.list_audit_entries(after=0, count=100)
        )
        assert [entry.action for entry, _ in rows] == [
            "account.create",
            "origin.create",
            "channel.create",
            "channel.create",
            "package.publish",
            "package.promote",
        ]
        assert {entry.account for entry, _ in rows} == {"alice"}
        head = await driver.catalog.read(lambda reader: reader.get_audit_head())
        assert audit.find_first_break(rows, head) is None


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_committed_data_survives_reopening(tmp_path: Path) -> None:
    """A clean shutdown leaves no write-ahead log."""
    async with open_driver(tmp_path) as driver:
        await driver.publish("acme/web/1.0/20260101000000")
    assert await asyncio.to_thread(os.listdir, tmp_path) == ["depot.sqlite"]
    async with open_test_catalog(tmp_path) as catalog:
        assert await CatalogDriver(catalog).latest("acme/web") == "acme/web/1.0/20260101000000"


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_the_file_is_written_with_full_durability(tmp_path: Path) -> None:
    """SQLite uses WAL, syncs every commit and enforces foreign keys. Readers cannot write."""
    async with open_driver(tmp_path) as driver:

        def read_pragma(name: str, session: object) -> object:
            return session._connection.execute(f"PRAGMA {name}").fetchone()[0]  # type: ignore[attr-defined]

        pragmas = ("journal_mode", "synchronous", "foreign_keys", "trusted_schema")
        values = await driver.change(lambda writer: [read_pragma(name, writer) for name in pragmas])
        # For `synchronous`, 2 means FULL.
        assert values == ["wal", 2, 1, 0]
        assert (
            await driver.catalog.read(lambda reader: read_pragma("wal_autocheckpoint", reader)) == 0
        )
        with pytest.raises(StorageError):
            await driver.catalog.read(
                lambda reader: reader._connection.execute("DELETE FROM audit")
            )  # type: ignore[attr-defined]


@pytest.mark.asyncio
async def test_open_transaction_is_invisible_and_does_not_block_readers(tmp_path: Path) -> None:
    import threading

    async with open_driver(tmp_path) as driver:
        begun, resume = threading.Event(), threading.Event()

        def slow(writer: SqliteWriter) -> None:
            writer.add_package(make_metadata("acme/web/1.0/20260101000000"), driver.alice.id)
            begun.set()
            assert resume.wait(20)

        change = asyncio.ensure_future(driver.change(slow))
        assert await asyncio.to_thread(begun.wait, 20)
        assert await driver.latest("acme/web") is None
        resume.set()
        await change
        assert await driver.latest("acme/web") is not None


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_damaged_catalog_is_refused_after_a_crash(tmp_path: Path) -> None:
    """A leftover write-ahead log indicates a crash and triggers a full integrity check."""
    path = tmp_path / "depot.sqlite"
    async with open_test_catalog(tmp_path) as opened:
        for number in range(60):
            await opened.write(
                lambda writer, number=number: writer.ensure_account(f"{number:090}"),
                by="x",
                at_us=1,
            )
    # Overwrite the last database page, and leave the header page intact.
    with path.open("r+b") as file:
        offset = file.seek(-4096, os.SEEK_END)
        file.write(b"\xff" * 4096)
    assert offset > 4096
    (tmp_path / "depot.sqlite-wal").touch()
    with raises_error("storage", reason="damaged"):
        await asyncio.to_thread(open_catalog, path)


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_newer_schema_is_refused(tmp_path: Path) -> None:
    async with open_test_catalog(tmp_path):
        pass
    with sqlite3.connect(tmp_path / "depot.sqlite") as connection:
        connection.execute("UPDATE schema_version SET version = 99")
    connection.close()
    with raises_error("storage", reason="schema_version"):
        await asyncio.to_thread(open_catalog, tmp_path / "depot.sqlite")


@ONLY_SQLITE
@pytest.mark.parametrize("content", [b"this is no database" * 100, b""])
def test_non_database_file_is_rejected_unless_empty(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "depot.sqlite"
    path.write_bytes(content)
    if content:
        with pytest.raises(StorageError):
            open_catalog(path)
        assert path.read_bytes() == content
        return
    asyncio.run(open_catalog(path).close())


@ONLY_SQLITE
def test_a_database_of_another_program_is_refused(tmp_path: Path) -> None:
    with sqlite3.connect(tmp_path / "depot.sqlite") as connection:
        connection.execute("CREATE TABLE theirs (x)")
    connection.close()
    with raises_error("storage", reason="foreign_database"):
        open_catalog(tmp_path / "depot.sqlite")


@ONLY_SQLITE
@pytest.mark.parametrize("table", re.findall(r"CREATE TABLE (\w+)", schema.TABLES))
def test_columns_reject_values_of_the_wrong_type(table: str) -> None:
    """This emulates STRICT tables, which need SQLite 3.37.

    LTS distributions have older versions.
    """
    value = {"TEXT": "a", "INTEGER": 1, "BLOB": b"a"}
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(schema.TABLES)
        columns = {row[1]: row[2] for row in connection.execute(f"PRAGMA table_info({table})")}
        insert = f"INSERT INTO {table} VALUES ({', '.join('?' * len(columns))})"
        for invalid in columns:
            # Give one column a value of the wrong type: text for a BLOB, and bytes otherwise.
            row = [
                value[kind] if name != invalid else "a" if kind == "BLOB" else b"a"
                for name, kind in columns.items()
            ]
            with pytest.raises(
                sqlite3.IntegrityError, match=r"CHECK constraint failed|datatype mismatch"
            ):
                connection.execute(insert, row)
        connection.execute(insert, [value[kind] for kind in columns.values()])


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_unsupported_schema_reports_the_required_sqlite_version(tmp_path: Path) -> None:
    """Stead's first release created STRICT tables, and a backup may be restored on an older
    host.
    """
    async with open_test_catalog(tmp_path):
        pass
    path = tmp_path / "depot.sqlite"
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA writable_schema = ON")
        connection.execute(
            "UPDATE sqlite_master SET sql = sql || ' STRICTEST' WHERE name = 'accounts'"
        )
        connection.commit()
    with pytest.raises(
        StorageError,
        match=rf"requires SQLite 3.37 or newer, but this Python has {sqlite3.sqlite_version}",
    ) as caught:
        await asyncio.to_thread(open_catalog, path)
    # An error's `next` is the suggested next step.
    assert "Python that has a newer SQLite" in caught.value.next


@ONLY_SQLITE
def test_old_sqlite_is_reported_before_any_file_is_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The user should not see an SQL syntax error instead."""
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 7, 17))
    with pytest.raises(StorageError, match=r"requires SQLite 3.24 or newer"):
        open_catalog(tmp_path / "depot.sqlite")
    assert list(tmp_path.iterdir()) == []


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_disk_failure_makes_the_catalog_read_only(tmp_path: Path) -> None:
    """After an I/O error the state on disk is unknown, so retrying is unsafe."""
    async with open_driver(tmp_path) as driver:
        failure = sqlite3.OperationalError("disk I/O error")
        failure.sqlite_errorcode = sqlite3.SQLITE_IOERR_FSYNC

        def fail(_writer: SqliteWriter) -> None:
            raise failure

        with pytest.raises(StorageError) as caught:
            await driver.change(fail)
        assert caught.value.data["disk_failed"] is True
        with raises_error("unavailable", thing="this depot"):
            await driver.publish("acme/web/1.0/20260101000000")
        assert await driver.catalog.read(lambda reader: reader.get_origin("acme")) is not None
