"""Tests of choosing the current data after a project has been restored or moved.

Each restore starts a new generation of the data. A host that was offline may still have backups and
a record (the stored project state) of an older generation, which must never be preferred. `Lineage`
holds what a command knows about the current generation.
"""

import pytest
from msgspec.structs import replace

from supervisor.backups.newest_backup import (
    LISTED_BACKUPS_MAX,
    Lineage,
    choose_backup,
    format_listing,
)
from supervisor.backups.retention import choose_expired
from supervisor.backups.snapshots import Snapshot
from supervisor.fleet.core.project_record import (
    Deployment,
    Member,
    Record,
    Restore,
    pick_newest_record,
)
from supervisor.model.backups.backup_state import DAY_S
from supervisor.model.backups.generations import choose_next_generation, format_generation
from tests.support.explanations import assert_mentions, raises_explained
from tests.support.time_zone import five_hours_behind_utc

NOW = 20_000 * DAY_S
RESTORE = Restore(id="shop-1", backup="1", release="shop/shop/1/1")
DEPLOYED = (Deployment(release=RESTORE.release),)
OLD_RECORD = Record(
    revision=900, hosts={"a": Member(login="root@a")}, data_host="a", deployments=DEPLOYED
)
NEW_RECORD = Record(
    revision=5,
    hosts={"b": Member(login="root@b")},
    data_host="b",
    generation=7,
    deployments=DEPLOYED,
)


def make_snapshots(history: str) -> list[Snapshot]:
    """Build backups from words such as `b7`, which is a backup by host b in generation 7."""
    return [
        Snapshot(id=str(number), at=NOW, sequence=number, writer=word[0], generation=int(word[1:]))
        for number, word in enumerate(history.split(), start=1)
    ]


@pytest.mark.parametrize(
    ("history", "lineage", "expected"),
    [
        ("a0 a0", Lineage(), "2"),
        ("a0 b7 a0 a0", Lineage(generation=7), "2"),
        ("a0 b7 a0", Lineage(), "2"),  # The hosts are new or outdated.
        ("a0 b7", Lineage(unreachable_hosts=["b"]), "2"),
        # Generation 7 has no backup yet. The newest one qualifies only if it was the one restored.
        ("a0 a0", Lineage(generation=7, base_backup="2"), "2"),
        ("a0 a0", Lineage(generation=7, base_backup="1"), None),
        ("a0 a0", Lineage(generation=7), None),
        ("a0 a0", Lineage(unreachable_hosts=["b"]), None),  # Host b may have newer data.
        ("a0 b7", Lineage(is_in_use=True), None),  # The checkout lists an abandoned host.
        ("a0 b0 a0", Lineage(), None),  # Host a wrote again after it was replaced.
        ("a0 b7 c0", Lineage(), None),  # An older version of Stead moved the data to c.
    ],
)
def test_the_default_is_the_newest_backup_of_the_current_generation(history, lineage, expected):
    """Backup IDs count from 1. An `expected` of None means that the user must name a backup."""
    snapshots = make_snapshots(history)
    # An explicit ID is always accepted. An empty ID asks for the default.
    assert choose_backup("shop", snapshots, "1", lineage).id == "1"
    if expected is None:
        with raises_explained("conflict", "shop", snapshots[-1].id):
            choose_backup("shop", snapshots, "", lineage)
    else:
        assert choose_backup("shop", snapshots, "", lineage).id == expected


@pytest.mark.parametrize(("history", "backup_id"), [("", ""), ("a0", "f")])
def test_a_missing_backup_is_not_found(history, backup_id):
    with raises_explained("not_found", backup_id or "shop", has_advice=False):
        choose_backup("shop", make_snapshots(history), backup_id, Lineage())


def test_backups_of_an_outdated_host_do_not_expire_the_current_ones():
    expired = choose_expired(make_snapshots("a0 b7 b7 a0 a0 a0 a0 a0 a0"), NOW)
    # Five backups are kept: both of generation 7, and the last three of generation 0.
    assert {snapshot.id for snapshot in expired} == {"1", "4", "5", "6"}


def test_new_generation_exceeds_known_ones_even_with_wrong_clock():
    """A generation number is the current time as YYYYMMDDhhmmss, unless a known one is higher."""
    assert choose_next_generation([0], NOW) == 20241004000000
    assert choose_next_generation([0, 20991231000000], NOW) == 20991231000001


def test_newer_generation_takes_precedence_over_higher_revision():
    assert pick_newest_record([OLD_RECORD, NEW_RECORD]) == NEW_RECORD


def test_record_of_abandoned_host_is_ignored_without_generation_numbers():
    current = replace(NEW_RECORD, generation=0, abandoned=("root@a",))
    assert pick_newest_record([OLD_RECORD, current]) == current


@five_hours_behind_utc()
def test_generations_do_not_depend_on_the_time_zone() -> None:
    assert format_generation(0) == 19700101000000


@pytest.mark.parametrize(
    ("history", "expected"), [("a0 a0 a0", "3"), ("a0 b7 b0", "2"), ("b7 c5", "1")]
)
def test_known_writers_and_older_generations_raise_no_doubt(history, expected):
    snapshots = make_snapshots(history)
    lineage = Lineage(generation=max(item.generation for item in snapshots), is_in_use=True)
    assert choose_backup("shop", snapshots, "", lineage).id == expected


@five_hours_behind_utc()
def test_an_error_lists_only_the_newest_backups():
    listing = format_listing(make_snapshots("x0 " + "b0 " * LISTED_BACKUPS_MAX))
    assert_mentions(listing, 2, "b", "2024-10-04T00:00:00Z")
    assert "x" not in listing
