"""Tests of how a restore chooses its backup and its point in time.

A `Source` is a location with backups and, optionally, an archive of PostgreSQL's write-ahead log
(WAL). DUMP is a backup that includes a database dump, while HOURLY needs the WAL. A restore must
use the newest data that matches the request, and never substitute a different time.
"""

import pytest
from msgspec.structs import replace

from stead.project.backups.backup_catalog import Snapshot
from stead.project.backups.lineage import Lineage
from stead.project.backups.log_catalog import LogEntry, LogRange
from stead.project.restoring import choice
from stead.project.restoring.choice import Goal, Source
from stead.project.restoring.moments import LATEST, parse_at
from stead.project.restoring.releases import list_server_candidates
from steadlib.errors import ConflictError, NotFoundError

DUMP = Snapshot(id="dump", at=1000, sequence=1)
HOURLY = Snapshot(id="hourly", at=2000, sequence=2, needs_log=True)
HOST_LOST = {"is_move": True, "is_lost": True}


def make_wal_archive(since, until, generation=0):
    piece = LogEntry(chain=f"{since}-{until}", generation=generation, at=until, first=1, last=1)
    return [replace(piece, at=since, data_id="base"), piece]


def choose(*sources, **goal):
    """Return the choice for a restore.

    Its `database_moment` is the time to which the database returns, and `is_short` means that the
    WAL ends before the time that the backup needs.
    """
    return choice.choose(sources, Goal(service="shop", **goal))


@pytest.mark.parametrize(
    ("goal", "backup", "moment"),
    [
        # The default is the newest backup. After a host is lost, all later WAL is replayed too.
        ({}, HOURLY, 2000),
        (HOST_LOST, HOURLY, 3000),
        ({"at": LATEST}, HOURLY, 3000),
        ({"at": 1500.25}, DUMP, 1500.25),
        ({"at": 950}, DUMP, 950),  # No backup is this old, but the WAL covers the time.
        ({"backup_id": "dump", **HOST_LOST}, DUMP, 1000),
        ({"backup_id": "hourly", "at": 1500}, HOURLY, 1500),
    ],
)
def test_options_select_backup_and_point_in_time(goal, backup, moment):
    chosen = choose(
        Source(name="a", snapshots=[DUMP, HOURLY], log=make_wal_archive(900, 3000)), **goal
    )
    assert (chosen.backup, chosen.database_moment, chosen.is_short) == (backup, moment, False)


def test_wal_that_ends_during_long_dump_is_newer_than_dump():
    """A dump contains the data from its start (1000), and not from its end (2200)."""
    dump = Snapshot(id="dump", started_at=1000, at=2200)
    source = Source(name="a", snapshots=[dump], log=make_wal_archive(900, 1900))
    assert [choose(source, **goal).database_moment for goal in (HOST_LOST, {})] == [1900, 1000]


def test_a_wrong_clock_at_the_former_location_does_not_make_its_backup_the_newest():
    old = Snapshot(id="old", started_at=9000, at=9000, sequence=1, writer="a@9000")
    new = Snapshot(id="new", started_at=2000, at=2000, sequence=2, writer="a@2000")
    assert (
        choose(Source(name="a", snapshots=[old]), Source(name="b", snapshots=[new])).backup == new
    )


def test_remote_data_is_transferred_only_if_it_is_newer():
    far = Source(name="far", snapshots=[DUMP], log=make_wal_archive(900, 3000), needs_transfer=True)
    near = Source(name="near", snapshots=[DUMP], log=make_wal_archive(900, 2000))
    chosen = choose(far, near, at=LATEST)
    # Both sources have the backup, but only `far` has the newest WAL.
    assert (chosen.source, chosen.log.source) == (near, far)
    assert choose(far, near, at=1500).log.source is near


def test_streamed_wal_is_preferred_to_slightly_newer_bucket():
    """A host that streams the WAL also has commits from after its last recorded time."""
    bucket = Source(
        name="bucket", snapshots=[DUMP], log=make_wal_archive(900, 1003), is_remote=True
    )
    copy_host = Source(name="b", log=make_wal_archive(900, 995))
    assert choose(bucket, copy_host, **HOST_LOST).log.source is copy_host


def test_explicit_source_is_used_unless_latest_is_requested():
    named = Source(name="laptop", snapshots=[DUMP], is_named=True)
    host = Source(name="b", snapshots=[DUMP, HOURLY], log=make_wal_archive(900, 3000))
    assert choose(named, host, **HOST_LOST).database_moment == 1000
    assert choose(named, host, at=LATEST, **HOST_LOST).database_moment == 3000


def test_a_missing_log_is_replaced_by_the_dump_in_another_source():
    far = Source(name="far", snapshots=[DUMP, HOURLY], needs_transfer=True)
    chosen = choose(Source(name="near", snapshots=[HOURLY]), far)
    assert (chosen.source, chosen.earlier_dump) == (far, DUMP)


def test_an_earlier_base_backup_replaces_a_damaged_one():
    base, piece = make_wal_archive(900, 3000)
    source = Source(name="a", snapshots=[DUMP], log=[base, replace(base, at=2000), piece])
    first = choose(source, at=2500)
    second = choose(*choice.exclude([source], first, is_log=True), at=2500)
    assert (first.log.recovery.base.at, second.log.recovery.base.at) == (2000, 900)


@pytest.mark.parametrize(
    ("is_copy_host", "backup_id", "expected"),
    [(False, "", True), (True, "", False), (False, "dump", False)],
)
def test_unmaintained_source_may_be_outdated_if_main_source_is_unreadable(
    is_copy_host, backup_id, expected
):
    """A maintained source is one that Stead keeps up to date. Source a is unreadable.

    A backup that the user has named is never considered outdated.
    """
    sources = [
        Source(name="a", is_maintained=True),
        Source(name="b", snapshots=[DUMP], is_maintained=is_copy_host),
    ]
    goal = Goal(service="shop", backup_id=backup_id)
    assert choice.may_be_outdated(sources, goal, choice.choose(sources, goal), ["a"]) is expected


def test_dump_may_be_outdated_if_wal_is_unreadable():
    sources = [Source(name="bucket", snapshots=[DUMP], is_maintained=True, is_remote=True)]
    goal = Goal(service="shop", **HOST_LOST)
    assert choice.may_be_outdated(sources, goal, choice.choose(sources, goal), ["bucket"])


@pytest.mark.parametrize(("log", "moment"), [([], 1000), (make_wal_archive(900, 1500), 1500)])
def test_backup_with_missing_wal_is_chosen_but_flagged_as_short(log, moment):
    chosen = choose(Source(name="a", snapshots=[DUMP, HOURLY], log=log), **HOST_LOST)
    assert (chosen.backup, chosen.database_moment, chosen.is_short) == (HOURLY, moment, True)


@pytest.mark.parametrize("moment", [100, 1600, 3001])
def test_time_outside_archive_is_rejected_with_available_ranges(moment):
    source = Source(
        name="a", snapshots=[DUMP], log=make_wal_archive(900, 1500) + make_wal_archive(1700, 3000)
    )
    with pytest.raises(NotFoundError) as raised:
        choose(source, at=moment)
    assert raised.value.data["ranges"] == [[900, 1500], [1700, 3000]]


def test_both_printed_ends_of_a_range_are_inside_it():
    period = LogRange(generation=0, since=1_800_000_000.1234, until=1_800_000_060.9876)
    since, until = (parse_at(end, 2e9) for end in choice.describe_range(period).split(" to "))
    assert period.since <= since < until <= period.until


def test_without_postgresql_a_moment_selects_the_backup_before_it():
    source = Source(name="a", snapshots=[DUMP, Snapshot(id="later", at=2000, sequence=2)])
    assert choose(source, at=1999).backup == DUMP
    with pytest.raises(NotFoundError):
        choose(source, at=999)


def test_wal_without_own_backup_requires_known_initial_backup():
    """After a restore, the new generation of the data may have WAL but no backup yet."""
    source = Source(
        name="a", snapshots=[DUMP, HOURLY], log=make_wal_archive(4000, 5000, generation=7)
    )
    chosen = choose(source, known=Lineage(generation=7), first_backup="dump", **HOST_LOST)
    assert (chosen.backup, chosen.database_moment) == (DUMP, 5000)
    with pytest.raises(ConflictError):
        choose(source, **HOST_LOST)
    assert choose(source, backup_id="dump", at=LATEST, **HOST_LOST).database_moment == 5000


@pytest.mark.parametrize(
    ("kind", "saved", "expected"),
    [("postgresql", "18.1", "18.2"), ("postgresql", "16.4", "16.4"), ("redis", "16.4", "18.2")],
)
def test_only_postgresql_returns_to_the_major_version_of_the_backup(kind, saved, expected):
    release = f"shop/{kind}/{{}}/20260101000000".format
    candidates = list_server_candidates(
        kind, loaded=release("18.2"), recorded="", saved=release(saved)
    )
    assert candidates[0] == release(expected)


def test_a_leftover_is_not_outdated_if_every_source_is_readable():
    sources = [Source(name="a", is_maintained=True), Source(name="b", snapshots=[DUMP])]
    goal = Goal(service="shop")
    assert not choice.may_be_outdated(sources, goal, choice.choose(sources, goal), [])
