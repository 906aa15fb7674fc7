"""Test the log archive with standbys and across changes of the leader, with real programs."""

import shutil
import socket
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.standby_catch_up import (
    fetch_missing_log,
    read_replayed_position,
)
from supervisor.backups.log_catalog import choose_recovery, list_ranges
from supervisor.backups.log_retention import choose_expired
from supervisor.backups.worker.standby_log import respond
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
    pytest.mark.timeout(600),
    pytest.mark.skipif(not find_programs(), reason="PostgreSQL or restic is not installed"),
]
SWITCH_WAL = "SELECT pg_switch_wal()"


class Standby(Server):
    """A copy of a running server, which receives nothing until it is told to follow."""

    def __init__(self, primary):
        ExitStack.__init__(self)
        self.directory, self.generation = primary.directory, primary.generation
        self.settings = (*primary.settings, "wal_retrieve_retry_interval=200ms")
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]
        self.owner = self.create_data_dir()
        data = self.owner.directory / "pgdata"
        primary.client.run("pg_basebackup", "--checkpoint=fast", "--no-sync", f"--pgdata={data}")
        self.client.run("sh", "-c", "rm -f .s.PGSQL.*; touch standby.signal")
        self.owner.run("mkdir", "var")
        self.start()

    def configure(self, name, value):
        self.query(f"ALTER SYSTEM SET {name} = '{value}'", "SELECT pg_reload_conf()")

    @contextmanager
    def follow(self, primary):
        socket_dir = primary.owner.directory / "pgdata"
        self.configure("primary_conninfo", f"host={socket_dir} port={primary.port} user=postgres")
        yield
        until("the standby has the rows", lambda: read_orders(self) == read_orders(primary))
        self.configure("primary_conninfo", "")
        until("it has stopped", lambda: not self.query("SELECT pid FROM pg_stat_wal_receiver"))

    def ask(self, host):
        """Request the archived log as the plan does, and return the response's directory."""
        var_dir = self.owner.directory / "var"
        (var_dir / "wants-archive").touch()
        fetch = partial(fetch_missing_log, self.client, host.repository, self.generation)
        respond(self.owner.directory, self.owner.account, fetch)
        assert list_names(var_dir) == ["archived-wal"]
        return var_dir / "archived-wal"

    def replay_and_lead(self, response, orders):
        assert (response / "DONE").exists(), (response / "FAILED").read_text()
        self.configure("restore_command", f"cp {response}/%f %p")
        until("the standby has the rows", lambda: read_orders(self) == orders, within_s=60)
        read_replayed_position(self.client)
        assert self.query("SELECT pg_promote()") == ["t"]
        self.close()
        self.start()
        assert read_orders(self) == orders


@pytest.fixture
def primary():
    with create_work_dir() as directory, Server(directory, "fsync=off") as server:
        server.query("CREATE TABLE orders (number int)")
        yield server


def list_names(directory):
    return [path.name for path in directory.iterdir()]


def create_host(server, name="host"):
    return Host("shop", server, server.directory / name, str(server.directory / "archive"))


def insert(server, number, *extra_statements):
    server.query(f"INSERT INTO orders VALUES ({number})", *extra_statements)


def read_orders(server):
    return [int(row) for row in server.query("SELECT number FROM orders ORDER BY number")]


def test_a_lagging_standby_replays_to_the_end_of_the_archive(primary):
    host = create_host(primary)
    with Standby(primary) as standby:
        with host.archive():
            await_archived(host)
            with standby.follow(primary):
                insert(primary, 1)
            insert(primary, 2, SWITCH_WAL)
            insert(primary, 3, SWITCH_WAL)
            insert(primary, 4)
            await_archived(host)
        insert(primary, 5)  # This commit is lost with its host.
        standby.replay_and_lead(standby.ask(host), [1, 2, 3, 4])


def test_a_standby_that_is_ahead_gets_no_shorter_segment(primary):
    host = create_host(primary)
    with Standby(primary) as standby:
        with standby.follow(primary):
            with host.archive():
                await_archived(host)
                insert(primary, 1)
                await_archived(host)
            insert(primary, 2)
        response = standby.ask(host)
        assert list_names(response) == ["DONE"]
        standby.replay_and_lead(response, [1, 2])


@pytest.mark.parametrize("has_diverged", [False, True])
def test_a_standby_that_has_missed_a_failover_follows_the_next_leaders_log(primary, has_diverged):
    with Standby(primary) as successor, Standby(primary) as standby:
        former, new = create_host(primary, "former"), create_host(successor, "new")
        with former.archive():
            await_archived(former)
            with successor.follow(primary), standby.follow(primary):
                insert(primary, 1)
            with successor.follow(primary):
                insert(primary, 2, SWITCH_WAL)
                insert(primary, 3)
            await_archived(former)
        if has_diverged:
            with standby.follow(primary):
                insert(primary, 99)
        successor.query("SELECT pg_promote()")
        with new.archive():
            await_archived(new)
            insert(successor, 4)
            await_archived(new)

        response = standby.ask(new)

        if has_diverged:
            assert list_names(response) == ["FAILED"]
        else:
            standby.replay_and_lead(response, [1, 2, 3, 4])
            successor.restore(new.repository, choose_recovery(new.read_log(), None))
            assert read_orders(successor) == [1, 2, 3, 4]


def test_a_standby_that_has_missed_a_restore_cannot_catch_up(primary):
    host = create_host(primary)
    with Standby(primary) as standby:
        primary.generation += 1
        with host.archive():
            await_archived(host)
        assert list_names(standby.ask(host)) == ["FAILED"]


def test_a_gap_and_a_broken_location_are_failures(primary):
    host = create_host(primary)
    with Standby(primary) as standby:
        assert list_names(standby.ask(host)) == ["DONE"]  # Nothing has been archived yet.
        insert(primary, 1, SWITCH_WAL)
        insert(primary, 2, SWITCH_WAL)
        with host.archive():
            await_archived(host)
        assert list_names(standby.ask(host)) == ["FAILED"]
        shutil.rmtree(primary.directory / "archive/keys")
        assert list_names(standby.ask(host)) == ["FAILED"]


def test_saving_continues_after_the_previous_snapshot_has_been_removed(primary):
    host = create_host(primary)
    with host.archive():
        await_archived(host)
        with (spool := host.open_spool()).lock():
            previous = spool.read_chain().saved_id
            assert previous
            host.repository.remove([previous], DiskGuard(), frees_space=True)
        insert(primary, 1)
        await_archived(host)
    primary.restore(host.repository, choose_recovery(host.repository.list_entries(), None))
    assert read_orders(primary) == [1]


def test_every_moment_around_two_failovers_can_be_restored(primary):
    moments, orders = [], []

    def write(server, *extra_statements):
        orders.append(len(orders))
        insert(server, orders[-1], *extra_statements)
        moments.append((clock.wall(), [*orders]))

    lease_file = primary.directory / "lease"
    with Standby(primary) as second, Standby(primary) as third:
        with (host := create_host(primary, "first")).archive(lease_file=lease_file):
            await_archived(host)
        with second.follow(primary), third.follow(primary):
            write(primary, SWITCH_WAL)  # The leader is lost before it has saved these.
            write(primary)
        second.query("SELECT pg_promote()")
        write(second)
        with (host := create_host(second, "second")).archive(lease_file=lease_file):
            await_archived(host)
        with third.follow(second):
            write(second)
        third.query("SELECT pg_promote()")
        write(third, SWITCH_WAL)
        with (host := create_host(third, "third")).archive(lease_file=lease_file):
            await_archived(host)
            write(third)
            await_archived(host)
        entries = host.read_log()
        assert len(list_ranges(entries)) == 1
        assert not choose_expired(entries, clock.wall(), 0)
        for at, expected in moments:
            result = third.restore(host.repository, choose_recovery(entries, at))
            assert (read_orders(third), result.differences) == (expected, [])


def test_a_leader_that_lacks_the_archives_last_segment_begins_anew(primary):
    lease_file = primary.directory / "lease"
    with Standby(primary) as successor:
        with (former := create_host(primary, "former")).archive(lease_file=lease_file):
            await_archived(former)
            for number in range(3):
                insert(primary, number, SWITCH_WAL)
            insert(primary, 3)
            await_archived(former)
        successor.query("SELECT pg_promote()")
        insert(successor, 4)
        with (new := create_host(successor, "new")).archive(lease_file=lease_file):
            await_archived(new)
        entries = new.read_log()
        assert len(list_ranges(entries)) == 2
        successor.restore(new.repository, choose_recovery(entries, None))
        assert read_orders(successor) == [4]
