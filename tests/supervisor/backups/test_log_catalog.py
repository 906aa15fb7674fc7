"""Tests of the restorable time ranges and the retention of a write-ahead log (WAL) archive.

An archive consists of base backups and of pieces, each of which holds a range of WAL segments. A
chain is a gapless stretch of WAL. Each restore starts a new generation of the data. A target time
of None means the end of the log.
"""

import random

import pytest

from steadlib.limits import GIB
from supervisor.backups.log_catalog import (
    LogEntry,
    LogRange,
    choose_recovery,
    find_former_piece,
    list_ranges,
)
from supervisor.backups.log_retention import RETENTION_S, SUPERSEDED_GRACE_S, choose_expired
from supervisor.backups.log_rules import Chain, Mark, Reading, ServerAddress, is_too_large
from supervisor.model.backups.backup_state import DAY_S


def make_piece(first, last, at, chain="a", **fields):
    """Return an entry for the WAL segments `first` to `last`, which reach the time `at`."""
    return LogEntry(chain=chain, first=first, last=last, at=at, lsn=int(at), **fields)


def make_base_backup(first, at, chain="a", **fields):
    """Return an entry for a base backup that starts in WAL segment `first` and ends at time
    `at`.
    """
    return make_piece(first, 0, at, chain, data_id="data", **fields)


def test_a_restore_uses_the_last_base_backup_and_only_the_pieces_that_it_needs():
    entries = [
        make_base_backup(1, at=10),
        make_piece(1, 5, at=50),
        make_base_backup(6, at=60),
        make_piece(5, 7, at=70),
    ]
    entries += [make_piece(5, 9, at=90), make_piece(9, 12, at=120)]
    recovery = choose_recovery(entries, at=65)
    assert (recovery.base, recovery.pieces) == (
        make_base_backup(6, at=60),
        [make_piece(5, 9, at=90)],
    )
    assert choose_recovery(entries, at=None).base == make_base_backup(6, at=60)
    assert list_ranges(entries) == [LogRange(generation=0, since=10, until=120)]
    assert [choose_recovery(entries, at) for at in (9, 121)] == [None, None]


def test_a_missing_piece_ends_the_range():
    """Consecutive pieces must share a segment, so the second one would have to start at 5."""
    entries = [make_base_backup(1, at=10), make_piece(1, 5, at=50), make_piece(6, 9, at=90)]
    assert list_ranges(entries) == [LogRange(generation=0, since=10, until=50)]


def test_a_base_backup_is_useless_until_the_log_has_passed_its_end():
    assert choose_recovery([make_base_backup(1, at=10), make_piece(1, 2, at=9)], at=None) is None


def test_older_generation_neither_fills_gap_nor_expires_newer_entries():
    newer = [
        make_base_backup(1, at=50, chain="b", generation=1),
        make_piece(1, 2, at=60, chain="b", generation=1),
    ]
    entries = [make_base_backup(1, at=10), make_piece(1, 9, at=90), *newer]
    assert choose_recovery(entries, at=70) is None
    assert choose_recovery(entries, at=None).generation == 1
    assert not choose_expired(entries, 100 * DAY_S, generation=0, needs_space=True)


@pytest.mark.parametrize("seed", range(3))
def test_retention_covers_whole_period_and_stays_bounded(seed):
    """For 20 days, a piece is saved every six hours and a base backup once a day."""
    rng, entries, first = random.Random(seed), [], 0
    for step in range(80):
        now = step * DAY_S / 4
        entries += [make_base_backup(step, now)] * (step % 4 == 0) + [
            make_piece(first, step + 1, now)
        ]
        first = rng.choice([first, step + 1])
        expired = choose_expired(entries, now, generation=0)
        entries = [entry for entry in entries if entry not in expired]
        (period,) = list_ranges(entries)
        assert now - RETENTION_S - DAY_S <= period.since <= max(0, now - RETENTION_S)
        assert period.until == now
    # Even when the disk is full, the last base backup and its WAL remain.
    while expired := choose_expired(entries, now + 100 * DAY_S, generation=0, needs_space=True):
        entries = [entry for entry in entries if entry not in expired]
    assert list_ranges(entries) == [LogRange(generation=0, since=19 * DAY_S, until=now)]


def test_time_is_restorable_only_after_wal_receiver_confirms_it():
    address = ServerAddress("", 5432, "")
    chain = Chain(id="a", place="", generation=0, identity="1", server=address, base=Mark(1, 1))
    protected = []
    # At each time, the server has written up to `lsn` and the receiver has up to `received`. Only
    # the oldest unconfirmed position is tracked: the one from time 10 is confirmed at time 30. At
    # time 40, the receiver has caught up.
    for at, lsn, received in ((10, 100, 90), (20, 200, 95), (30, 300, 250), (40, 300, 300)):
        chain = chain.with_reading(Reading(identity="1", mark=Mark(at, lsn), received=received))
        protected.append(chain.find_protected_time(counts_spool=True))
    assert protected == [0, 0, 10, 40]
    # The WAL is only in the spool (the receiver's directory), and not yet in the repository.
    assert chain.find_protected_time(counts_spool=False) == 0
    # A WAL position that goes backward, or a different database, breaks the chain.
    assert not chain.is_continued_by(Reading(identity="1", mark=Mark(50, 299)))
    assert not chain.is_continued_by(Reading(identity="2", mark=Mark(50, 400)))


def test_unconfirmed_piece_does_not_hide_older_generation():
    entries = [
        make_base_backup(1, at=10),
        make_piece(1, 9, at=90),
        make_piece(1, 1, at=0, chain="b", generation=1),
    ]
    assert list_ranges(entries) == [LogRange(generation=0, since=10, until=90)]


def test_large_recent_archive_is_kept_while_disk_has_space():
    """The archive is needed to undo a large migration.

    `remaining_s` is the period that would stay restorable without the oldest base backup, and
    `usable` is the free space.
    """
    assert not is_too_large(size=30 * GIB, disk_size=100 * GIB, usable=50 * GIB, remaining_s=60)
    assert is_too_large(size=30 * GIB, disk_size=100 * GIB, usable=50 * GIB, remaining_s=DAY_S)
    assert is_too_large(size=30 * GIB, disk_size=100 * GIB, usable=GIB, remaining_s=60)


def test_a_piece_that_has_grown_is_kept_for_running_restores():
    short = make_piece(1, 2, at=20)
    entries = [make_base_backup(1, at=10), short, make_piece(1, 3, at=30)]
    assert choose_expired(entries, 30 + SUPERSEDED_GRACE_S, generation=0) == []
    assert choose_expired(entries, 31 + SUPERSEDED_GRACE_S, generation=0) == [short]


@pytest.mark.parametrize(
    ("at", "first", "ends"),
    [(10, 1, [50]), (50, 1, [50]), (51, 1, [50, 90]), (60, 6, [90]), (120, 6, [90, 120])],
)
def test_a_recovery_ends_with_the_first_piece_that_reaches_its_moment(at, first, ends):
    pieces = [
        make_piece(*extent, release=str(extent[2]))
        for extent in ((9, 9, 120), (5, 9, 90), (1, 5, 50))
    ]
    recovery = choose_recovery(
        [make_base_backup(6, at=60), make_base_backup(1, at=10), *pieces], at
    )
    assert (recovery.base.first, [piece.at for piece in recovery.pieces]) == (first, ends)
    assert (recovery.until, recovery.release) == (at, str(ends[-1]))


def test_ranges_merge_if_they_touch_within_a_generation():
    entries = []
    for chain, generation, since, until in (
        ("a", 0, 1, 2),
        ("b", 0, 3, 4),
        ("c", 0, 5, 6),
        ("d", 0, 6, 9),
        ("e", 0, 7, 8),
        ("f", 1, 9, 9),
    ):
        entries += [
            make_base_backup(1, since, chain, generation=generation),
            make_piece(1, 1, until, chain, generation=generation),
        ]
    assert list_ranges(entries) == [
        LogRange(0, 1, 2),
        LogRange(0, 3, 4),
        LogRange(0, 5, 9),
        LogRange(1, 9, 9),
    ]


@pytest.mark.parametrize(
    ("start_s", "needs_space", "count"),
    [(19, False, 0), (20, False, 1), (999, False, 3), (0, True, 1)],
)
def test_base_backups_expire_from_the_oldest(start_s, needs_space, count):
    bases = [make_base_backup(number, at=10 * number) for number in range(1, 6)]
    entries = [*bases, make_piece(1, 9, at=90)]
    assert (
        choose_expired(entries, start_s + RETENTION_S, 0, needs_space=needs_space) == bases[:count]
    )


def test_a_former_leaders_base_backup_restores_the_moments_before_the_next_one():
    former = [make_base_backup(1, at=10), make_piece(1, 5, at=50)]
    bridge = make_piece(5, 7, at=80, chain="b", follows="a")
    base = make_base_backup(6, at=70, chain="b", follows="a")
    later = make_piece(7, 9, at=3 * RETENTION_S, chain="b", follows="a")
    entries = [*former, bridge, base, later]
    assert choose_recovery([*former, bridge], None).pieces == [former[1], bridge]
    assert choose_recovery(entries, at=40).pieces == [former[1]]
    assert choose_recovery(entries, at=60).pieces == [former[1], bridge]
    assert choose_recovery(entries, at=75).base == base
    entries.append(make_base_backup(8, at=2 * RETENTION_S + DAY_S, chain="b", follows="a"))
    assert choose_expired(entries, 3 * RETENTION_S, 0) == former


def test_a_following_chain_with_a_gap_adds_no_moments():
    entries = [make_base_backup(1, at=10), make_piece(1, 5, at=50)]
    entries.append(make_piece(6, 7, at=80, chain="b", follows="a"))
    assert list_ranges(entries) == [LogRange(0, 10, 50)]


@pytest.mark.parametrize(
    ("archived", "generation", "identity", "follows"),
    [
        ("7/00000009", 0, "7/0000000A", True),
        ("7/00000009", 0, "7/00000009", False),
        ("7/00000009", 0, "8/0000000A", False),
        ("7/00000009", 1, "7/0000000A", False),
        pytest.param("", 0, "7/0000000A", False, id="earlier-version"),
    ],
)
def test_only_a_later_timeline_of_the_same_data_follows(archived, generation, identity, follows):
    entries = [make_base_backup(1, at=10), make_piece(1, 5, at=50, identity=archived)]
    assert (find_former_piece(entries, generation, identity) is not None) == follows
