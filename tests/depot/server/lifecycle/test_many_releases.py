"""Tests that bulk channel operations scale linearly, because they block all other writes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import approval, history
from depot.server.lifecycle.approval import ChannelRules
from depot.server.storage.locations import StorageLocations
from depot.server.store import open_store
from tests.support.depot.large_depot import insert_packages

Change = Callable[[SqliteWriter], object]
PROGRESS_INTERVAL = 100  # SQLite VM instructions between progress callbacks


def promote_all(writer: SqliteWriter) -> object:
    return writer.promote_all(
        writer.require_channel("acme", "stable"), writer.require_channel("acme", "next")
    )


def approve_all(writer: SqliteWriter) -> object:
    stable, next_channel = (writer.require_channel("acme", name) for name in ("stable", "next"))
    return approval.approve(
        writer, next_channel, writer.reader.list_channel_packages(stable), lambda _package: True
    )


def revert(writer: SqliteWriter) -> object:
    return history.revert(writer, "acme", "next", to=None)


async def measure_cost(directory: Path, count: int, setup: Change, change: Change) -> int:
    """Return the number of SQLite progress callbacks for a change to `count` packages."""
    store, ticks = open_store(directory / str(count), StorageLocations()), []

    def run_measured(writer: SqliteWriter) -> None:
        writer._connection.set_progress_handler(lambda: ticks.append(1), PROGRESS_INTERVAL)
        try:
            change(writer)
        finally:
            writer._connection.set_progress_handler(None, 0)

    def prepare(writer: SqliteWriter) -> None:
        owner = writer.ensure_account("ada").id
        writer.add_origin("acme", owner)
        writer.add_channel("acme", "next", owner)
        insert_packages(writer, owner, count)
        setup(writer)

    try:
        await store.write(prepare, by="ada")
        await store.write(run_measured, by="ada")
    finally:
        await store.close()
    return len(ticks)


def require_two_approvals(writer: SqliteWriter) -> None:
    approval.set_rules(writer, "acme", "next", ChannelRules(required_approvals=2))


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("setup", "change"),
    [(lambda _: None, promote_all), (require_two_approvals, approve_all), (promote_all, revert)],
)
async def test_bulk_operation_cost_grows_linearly(
    tmp_path: Path, setup: Change, change: Change
) -> None:
    small_cost, large_cost = [
        await measure_cost(tmp_path, count, setup, change) for count in (100, 400)
    ]
    # Four times as many packages cost 4 times as much if growth is linear, and 16 if quadratic.
    assert large_cost < 5 * small_cost
