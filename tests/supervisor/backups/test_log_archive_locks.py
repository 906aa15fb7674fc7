"""Test with real restic that a new leader's archiver ends the former one's lock, and no other.

The former leader and the operator's machine are UTS namespaces with their own hostnames.
"""

import os
import shutil
import signal
import subprocess
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec
import pytest

from supervisor.backups.log_archive import cleanup_locks
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_catalog import choose_recovery
from supervisor.base import clock
from tests.support.projects.archived_server import (
    KEY,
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
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]
TAKEOVER_S = 8.0


@dataclass
class NamedHost(Host):
    """A host whose restic is a script that sets its hostname."""

    program: Path = Path()

    def open_repository(self, place):
        return LogRepository(replace(super().open_repository(place).restic, program=self.program))


@pytest.fixture
def database(monkeypatch):
    monkeypatch.setattr(cleanup_locks, "TAKEOVER_S", TAKEOVER_S)
    with create_work_dir() as directory, Server(directory, "fsync=off") as server:
        server.query("CREATE TABLE orders (number int)")
        yield server


def create_host(database, name):
    """Return a host whose cleanups hang, with their lock, while its file `hangs` exists."""
    root, restic = database.directory / name, shutil.which("restic")
    root.mkdir()
    program = root / "restic.sh"
    # `key passwd` holds an exclusive lock while it reads the password from a named pipe.
    program.write_text(
        f"""#!/bin/sh
case " $* " in *" forget "* | *" prune "*)
  [ ! -e {root}/hangs ] || set -- key passwd --new-password-file={root}/hangs
esac
exec unshare --uts sh -c 'hostname {name} && exec "$@"' - {restic} "$@"
"""
    )
    program.chmod(0o755)
    return NamedHost("shop", database, root, str(database.directory / "archive"), program)


@contextmanager
def lead(host):
    """Run a host's archiver, and yield the event that makes its supervisor hang."""
    lease_file, hangs = host.root / "lease", threading.Event()

    def renew():
        while not hangs.wait(0.5):
            lease_file.touch()

    lease_file.touch()
    thread = threading.Thread(target=renew)
    thread.start()
    try:
        with host.archive(lease_file=lease_file):
            yield hangs
    finally:
        hangs.set()
        thread.join()


def list_locks(host):
    return sorted(Path(host.place, "locks").glob("?" * 64))


@contextmanager
def hold_lock(host, *command):
    """Run a restic command that keeps its lock, and kill it afterwards."""
    os.mkfifo(host.root / "hangs")
    env = os.environ | {"RESTIC_REPOSITORY": host.place, "RESTIC_PASSWORD": KEY}
    arguments = [host.program, "--no-cache", *command]
    with subprocess.Popen(arguments, env=env, stdin=subprocess.PIPE) as process:
        try:
            until("restic has its lock", lambda: list_locks(host), within_s=60)
            yield process
        finally:
            process.send_signal(signal.SIGKILL)
    (host.root / "hangs").unlink()


def archive_once(host):
    with lead(host):
        await_archived(host)


def test_a_new_leader_archives_after_the_former_one_was_lost_in_a_cleanup(database):
    former, new = create_host(database, "former"), create_host(database, "new")
    database.query("INSERT INTO orders VALUES (1)")
    archive_once(former)
    before = choose_recovery(former.repository.list_entries(), None).until
    with hold_lock(former, "prune"):
        pass
    (lock,) = list_locks(former)

    started_at = clock.now()
    with lead(new):
        until("the lock is gone", lambda: not lock.exists(), within_s=60)
        assert clock.now() >= started_at + TAKEOVER_S
        database.query("INSERT INTO orders VALUES (2)")
        await_archived(new)

    entries = new.repository.list_entries()
    for at, orders in ((before, ["1"]), (None, ["1", "2"])):
        database.restore(new.repository, choose_recovery(entries, at))
        assert database.query("TABLE orders") == orders


def test_an_operators_exclusive_lock_stays(database):
    former, new, laptop = (create_host(database, name) for name in ("former", "new", "laptop"))
    archive_once(former)
    with hold_lock(laptop, "prune") as process, lead(new):
        (lock,) = list_locks(laptop)
        time.sleep(3 * TAKEOVER_S)
        assert lock.exists()
        assert new.read_state().problem
        process.kill()
        process.wait()
        laptop.repository.restic.unlock()
        await_archived(new)


def test_a_shared_lock_stays_and_only_postpones_the_cleanup(database):
    former, new = create_host(database, "former"), create_host(database, "new")
    archive_once(former)
    with hold_lock(former, "backup", "--stdin"), lead(new):
        (lock,) = list_locks(former)
        await_archived(new)
        time.sleep(TAKEOVER_S)
        database.query("INSERT INTO orders VALUES (1)")
        await_archived(new)
        assert lock.exists()


@pytest.mark.parametrize("supervisor", ["stops it", "hangs"])
def test_a_leader_that_loses_its_lease_ends_its_cleanup_and_its_lock(database, supervisor):
    host = create_host(database, "former")
    archive_once(host)
    os.mkfifo(host.root / "hangs")
    # A base backup that replaces another is followed by a prune.
    spool = host.open_spool()
    spool.write_chain(msgspec.structs.replace(spool.read_chain(), base=None))

    def is_cleaning_up():
        return any(lock.exclusive for lock in cleanup_locks.read_locks(host.repository.restic))

    with lead(host) as hangs:
        until("a lock outlasts any save", lambda: has_lasting_lock(host), within_s=120)
        assert is_cleaning_up()
        if supervisor == "hangs":
            hangs.set()
            until("the lock is gone", lambda: not list_locks(host), within_s=60)
    assert not list_locks(host)


def has_lasting_lock(host):
    before = set(list_locks(host))
    time.sleep(5)
    return not host.read_state().is_saving_base and before.intersection(list_locks(host))
