"""Start and stop the demo's depot and its three hosts, which are processes on this machine."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from stage import BUILD, RUN, STEAD, WAIT_S, make_environment, query, wait_until

LOOPBACK = "127.0.0.1"
STOP_TIMEOUT_S = 60


def find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind((LOOPBACK, 0))
        return int(probe.getsockname()[1])


def list_processes(directory: Path) -> list[int]:
    """Return the processes that work in a directory, or name it on their command line."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_named = os.fsencode(directory) in (process / "cmdline").read_bytes()
            if is_named or (process / "cwd").readlink().is_relative_to(directory):
                pids.append(int(process.name))
    return pids


def start_server(root: Path, *args: str) -> subprocess.Popen[bytes]:
    root.mkdir(parents=True, exist_ok=True)
    with root.with_suffix(".log").open("wb") as log:
        return subprocess.Popen(
            [*STEAD, *args],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=root,
            env=make_environment(root),
            start_new_session=True,  # On Ctrl-C, the demo stops its servers in order.
        )


@dataclass(frozen=True)
class Host:
    """A supervisor with its own root directory. All hosts share an address, but no port."""

    name: str
    ring_port: int = field(default_factory=find_free_port)
    gateway_port: int = field(default_factory=find_free_port)

    @property
    def root(self) -> Path:
        return RUN / self.name

    def start(self, first: Host) -> subprocess.Popen[bytes]:
        for service in ("api", "postgresql"):
            file = self.root / "user" / service / "config" / "user.toml"
            file.parent.mkdir(parents=True)
            file.write_text(f"port = {find_free_port()}\n")
        return start_server(
            self.root,
            *("sup", "run", "--own-user", f"--hostname={self.name}"),
            f"--sys-ip-address={LOOPBACK}",
            f"--listen-gossip={LOOPBACK}:{self.ring_port}",
            f"--listen-http={LOOPBACK}:{self.gateway_port}",
            *([] if self is first else [f"--peer={LOOPBACK}:{first.ring_port}"]),
        )

    def cut_power(self) -> None:
        """Kill all of the host's processes. They are frozen first, so that none can react."""
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in list_processes(self.root):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)


class Hosts:
    """The running servers. `variables` let `stead apply` upload to the depot."""

    def __init__(self) -> None:
        self.members = [Host(f"app{number}") for number in (1, 2, 3)]
        self.depot_url = f"http://{LOOPBACK}:{find_free_port()}"
        self.variables = {"STEAD_DEPOT_URL": self.depot_url}
        self._servers: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        depot, first = RUN / "depot", self.members[0]
        data, address = f"--data={depot}/data", self.depot_url.removeprefix("http://")
        self._servers.append(start_server(depot, "depot", "serve", data, f"--listen={address}"))
        self._servers += [host.start(first) for host in self.members]
        query(first.root, "sup", "status", f"--wait={WAIT_S:g}")
        wait_until("the ring has three hosts", lambda: self._count_alive() == len(self.members))
        wait_until("the depot listens", self._connect_to_depot)
        token = query(BUILD, "depot", "token", "create", data, "--account=you", "--scope=admin")
        self.variables["STEAD_TOKEN"] = token["token"]
        query(BUILD, "origin", "create", "shop", **self.variables)

    def _count_alive(self) -> int:
        return int(query(self.members[0].root, "ring", "status")["counts"]["alive"])

    def _connect_to_depot(self) -> bool:
        with socket.create_connection((LOOPBACK, int(self.depot_url.rpartition(":")[2]))):
            return True

    def stop(self) -> None:
        """Stop the servers, and kill whatever remains of a host after the timeout."""
        for server in self._servers:
            server.terminate()
        for server in self._servers:
            with suppress(subprocess.TimeoutExpired):
                server.wait(STOP_TIMEOUT_S)
        for host in self.members:
            host.cut_power()
