"""The cluster of the fault scenarios, with Patroni in synchronous mode instead of Stead.

Patroni has its default timing. It always has three hosts with one etcd member each, even for a
pair, because two etcd members would not survive the loss of either.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import psutil

from tests.support.network_isolation import entered
from tests.support.plans.fault_cluster import VOTER, FaultCluster
from tests.support.plans.packages import install_archives
from tests.support.plans.unprivileged_user import NOBODY

HOSTS = range(3)
API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT = 8008, 2379, 2380


class PatroniHost:
    """One host's programs. `process` is etcd, and `patroni` is None until that is started."""

    def __init__(self, directory: Path, within: Sequence[str], etcd: Sequence[str]) -> None:
        self.directory, self.within = directory, within
        self.process = self.spawn(*etcd)
        self.patroni: subprocess.Popen[bytes] | None = None

    def spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        with (self.directory / f"{program}.log").open("a") as log:
            return subprocess.Popen(
                [*self.within, *NOBODY, program, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                start_new_session=True,
            )

    def start_patroni(self) -> None:
        self.patroni = self.spawn("patroni", "patroni.yml")

    def stop_patroni(self) -> None:
        if self.patroni is not None:
            self.patroni.terminate()
            self.patroni.wait()

    def stop(self) -> None:
        self.stop_patroni()
        self.process.terminate()
        self.process.wait()

    def log(self) -> str:
        return (self.directory / "patroni.log").read_text()


class PatroniCluster(FaultCluster):
    """Patroni and etcd from PATH, with the PostgreSQL programs of Stead's package."""

    def create(self) -> None:
        install_archives(self.archives, self.root(0), self.keys)
        (programs,) = self.root(0).path.glob("pkgs/*/conda-postgresql*/*/*/bin")
        for number in HOSTS:
            self.root(number).path.mkdir(exist_ok=True)
            config = self.build_config(number, programs)
            (self.root(number).path / "patroni.yml").write_text(json.dumps(config))
            self.boot(number)
        if VOTER not in self.members:
            self.voter = self.hosts.pop(VOTER)
        for number in self.members:
            self.start_writer(self.write, number)
        self.await_synchronous()

    def build_config(self, number: int, programs: Path) -> dict[str, object]:
        address, directory = self.network.address(number), self.root(number).path
        api = f"{address}:{API_PORT}"
        return {
            "scope": "bench",
            "name": f"h{number}",
            "restapi": {"listen": api, "connect_address": api},
            "etcd3": {
                "hosts": [f"{self.network.address(peer)}:{ETCD_CLIENT_PORT}" for peer in HOSTS]
            },
            "bootstrap": {
                # Without pg_rewind, a former leader that has diverged would not return unattended.
                "dcs": {"synchronous_mode": True, "postgresql": {"use_pg_rewind": True}},
                "initdb": [{"encoding": "UTF8"}, "data-checksums"],
            },
            "postgresql": {
                "listen": f"{address}:5432",
                "connect_address": f"{address}:5432",
                "data_dir": str(self.get_data(number)),
                "bin_dir": str(programs),
                "pgpass": str(directory / "pgpass"),
                "parameters": {"unix_socket_directories": str(directory)},
                "pg_hba": [f"host {name} all all scram-sha-256" for name in ("all", "replication")],
                "basebackup": {"checkpoint": "fast"},
                "authentication": {
                    "superuser": {"username": "postgres", "password": self.password},
                    "replication": {"username": "replication", "password": self.password},
                },
            },
        }

    def start_programs(self, number: int) -> None:
        def format_url(host: int, port: int) -> str:
            return f"http://{self.network.address(host)}:{port}"

        peers = ",".join(f"h{peer}={format_url(peer, ETCD_PEER_PORT)}" for peer in HOSTS)
        etcd = [
            "etcd",
            f"--name=h{number}",
            "--data-dir=etcd",
            f"--initial-cluster={peers}",
            f"--listen-peer-urls={format_url(number, ETCD_PEER_PORT)}",
            f"--initial-advertise-peer-urls={format_url(number, ETCD_PEER_PORT)}",
            f"--listen-client-urls={format_url(number, ETCD_CLIENT_PORT)}",
            f"--advertise-client-urls={format_url(number, ETCD_CLIENT_PORT)}",
        ]
        self.hosts[number] = PatroniHost(self.root(number).path, self.network.within(number), etcd)
        if number in self.members:
            self.load(number)

    def call_api(self, number: int, method: str, path: str, **body: object) -> bytes:
        """Send a request to a member from its own host, and return the successful response."""
        # The response to a switchover or a restart waits for its end.
        connection = HTTPConnection(self.network.address(number), API_PORT, timeout=self.deadline_s)
        with entered(Path("/run/netns", self.network.space(number))), closing(connection):
            connection.request(method, path, None if method == "GET" else json.dumps(body))
            response = connection.getresponse()
            content = response.read()
        if response.status != HTTPStatus.OK:
            raise HTTPException(response.status, content)
        return content

    def list_members(self) -> dict[int, dict[str, object]]:
        members = json.loads(self.call_api(self.find_leader(), "GET", "/cluster"))["members"]
        return {int(member["name"].removeprefix("h")): member for member in members}

    def read_roles(self) -> None:
        """Put the synchronous standby first, because scenarios expect that one to confirm."""
        super().read_roles()
        members = self.list_members()
        self.standbys.sort(key=lambda number: members[number]["role"] != "sync_standby")

    def get_data(self, number: int) -> Path:
        return self.root(number).path / "pgdata"

    def is_healthy(self, number: int) -> bool:
        return bool(self.call_api(number, "GET", "/health"))

    def await_synchronous(self) -> None:
        def is_synchronous() -> bool:
            members = self.list_members().values()
            streaming = [member["role"] for member in members if member["state"] == "streaming"]
            return len(streaming) == len(self.members) - 1 and "sync_standby" in streaming

        self.until("a standby may take over", is_synchronous)

    def control(self, number: int, action: str) -> None:
        match action:
            case "stop":
                self.unload(number)
            case "start":
                self.load(number)
            case "restart":
                self.call_api(number, "POST", "/restart")

    def load(self, number: int) -> None:
        self.hosts[number].start_patroni()

    def unload(self, number: int) -> None:
        self.hosts[number].stop_patroni()

    def step_down(self, *, wait: bool = True) -> None:
        """Ask until there is a synchronous standby. Patroni's response always waits."""
        leader = self.find_leader()

        def has_switched() -> bool:
            if self.find_leader() == leader:
                self.call_api(leader, "POST", "/switchover", leader=f"h{leader}")
            return True

        self.until("the leader has handed over", has_switched)

    def confirm_loss(self) -> None:
        candidate = min(self.hosts)
        self.call_api(candidate, "POST", "/failover", candidate=f"h{candidate}")

    def set_limit(self, name: str, value: int) -> None:
        """Restart the leader first, because a standby cannot run with a lower limit than it."""
        self.call_api(self.leader, "PATCH", "/config", postgresql={"parameters": {name: value}})

        def restart_if_pending(number: int) -> bool:
            if json.loads(self.call_api(number, "GET", "/patroni")).get("pending_restart"):
                self.control(number, "restart")
            return self.query(number, f"SHOW {name}") == [str(value)]

        for number in (self.leader, *self.standbys):
            self.until("it uses the limit", lambda number=number: restart_if_pending(number))

    def find_supervisor(self, number: int) -> psutil.Process:
        return psutil.Process(self.hosts[number].patroni.pid)

    def kill_supervisor(self, number: int) -> None:
        """Kill Patroni, and start it again as a service manager would."""
        self.hosts[number].patroni.kill()
        self.hosts[number].patroni.wait()
        self.load(number)
