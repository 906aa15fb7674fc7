"""Tests of the restorable time ranges and the retention of a write-ahead log (WAL) archive.

An archive consists of base backups and of pieces, each of which holds a range of WAL segments. Each
restore starts a new generation of the data.
"""

import random

import pytest

from stead.project.backups.log_catalog import (
    RETENTION_S,
    LogEntry,
    LogRange,
    choose_expired,
    choose_recovery,
    list_ranges,
)
from stead.project.backups.log_rules import Chain, Mark, Reading, ServerAddress, is_too_large
from steadlib.limits import GIB
from supervisor.model.projects.backup_state import DAY_S


def make_piece(first, last, at, chain="a", **fields):
    """Return an entry for the WAL segments `first` to `last`, which reach the time `at`."""
    return LogEntry(chain=chain, first=first, last=last, at=at, lsn=int(at), **fields)


def make_base_backup(first, at, chain="a", **fields):
    return make_piece(first, 0, at, chain, data_id="data", **fields)


def test_a_restore_uses_the_last_base_backup_and_only_the_pieces_that_it_needs():
    entries = [
        make_base_backup(1, 10),
        make_piece(1, 5, 50),
        make_base_backup(6, 60),
        make_piece(5, 7, 70),
    ]
    entries += [make_piece(5, 9, 90), make_piece(9, 12, 120)]
    recovery = choose_recovery(entries, 65)
    assert (recovery.base, recovery.pieces) == (make_base_backup(6, 60), [make_piece(5, 9, 90)])
    assert choose_recovery(entries, None).base == make_base_backup(6, 60)
    assert list_ranges(entries) == [LogRange(0, 10, 120)]
    assert [choose_recovery(entries, at) for at in (9, 121)] == [None, None]


def test_a_missing_piece_ends_the_range():
    entries = [make_base_backup(1, 10), make_piece(1, 5, 50), make_piece(6, 9, 90)]
    assert list_ranges(entries) == [LogRange(0, 10, 50)]


def test_a_base_backup_is_useless_until_the_log_has_passed_its_end():
    assert choose_recovery([make_base_backup(1, 10), make_piece(1, 2, 9)], None) is None


def test_older_generation_neither_fills_gap_nor_expires_newer_entries():
    newer = [make_base_backup(1, 50, "b", generation=1), make_piece(1, 2, 60, "b", generation=1)]
    entries = [make_base_backup(1, 10), make_piece(1, 9, 90), *newer]
    assert choose_recovery(entries, 70) is None
    assert choose_recovery(entries, None).generation == 1
    assert not choose_expired(entries, 100 * DAY_S, 0, needs_space=True)


@pytest.mark.parametrize("seed", range(3))
def test_retention_covers_whole_period_and_stays_bounded(seed):
    rng, entries, first = random.Random(seed), [], 0
    for step in range(80):
        now = step * DAY_S / 4
        entries += [make_base_backup(step, now)] * (step % 4 == 0) + [
            make_piece(first, step + 1, now)
        ]
        first = rng.choice([first, step + 1])
        expired = choose_expired(entries, now, 0)
        entries = [entry for entry in entries if entry not in expired]
        (period,) = list_ranges(entries)
        assert now - RETENTION_S - DAY_S <= period.since <= max(0, now - RETENTION_S)
        assert period.until == now
    while expired := choose_expired(entries, now + 100 * DAY_S, 0, needs_space=True):
        entries = [entry for entry in entries if entry not in expired]
    assert list_ranges(entries) == [LogRange(0, 19 * DAY_S, now)]


def test_time_is_restorable_only_after_wal_receiver_confirms_it():
    address = ServerAddress("", 5432, "")
    chain = Chain(id="a", place="", generation=0, identity="1", server=address, base=Mark(1, 1))
    protected = []
    for at, lsn, received in ((10, 100, 90), (20, 200, 95), (30, 300, 250), (40, 300, 300)):
        chain = chain.with_reading(Reading(identity="1", mark=Mark(at, lsn), received=received))
        protected.append(chain.find_protected_time(counts_spool=True))
    assert protected == [0, 0, 10, 40]
    assert chain.find_protected_time(counts_spool=False) == 0
    assert not chain.is_continued_by(Reading(identity="1", mark=Mark(50, 299)))
    assert not chain.is_continued_by(Reading(identity="2", mark=Mark(50, 400)))


def test_unconfirmed_piece_does_not_hide_older_generation():
    entries = [
        make_base_backup(1, 10),
        make_piece(1, 9, 90),
        make_piece(1, 1, 0, "b", generation=1),
    ]
    assert list_ranges(entries) == [LogRange(0, 10, 90)]


def test_large_recent_archive_is_kept_while_disk_has_space():
    """The archive is needed to undo a large migration."""
    assert not is_too_large(30 * GIB, 100 * GIB, 50 * GIB, remaining_s=60)
    assert is_too_large(30 * GIB, 100 * GIB, 50 * GIB, remaining_s=DAY_S)
    assert is_too_large(30 * GIB, 100 * GIB, GIB, remaining_s=60)
