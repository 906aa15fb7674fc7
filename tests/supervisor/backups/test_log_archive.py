"""Tests of write-ahead log (WAL) archiving and point-in-time restores, with real programs.

The archiver receives PostgreSQL's WAL into a spool directory and saves it with restic. A chain is a
gapless stretch of WAL with its base backups. Each restore starts a new generation of the data.
"""

import random
import shutil
import subprocess
import time

import pytest
from msgspec.structs import replace

from steadlib.limits import MIB
from supervisor.backups.log_archive.verification import replay_own_archive
from supervisor.backups.log_catalog import choose_recovery, list_ranges
from supervisor.backups.log_rules import SEGMENT_SIZE
from supervisor.base import clock
from tests.support.projects.archived_server import (
    Host,
    Server,
    await_archived,
    create_work_dir,
    find_programs,
)
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not find_programs(), reason="PostgreSQL or restic is not installed"),
]
SETTINGS = ("fsync=off", "min_wal_size=32MB", "max_wal_size=32MB")
SWITCH_WAL = "SELECT pg_switch_wal()"


@pytest.fixture
def directory():
    with create_work_dir() as path:
        yield path


@pytest.fixture
def small_disk(directory):
    disk = directory / "disk"
    disk.mkdir()
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=500m", "disk", disk], check=False
    ).returncode:
        pytest.skip("mounting a small disk needs root")
    yield disk
    subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.fixture
def host(directory):
    with Server(directory, *SETTINGS) as database:
        database.query("CREATE TABLE orders (number int)")
        yield Host("shop", database, directory / "host")


def insert(database, number, *extra_statements):
    database.query(f"INSERT INTO orders VALUES ({number})", *extra_statements)


def read_orders(database):
    return [int(row) for row in database.query("SELECT number FROM orders ORDER BY number")]


def test_each_restore_has_exactly_the_rows_committed_before_its_target_time(host):
    rng, database = random.Random(1), host.database
    rows, moments, earlier_generations = [], [], 0
    with host.archive():
        for generation in range(5):
            await_archived(host)
            for number in range(10 * generation, 10 * generation + 10):
                # About one insert in ten also starts a new WAL segment.
                insert(database, number, *[SWITCH_WAL] * (rng.random() < 0.1))
                rows = [*rows, number]
                moments.append((clock.wall(), rows))
            # The first restore goes to a moment after which nothing was committed.
            at, rows = rng.choice(moments) if generation else moments[-1]
            recovery = choose_recovery(host.read_log(), at)
            result = database.restore(host.repository, recovery)
            assert (read_orders(database), result.at, result.differences) == (rows, at, [])
            earlier_generations += recovery.generation < generation
    # The random targets must have included times before an earlier restore.
    assert earlier_generations >= 3


def test_restarts_of_the_server_and_the_archiver_leave_no_gap(host):
    database = host.database
    database.query("CREATE UNLOGGED TABLE cache (x int)", "ALTER SYSTEM SET work_mem = '7MB'")
    with host.archive():
        await_archived(host)
        database.close()
        database.start()
        insert(database, 1)
        await_archived(host)
    insert(database, 2, SWITCH_WAL, "CHECKPOINT")
    host.open_spool().list_segments()[-1].write_bytes(b"\0" * 8192)  # An interrupted allocation.
    with host.archive():
        await_archived(host)
        insert(database, 3)
        database.close()
        entries = host.read_log()
    assert len({entry.chain for entry in entries}) == 1
    result = database.restore(host.repository, choose_recovery(entries, None))
    assert (read_orders(database), database.query("SHOW work_mem")) == ([1, 2, 3], ["7MB"])
    # The note is about the unlogged table, whose rows are not in the WAL.
    assert (len(result.notes), result.differences) == (1, [])


def test_restore_to_idle_period_undoes_drop_database(host):
    database = host.database
    with host.archive():
        await_archived(host)
        database.query("CREATE DATABASE app", r"\connect app", "CREATE TABLE t AS SELECT 7")
        at = clock.wall()
        database.query("DROP DATABASE app")
    result = database.restore(host.repository, choose_recovery(host.read_log(), at))
    assert (database.query(r"\connect app", "TABLE t"), result.differences) == (["7"], [])


def test_a_repository_with_missing_files_heals_after_the_next_base_backup(host):
    if subprocess.run(["restic", "repair", "--help"], capture_output=True, check=False).returncode:
        pytest.skip("restic is older than 0.16")
    with host.archive():
        await_archived(host)
    (repository,), spool = host.repository.directories, host.open_spool()
    max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size).unlink()
    chain = spool.read_chain()
    # Backdate the base backup, so that a new one is due.
    spool.write_chain(replace(chain, base=replace(chain.base, at=1.0)))
    insert(host.database, 1)

    def has_healed():
        with spool.lock():
            bases = [entry.lsn for entry in host.repository.list_entries() if entry.data_id]
            return bases and chain.base.lsn not in bases

    with host.archive():
        until("the damaged base backups are replaced", has_healed, within_s=300, interval_s=5)
        await_archived(host)
    host.repository.restic.check()
    host.database.restore(host.repository, choose_recovery(host.read_log(), None))
    assert read_orders(host.database) == [1]


def test_corrupt_wal_is_not_mistaken_for_end_of_log(host):
    with host.archive():
        await_archived(host)
        insert(host.database, 1)
        (position,) = host.database.query("SELECT pg_current_wal_lsn() - '0/0'")
        insert(host.database, 2)
        at = clock.wall()
        await_archived(host)
    # A trial replay reports no problem until the WAL is damaged between the two inserts.
    assert not replay_own_archive(host, host.database.create_data_dir())
    with host.open_spool().list_segments()[-1].open("r+b") as segment:
        segment.seek(int(position) % SEGMENT_SIZE + 30)
        segment.write(b"damage")
    assert replay_own_archive(host, host.database.create_data_dir())
    assert host.open_spool().read_chain().base is None
    result = host.database.restore(host.repository, choose_recovery(host.read_log(), at))
    assert (read_orders(host.database), len(result.differences)) == ([1], 1)
    assert result.at < at


def test_a_deleted_repository_gets_a_new_base_backup(host, directory):
    host.place = str(directory / "remote")
    with host.archive():
        await_archived(host)
        with host.open_spool().lock():
            shutil.rmtree(host.place)
        insert(host.database, 1)
        await_archived(host)
        entries = host.repository.list_entries()  # The spool is lost with its host.
    host.database.restore(host.repository, choose_recovery(entries, None))
    assert read_orders(host.database) == [1]


def write_more_than_the_disk_holds(database):
    """Write 40 WAL segments of 16 MiB on the 500 MiB disk, which must never fill up."""
    for number in range(40):
        insert(database, number, SWITCH_WAL, "CHECKPOINT")
        time.sleep(0.2)
        assert shutil.disk_usage(database.directory).free > 100 * MIB


@pytest.mark.parametrize("fault", ["dead receiver", "broken location"])
def test_failing_archive_does_not_fill_disk_and_resumes_automatically(small_disk, directory, fault):
    with Server(small_disk, *SETTINGS) as database:
        database.query("CREATE TABLE orders (number int)")
        host = Host("shop", database, small_disk / "host", str(directory / "remote"))
        keys = directory / "remote/keys"
        with host.archive():
            await_archived(host)
            if fault == "broken location":
                keys.rename(directory / "keys")
                write_more_than_the_disk_holds(database)
                until("the failure is recorded", lambda: host.read_state().problem)
                (directory / "keys").rename(keys)
                await_archived(host)
        if fault == "dead receiver":
            write_more_than_the_disk_holds(database)
            assert not host.read_state().is_current(clock.wall() + 120)
        with host.archive():
            await_archived(host)
        entries = host.read_log()
        # The dropped WAL leaves a gap, in which no time can be restored.
        before, after = list_ranges(entries)
        assert choose_recovery(entries, (before.until + after.since) / 2) is None
        database.directory = directory
        database.restore(host.repository, choose_recovery(entries, None))
        assert read_orders(database) == list(range(40))


def test_the_archive_of_a_busy_database_stays_within_its_disk(host, small_disk):
    host.root, database = small_disk, host.database
    database.query("CREATE EXTENSION pgcrypto")
    noise = (
        "SELECT count(pg_logical_emit_message(true, '', gen_random_bytes(1024))) "
        "FROM generate_series(1, 30000)"
    )
    with host.archive():
        for number in range(20):  # This writes 600 MB of log that cannot be compressed.
            await_archived(host)
            insert(database, number, noise)
            assert shutil.disk_usage(small_disk).free > 50 * MIB
        await_archived(host)
    entries = host.read_log()
    result = database.restore(host.repository, choose_recovery(entries, None))
    assert (read_orders(database), result.differences) == (list(range(20)), [])
    assert len({entry.chain for entry in entries}) == 1
