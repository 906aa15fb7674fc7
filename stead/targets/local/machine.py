"""Start and stop the supervisor and the depot of a fleet on this machine.

Both run in the background as the current user, and listen only on loopback. All their state is in
`.stead/RING/` beside the fleet file, and that of builds is in `.stead/.builds/`.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from depot.client.api import Depot
from hart.installed.staging import remove_tree
from hart.keys.cache import KeyCache, KeyKind, generate_ring_key
from hart.root import Root
from stead.agent import depot_packages
from stead.agent.lock import take_lock
from stead.apply.packages.build_machines import Archives
from stead.files.fleet_file import LOCAL_HOST, LOCAL_RING, LOCAL_STATE_DIR, FleetFile, validate_name
from stead.hosts.ring import START_TIMEOUT_S
from stead.hosts.running_jobs import Scope
from stead.hosts.transfer import download
from steadlib import about
from steadlib.cli.console import say
from steadlib.errors import ServiceError, UnavailableError, UsageError
from steadlib.files import make_dirs, read_optional, write_atomic
from steadlib.http.connection import LOOPBACK
from steadlib.limits import TOML_MAX
from steadlib.linux import procfs
from steadlib.polling import poll_until
from supervisor.base import clock
from supervisor.client.clients import SocketClient
from supervisor.client.sending import send
from supervisor.fleet.depot_token_file import locate_token, parse_token, store_token
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.messages.supervisor import GetSupervisorStatus, Terminate

STEAD: Final = (sys.executable, "-P", "-m", "stead")
SERVER_MODULES: Final = frozenset({b"stead", b"supervisor.holder.main", b"supervisor.run"})
BUILDS_DIR: Final = ".builds"  # No ring can have this name.
POLL_S: Final = 0.1
STOP_TIMEOUT_S: Final = 30.0


def is_server_in(directory: str, process: procfs.Stat) -> bool:
    """Return whether a process is a supervisor or a depot that works in the directory."""
    with suppress(OSError):
        is_here = str(Path(f"/proc/{process.pid}/cwd").readlink()) == directory
        arguments = Path(f"/proc/{process.pid}/cmdline").read_bytes().split(b"\0")
        return is_here and not SERVER_MODULES.isdisjoint(arguments)
    return False


class LocalJobHost:
    """The local supervisor as a `JobHost`."""

    label = LOCAL_HOST

    def __init__(self, root: Root) -> None:
        self._root = root
        self.services: dict[str, ServiceRow] = {}

    def forget_replies(self) -> None:
        """Do nothing, because every query reaches the supervisor."""

    def refresh_services(self) -> None:
        self.services = {row.service: row for row in send(str(self._root.path), GetStatus())}


class LocalMachine:
    """The directory, the supervisor and the depot of one fleet on this machine."""

    def __init__(self, fleet: FleetFile) -> None:
        if sys.platform != "linux":
            raise UsageError(
                f"{fleet.source} [hosts] {LOCAL_HOST}",
                "needs Linux, because services run only there",
                next="list a Linux virtual machine as USER@HOST instead",
            )
        self.ring = validate_name(fleet.name or LOCAL_RING, f"{fleet.source} [fleet] name")
        self._top = fleet.directory / LOCAL_STATE_DIR
        self.directory = self._top / self.ring
        self.root = Root(self.directory / "root")
        self.client = SocketClient(str(self.root.path))
        self.build_environ = {"XDG_STATE_HOME": str(self._top / BUILDS_DIR)}
        self.depot = LocalDepot(self)

    def create_directory(self) -> None:
        """Create the directory, which Git ignores, and lock it until this process exits."""
        self.stop_orphans()
        make_dirs(self.directory)
        write_atomic(self._top / ".gitignore", b"*\n", mode=0o644, durable=False)
        take_lock(str(self.directory / "lock"), "another command for this fleet", say)

    def choose_port(self, name: str) -> int:
        """Return the port that a server had last time if it is still free, or else another one."""
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((LOOPBACK, self.read_port(name)))
            except OSError:
                probe.bind((LOOPBACK, 0))
            port: int = probe.getsockname()[1]
        write_atomic(self.directory / f"{name}.port", str(port).encode(), durable=False)
        return port

    def read_port(self, name: str) -> int:
        with suppress(OSError, ValueError):
            return int((self.directory / f"{name}.port").read_text())
        return 0

    def spawn(self, name: str, arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start a server that outlives this command, without the variables of other fleets."""
        environ = {
            key: value
            for key, value in os.environ.items()
            if not key.startswith(("STEAD_", "HAB_"))
        }
        with self.locate_log(name).open("wb") as log:
            return subprocess.Popen(
                [*STEAD, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env=environ | {"STEAD_ROOT": str(self.root.path)},
                start_new_session=True,
            )

    def locate_log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def build_start_error(self, name: str) -> ServiceError:
        return ServiceError(f"the {name}", "has not started", next=f"cat {self.locate_log(name)}")

    # --- The supervisor

    def read_supervisor_build(self) -> str | None:
        """Return the build of Stead that the supervisor runs, or None if it is not running."""
        with suppress(UnavailableError):
            return send(str(self.root.path), GetSupervisorStatus(), explain=False).build or ""
        return None

    def require_running(self) -> None:
        if self.read_supervisor_build() is None:
            cause = "is not running on this machine"
            raise UnavailableError(f"the fleet {self.ring}", cause, next="stead apply fleet.toml")

    def start_supervisor(self) -> None:
        """Start the supervisor. One from another build of Stead is upgraded without a restart."""
        running_build = self.read_supervisor_build()
        if running_build is not None:
            if running_build != about.build():
                from supervisor.client.upgrade import switch_version  # This is slow to import.

                asyncio.run(switch_version(self.root, sys.executable, wait_s=START_TIMEOUT_S))
            return
        say(f"starting a supervisor in {self.directory}")
        keys = KeyCache(self.root.keys)
        if not any(entry.kind is KeyKind.RING for entry in keys.list()):
            keys.store(generate_ring_key(self.ring, keys.free_revision(self.ring, clock.wall())))
        options = [
            *("--ring", self.ring, "--hostname", LOCAL_HOST, "--no-mdns"),
            *("--sys-ip-address", LOOPBACK),
            *("--listen-gossip", f"{LOOPBACK}:{self.choose_port('ring')}"),
            *("--listen-http", f"{LOOPBACK}:{self.choose_port('dashboard')}"),
        ]
        if os.geteuid() != 0:  # Servers such as PostgreSQL refuse to run as root.
            options.append("--own-user")
        process = self.spawn("supervisor", ["sup", "run", *options])
        for _ in poll_until(time.monotonic() + START_TIMEOUT_S, POLL_S):
            if self.read_supervisor_build() is not None:
                return
            if process.poll() is not None:
                break
        raise self.build_start_error("supervisor")

    def select_jobs(self, wait_s: float) -> Scope:
        """Return all services, if the supervisor is running."""
        if self.read_supervisor_build() is None:
            return Scope({}, wait_s)
        host = LocalJobHost(self.root)
        host.refresh_services()
        return Scope({host: list(host.services)}, wait_s)

    def adopt_services(self) -> None:
        """Start a supervisor for any services that have outlived one that was killed."""
        # `held` has a record of each service process that may still be running.
        if self.read_supervisor_build() is None and any(self.root.sup.glob("held/*")):
            self.start_supervisor()

    def stop(self) -> None:
        """Stop the supervisor's services and both servers."""
        if self.read_supervisor_build() is not None:
            send(str(self.root.path), Terminate())
        self.depot.stop()
        self._await_exit(str(self.directory.resolve()))

    def stop_orphans(self) -> bool:
        """Stop the servers whose directory was deleted, and return whether there were any."""
        deleted = f"{self.directory.resolve()} (deleted)"  # This is how /proc shows it.
        pids = procfs.find_live_processes(partial(is_server_in, deleted))
        if pids:
            say(f"stopping the fleet whose state was deleted from {self.directory}")
        for pid in pids:
            procfs.send_signal(pid, signal.SIGTERM, partial(is_server_in, deleted))
        self._await_exit(deleted)
        return bool(pids)

    def _await_exit(self, directory: str) -> None:
        for _ in poll_until(time.monotonic() + STOP_TIMEOUT_S, POLL_S):
            if not (pids := procfs.find_live_processes(partial(is_server_in, directory))):
                return
        cause = f"still has the processes {', '.join(map(str, pids))}"
        raise ServiceError(f"the fleet {self.ring}", cause, next="stop them, or repeat the command")

    def delete(self) -> None:
        """Delete all state, and that of builds unless another local fleet remains."""
        remove_tree(self.directory)
        if all(path.name.startswith(".") for path in self._top.iterdir()):
            remove_tree(self._top)


class LocalDepot:
    """The depot of a fleet on this machine."""

    authority = ""  # It serves plain HTTP on loopback, so it has no CA certificate.

    def __init__(self, machine: LocalMachine) -> None:
        self._machine = machine
        self._data_option = f"--data={machine.directory / 'depot'}"
        self.url = f"http://{LOOPBACK}:{machine.read_port('depot')}"

    def _is_server(self, pid: int) -> bool:
        with suppress(OSError):
            arguments = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            return b"serve" in arguments and os.fsencode(self._data_option) in arguments
        return False

    def _list_pids(self) -> list[int]:
        return procfs.find_live_processes(lambda process: self._is_server(process.pid))

    @property
    def is_running(self) -> bool:
        return bool(self._list_pids())

    def start(self) -> None:
        """Start the depot. It is private, because the machine's other users can connect to it."""
        token_file = locate_token(self._machine.root)
        if not (self.is_running and token_file.exists()):
            self._restart()
        if not parse_token(read_optional(token_file, limit=TOML_MAX) or b"", self.url):
            token = depot_packages.create_token(STEAD, self._data_option, "read", "10y")
            store_token(self._machine.root, self.url, token)

    def _restart(self) -> None:
        self.stop()
        for _ in poll_until(time.monotonic() + STOP_TIMEOUT_S, POLL_S):
            if not self.is_running:
                break
        port = self._machine.choose_port("depot")
        self.url = f"http://{LOOPBACK}:{port}"
        options = (self._data_option, f"--listen={LOOPBACK}:{port}", "--private")
        process = self._machine.spawn("depot", ["depot", "serve", *options])
        for _ in poll_until(time.monotonic() + START_TIMEOUT_S, POLL_S):
            with suppress(OSError), socket.create_connection((LOOPBACK, port)):
                return
            if process.poll() is not None:
                break
        raise self._machine.build_start_error("depot")

    def stop(self) -> None:
        for pid in self._list_pids():
            procfs.send_signal(pid, signal.SIGTERM, lambda process: self._is_server(process.pid))

    @cached_property
    def token(self) -> str:
        """An administrator's token, which is created from the depot's data directory."""
        return depot_packages.create_token(
            STEAD, self._data_option, "admin", depot_packages.TOKEN_LIFETIME
        )

    def add_keys(self, keys: Sequence[str]) -> None:
        asyncio.run(depot_packages.add_keys(Depot(self.url, token=self.token), keys))

    def store(
        self, archives: Archives, keys: Sequence[str], hosts: Collection[str], channel: str = ""
    ) -> None:
        """Upload archives, which `keys` must verify. The release may also join `channel`."""
        with TemporaryDirectory(dir=self._machine.directory) as directory:
            paths = [Path(artifact.path) for artifact in archives.artifacts]
            if archives.agent.is_remote:  # Another environment has built them.
                paths = [download(archives.agent, str(path), Path(directory)) for path in paths]
            asyncio.run(
                depot_packages.publish(Depot(self.url, token=self.token), paths, keys, channel)
            )

    def delete(self, releases: Sequence[str]) -> None:
        asyncio.run(depot_packages.delete(Depot(self.url, token=self.token), releases))
