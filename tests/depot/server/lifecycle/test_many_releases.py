"""Changes of many releases at once: while one is made, the depot makes no other."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import approval, history
from depot.server.lifecycle.approval import ChannelRules
from depot.server.storage.locations import StorageLocations
from depot.server.store import open_store
from tests.support.depot.large_depot import fill

Change = Callable[[SqliteWriter], object]
STEPS = 100  # of SQLite's machine, between two calls


def promote_all(writer: SqliteWriter) -> object:
    return writer.promote_all(
        writer.require_channel("acme", "stable"), writer.require_channel("acme", "next")
    )


def approve_all(writer: SqliteWriter) -> object:
    stable, following = (writer.require_channel("acme", name) for name in ("stable", "next"))
    return approval.approve(
        writer, following, writer.reader.list_channel_packages(stable), lambda _package: True
    )


def revert(writer: SqliteWriter) -> object:
    return history.revert(writer, "acme", "next", None)


async def steps(directory: Path, count: int, before: Change, change: Change) -> int:
    """What a change of so many releases costs the catalog."""
    store, seen = open_store(directory / str(count), StorageLocations()), []

    def counted(writer: SqliteWriter) -> None:
        writer._connection.set_progress_handler(lambda: seen.append(1), STEPS)
        try:
            change(writer)
        finally:
            writer._connection.set_progress_handler(None, 0)

    def prepare(writer: SqliteWriter) -> None:
        owner = writer.ensure_account("ada").id
        writer.add_origin("acme", owner)
        writer.add_channel("acme", "next", owner)
        fill(writer, owner, count)
        before(writer)

    try:
        await store.write(prepare, by="ada")
        await store.write(counted, by="ada")
    finally:
        await store.close()
    return len(seen)


def demand_two(writer: SqliteWriter) -> None:
    approval.set_rules(writer, "acme", "next", ChannelRules(required_approvals=2))


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("before", "change"),
    [(lambda _: None, promote_all), (demand_two, approve_all), (promote_all, revert)],
)
async def test_four_times_the_releases_cost_four_times_as_much(
    tmp_path: Path, before: Change, change: Change
) -> None:
    """Not sixteen times."""
    few, many = [await steps(tmp_path, count, before, change) for count in (100, 400)]
    assert many < 5 * few
