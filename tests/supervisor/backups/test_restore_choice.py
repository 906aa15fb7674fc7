"""Tests of how a restore chooses its backup and its point in time.

A `Source` is a location with backups and, optionally, an archive of PostgreSQL's write-ahead log
(WAL). DUMP is a backup that includes a database dump, while HOURLY needs the WAL. A restore must
use the newest data that matches the request, and never substitute a different time.
"""

import pytest
from msgspec.structs import replace

from stead.hosts.restore_time import parse_at
from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups import restore_choice
from supervisor.backups.log_catalog import LogEntry, LogRange
from supervisor.backups.newest_backup import Lineage
from supervisor.backups.restore_choice import Goal, Source
from supervisor.backups.snapshots import LaterBackup, Snapshot
from supervisor.fleet.core.project_record import Restore
from supervisor.model.backups.generations import format_generation
from supervisor.model.backups.moments import LATEST
from tests.support.explanations import raises_explained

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
    return restore_choice.choose(sources, Goal(service="shop", **goal))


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


@pytest.mark.parametrize(
    ("goal", "changes", "later_id"),
    [
        ({"at": 1500}, {}, "hourly"),
        ({"at": 1500}, {"owner": "another host"}, "last"),
        ({"at": 1500}, {"generation": format_generation(1800)}, "last"),
        ({"at": 2200}, {}, "last"),
        ({"at": 2800}, {}, None),
        ({"at": 950}, {}, None),  # The chosen backup is itself after that moment.
        ({"at": 1500, "backup_id": "dump"}, {}, None),
        ({"at": LATEST}, {}, None),
        ({}, {}, None),
    ],
)
def test_the_next_backup_of_the_same_data_completes_the_files(goal, changes, later_id):
    snapshots = [DUMP, replace(HOURLY, **changes), Snapshot(id="last", at=2500, sequence=3)]
    chosen = choose(Source(name="a", snapshots=snapshots, log=make_wal_archive(900, 3000)), **goal)
    assert chosen.later == (later_id and LaterBackup(later_id, goal["at"]))


def test_a_source_with_the_next_backup_is_worth_a_transfer():
    near = Source(name="near", snapshots=[DUMP])
    far = Source(name="far", snapshots=[DUMP, HOURLY], needs_transfer=True)
    assert choose(near, far, at=1500).source == far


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
    since, until = (
        parse_at(end, 2e9) for end in restore_choice.describe_range(period).split(" to ")
    )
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
    ("log_end", "goal", "moment"),
    [
        (1050, {"is_move": True}, 1000),
        (1100, {"is_move": True}, 1000),
        (1101, {"is_move": True}, 1101),
        (1050, {"at": LATEST}, 1050),
        (980, HOST_LOST, 1000),
        (981, HOST_LOST, 981),
    ],
)
def test_the_end_of_the_log_is_used_only_if_it_is_newer_than_the_dump(log_end, goal, moment):
    source = Source(
        name="a",
        snapshots=[replace(DUMP, started_at=1000, at=1100)],
        log=make_wal_archive(900, log_end),
    )
    chosen = choose(source, **goal)
    assert (chosen.source, chosen.database_moment) == (source, moment)


@pytest.mark.parametrize(("log_end", "is_short"), [(1979, True), (1980, False), (2000, False)])
def test_a_backup_is_combined_with_the_log_of_another_source(log_end, is_short):
    backups = Source(name="a", snapshots=[DUMP, HOURLY, replace(DUMP, id="later", at=2001)])
    log = Source(name="b", log=make_wal_archive(900, log_end) + make_wal_archive(2500, 3000))
    chosen = choose(backups, log, backup_id="hourly")
    assert (chosen.source, chosen.backup, chosen.log.source) == (backups, HOURLY, log)
    assert (chosen.database_moment, chosen.is_short) == (log_end, is_short)


def test_a_repeated_restore_returns_to_the_same_moment():
    source = Source(name="a", snapshots=[DUMP], log=make_wal_archive(900, 3000))
    first = Restore(id="1", backup="dump", release="", moment=1500)
    goal = {"known": Lineage(generation=7, base_backup="dump"), "first_restore": first}
    assert choose(source, **goal) == choose(source, at=1500)
    assert choose(source, **goal, backup_id="dump").log is None
    assert choose(source, first_restore=first).log is None


@pytest.mark.parametrize(
    ("generations", "goal", "expected"),
    [
        ([7, 7, 7, 7], {}, "3"),
        ([0, 0, 0, 7], {}, "4"),
        ([0, 0, 0, 0], {}, "3"),
        ([0, 0, 0, 7], {"first_backup": "1", "known": Lineage(generation=7)}, "1"),
        ([0, 0, 0, 7], {"first_backup": "1"}, "4"),
        (
            [0, 0, 0, 7],
            {"first_backup": "1", "known": Lineage(generation=7, unreachable_hosts=["b"])},
            "4",
        ),
        ([0, 0, 0, 7], {"known": Lineage(generation=7)}, "4"),
        ([0, 0, 7, 7], {"first_backup": "1", "known": Lineage(generation=7)}, "3"),
    ],
)
def test_a_moment_gets_the_files_of_its_own_generation(generations, goal, expected):
    """Backup N was made at the time N."""
    snapshots = [
        Snapshot(id=str(at), at=at, generation=generation)
        for at, generation in enumerate(generations, start=1)
    ]
    source = Source(name="a", snapshots=snapshots, log=make_wal_archive(1, 9, generation=7))
    chosen = choose(source, at=3, **goal)
    assert (chosen.source, chosen.backup.id, chosen.generation) == (source, expected, 7)


@pytest.mark.parametrize(
    ("snapshots", "log", "goal", "facts"),
    [
        ([HOURLY], [], {}, ["hourly"]),
        ([HOURLY, replace(DUMP, id="other", generation=7)], [], {"backup_id": "hourly"}, ["other"]),
        ([DUMP, HOURLY], [], {"at": 2000, "backup_id": "dump"}, ["hourly"]),
        ([DUMP], [], {"at": 1501, "known": Lineage(generation=format_generation(1500))}, ["dump"]),
        (
            [DUMP],
            make_wal_archive(900, 3000),
            {"at": 1},
            ["dump", restore_choice.describe_range(LogRange(0, 900, 3000))],
        ),
    ],
)
def test_a_refusal_names_the_alternatives(snapshots, log, goal, facts):
    with raises_explained("not_found", *facts):
        choose(Source(name="a", snapshots=snapshots, log=log), **goal)


@pytest.mark.parametrize("goal", [{}, {"at": 1000}])
def test_a_log_without_any_backup_cannot_be_restored(goal):
    with raises_explained("not_found", "shop", has_advice=False):
        choose(Source(name="a", log=make_wal_archive(900, 3000)), **goal)


@pytest.mark.parametrize("goal", [{}, HOST_LOST])
def test_a_log_of_an_unknown_generation_makes_the_user_choose(goal):
    source = Source(name="a", snapshots=[DUMP], log=make_wal_archive(4000, 5000, generation=7))
    with raises_explained("conflict", "shop", "ID") as caught:
        choose(source, known=Lineage(generation=5, base_backup="dump"), **goal)
    assert ("--at latest" in caught.value.next) is bool(goal)


def test_a_copy_is_found_by_its_name_in_the_repository():
    copy = replace(DUMP, stored_id="12345678")
    assert choose(Source(name="a", snapshots=[HOURLY, copy]), backup_id="123456789").backup == copy


def test_backups_of_older_versions_are_ordered_by_their_locations_age():
    old, new = replace(DUMP, sequence=9, writer="b@1"), replace(DUMP, id="new", writer="a@2")
    assert restore_choice.list_snapshots([Source(name="a", snapshots=[new, old])]) == [old, new]


def test_a_base_backup_and_its_log_must_be_in_the_same_source():
    base, piece = make_wal_archive(900, 3000)
    with raises_explained("not_found"):
        choose(
            Source(name="a", snapshots=[DUMP], log=[base]), Source(name="b", log=[piece]), at=1500
        )
