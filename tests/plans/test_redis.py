"""Redis keeps every acknowledged write through crashes, upgrades, rollbacks and backups."""

import os
import shutil
import signal
import socket
import threading
from contextlib import suppress
from dataclasses import replace

import pytest

from hart.installed.tree import InstalledTree
from supervisor.backups import databases
from supervisor.backups.database_backups import redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.plans.packages import build_plan, build_released_plan, install_archives
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import until

pytestmark = [pytest.mark.network, pytest.mark.timeout(900)]
SNAPSHOT_ONLY_RELEASE = "5c25f994"


class Server:
    """The service `redis`, which holds a queue of consecutive numbers."""

    def __init__(self, workshop, host):
        self.workshop, self.root, self.host = workshop, workshop.root, host
        self.port, self.acknowledged = free_port(), 0
        self.data = self.root.service("redis") / "data"
        self.package = self.install(build_plan("redis"))

    def install(self, archives):
        return install_archives(archives, self.root, self.workshop.keys)

    def run_svc(self, *arguments):
        result = stead("svc", *arguments, env={"STEAD_ROOT": str(self.root.path)})
        assert result.code == 0, result.err

    def load(self, package=None, settings=""):
        path = self.root.user_config("redis")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"port = {self.port}\n{settings}\n")
        ident = str((package or self.package).ident)
        self.run_svc("load", ident, "--min-healthy-time=1s", "--wait=120")

    def unload(self):
        self.run_svc("unload", "redis")

    def push(self, count):
        with socket.create_connection(("127.0.0.1", self.port)) as connection:
            for _ in range(count):
                connection.sendall(b"RPUSH jobs %d\r\n" % self.acknowledged)
                if not connection.recv(100).startswith(b":"):
                    raise ConnectionResetError
                self.acknowledged += 1

    def create_runner(self, directory):
        directory.mkdir(exist_ok=True)
        env = {"PATH": os.defpath}
        env |= InstalledTree(self.root).environment(self.package, env)
        account = databases.find_account("redis", self.package)
        return ProgramRunner(
            service="redis",
            account=account,
            directory=directory,
            guard=DiskGuard(directory),
            env=env,
        )

    def query(self, *words):
        return self.create_runner(self.data).run("redis-cli", "-p", str(self.port), *words)

    def assert_complete(self):
        """Check the queue, which may also have the one write that a crash has interrupted."""
        numbers = list(map(int, self.query("LRANGE", "jobs", "0", "-1").split()))
        assert numbers in (list(range(self.acknowledged + extra)) for extra in (0, 1))
        self.acknowledged = len(numbers)

    def crash(self):
        pid = self.host.service_status("redis")["pid"]
        os.kill(pid, signal.SIGKILL)

        def is_restarted():
            status = self.host.service_status("redis")
            return status["pid"] not in (None, pid) and status["state"] == "ready"

        until("the server has restarted", is_restarted, within_s=120, interval_s=0.2)

    def replace_data(self, source):
        self.unload()
        shutil.rmtree(self.data)
        source.rename(self.data)
        self.load()


@pytest.fixture
def server(tmp_path, monkeypatch):
    workshop = Workshop(tmp_path)
    for module in (databases, redis):
        monkeypatch.setattr(module, "ROOT", workshop.root)
    monkeypatch.setattr(databases, "can_switch_user", lambda: False)
    with run_supervisor(workshop.root, "--http-disable", "--own-user") as host:
        yield Server(workshop, host)


def test_a_kill_under_load_loses_no_acknowledged_write(server):
    def push_until_killed():
        with suppress(ConnectionError):
            server.push(1_000_000)

    server.load()
    assert server.query("CONFIG", "GET", "appendfsync").split()[1] == "always"
    for _ in range(3):
        target = server.acknowledged + 200
        writer = threading.Thread(target=push_until_killed)
        writer.start()
        until("the load has begun", lambda target=target: server.acknowledged > target)
        server.query("BGREWRITEAOF")
        server.crash()
        writer.join()
        server.assert_complete()


def test_the_data_follows_an_upgrade_a_rollback_and_another_upgrade(server):
    old = server.install(build_released_plan("redis", SNAPSHOT_ONLY_RELEASE))
    server.load(old)
    for package, settings in (
        (None, ""),
        (old, ""),
        (None, ""),
        (None, "durable = false"),
        (None, ""),
    ):
        server.push(10)
        server.unload()
        server.load(package, settings)
        server.assert_complete()

    # The release before a rollback may have crashed, and then has saved no snapshot itself.
    server.push(10)
    server.crash()
    shutil.copy(server.data / "dump.rdb", snapshot := server.root.path / "dump.rdb")
    server.unload()
    shutil.copy(snapshot, server.data / "dump.rdb")
    server.load(old)
    server.assert_complete()


@pytest.mark.parametrize("keeps_links", [True, False])
def test_the_files_after_a_power_failure_have_every_write(server, tmp_path, keeps_links):
    server.load()
    server.push(10)
    server.query("SAVE")
    server.push(10)
    shutil.copytree(server.data, tmp_path / "disk", symlinks=keeps_links)
    server.replace_data(tmp_path / "disk")
    server.assert_complete()


@pytest.mark.parametrize("is_running", [True, False])
def test_a_restored_backup_has_every_write(server, tmp_path, is_running):
    server.load()
    server.push(10)
    server.query("SAVE")
    server.push(10)
    runner = server.create_runner(server.data)
    (dump := tmp_path / "dump").mkdir()
    if is_running:
        # Redis refuses a snapshot during a rewrite, which this delay prolongs to two seconds.
        server.query("CONFIG", "SET", "rdb-key-save-delay", "2000000")
        server.query("BGREWRITEAOF")
        redis.dump(runner, dump)
        server.query("CONFIG", "SET", "rdb-key-save-delay", "0")
    else:
        shutil.copytree(server.data, tmp_path / "disk", symlinks=True)
        redis.dump_offline(replace(runner, directory=tmp_path / "disk"), dump)
    server.query("RPUSH", "jobs", "-1")
    assert redis.load(server.create_runner(tmp_path / "staged"), dump, compare=True) == []
    server.replace_data(tmp_path / "staged")
    server.assert_complete()


def test_a_cache_writes_nothing(server):
    server.load(settings='save = ""')
    server.push(10)
    server.unload()
    assert list(server.data.iterdir()) == []
