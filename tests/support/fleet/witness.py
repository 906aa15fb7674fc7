"""Check that a misbehaving service does not affect the rest of its host.

A healthy service named `calm` runs next to the misbehaving one and responds with its PID. A
background thread polls this service and the supervisor. The memory use of the supervisor and of its
parent process, the holder, is also checked.
"""

from __future__ import annotations

import json
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hart.root import Root
from steadlib.limits import MIB
from steadlib.linux import procfs
from supervisor.base.control import client
from tests.support import forked
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

HEALTHY_IDENT = "t/calm/1.0/20260101000000"
GROWTH_MAX = 20 * MIB  # The allowed increase in a process's peak memory.
RESPONSE_TIMEOUT_S = 10.0
SERVER = """
import os, socket, sys
from pathlib import Path

port = Path(sys.argv[2]) / "port"
port.unlink(missing_ok=True)
listening = socket.create_server(("127.0.0.1", 0))
port.with_suffix(".new").write_text(str(listening.getsockname()[1]))
port.with_suffix(".new").rename(port)
while True:
    connection, _ = listening.accept()
    connection.sendall(str(os.getpid()).encode())
    connection.close()
"""
READY = "[ready]\nexec = 'test -e {{pkg.svc_data_path}}/port'\ninterval_s = 0.05\n"


def install_healthy_service(root: Root) -> None:
    install_package(root, HEALTHY_IDENT, files={"service.py": SERVER, "service.toml": READY})


class HealthMonitor:
    """A monitor that polls the healthy service and the supervisor in a background thread."""

    def __init__(self, host: RealSupervisor) -> None:
        self.host = host
        status = host.send_command("sup status")
        self.supervisor_pid, self.holder_pid = int(status["pid"]), int(status["holder_pid"])
        self.service_pid = int(host.service_status("calm")["pid"])
        self.port = int((host.root.service("calm") / "data" / "port").read_text())
        self.poll_count = 0
        self.slowest_s = 0.0
        self.failed: list[str] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._poll, daemon=True)

    def _poll(self) -> None:
        while True:
            started_at = time.monotonic()
            try:
                if (pid := request_pid(self.port)) != str(self.service_pid):
                    self.failed.append(f"process {pid} responded instead of {self.service_pid}")
                self.host.send_command("status", name="calm")
            except (OSError, client.UnavailableError) as error:
                self.failed.append(str(error))
            self.poll_count += 1
            self.slowest_s = max(self.slowest_s, time.monotonic() - started_at)
            if self._stop.wait(0.05):
                return

    def begin(self) -> None:
        self.initial_memory = {
            pid: reset_peak_memory(pid) for pid in (self.supervisor_pid, self.holder_pid)
        }
        self._thread.start()

    def end(self) -> None:
        """Stop polling, and assert that nothing failed, restarted or used too much memory."""
        self._stop.set()
        self._thread.join(60)
        growth = {
            pid: read_peak_memory(pid) - before for pid, before in self.initial_memory.items()
        }
        print(
            f"polled {self.poll_count} times, slowest response {self.slowest_s:.2f} s; "
            f"supervisor +{growth[self.supervisor_pid] / MIB:.1f} MiB"
        )
        assert self.failed == [], self.host.log()[-4000:]
        status = self.host.send_command("sup status")
        assert (status["pid"], status["holder_pid"]) == (self.supervisor_pid, self.holder_pid), (
            self.host.log()[-4000:]
        )
        assert self.host.service_status("calm")["pid"] == self.service_pid
        assert growth[self.supervisor_pid] <= GROWTH_MAX
        assert growth[self.holder_pid] <= GROWTH_MAX
        (row,) = stead(self.host.root, "svc", "status", "calm", "--json")
        assert (row["state"], row["pid"]) == ("ready", self.service_pid)


@contextmanager
def assert_unaffected(host: RealSupervisor) -> Iterator[HealthMonitor]:
    """Assert that the block does not affect the healthy service, the supervisor or the holder."""
    witness = HealthMonitor(host)
    witness.begin()
    try:
        yield witness
    except BaseException:
        witness._stop.set()
        raise
    witness.end()


def request_pid(port: int) -> str:
    with socket.create_connection(("127.0.0.1", port), timeout=RESPONSE_TIMEOUT_S) as connection:
        connection.settimeout(RESPONSE_TIMEOUT_S)
        return connection.recv(100).decode()


def is_healthy_service_up(host: RealSupervisor) -> bool:
    """Return whether the healthy service responds with the PID that the supervisor reports."""
    try:
        return request_pid(int((host.root.service("calm") / "data" / "port").read_text())) == str(
            host.service_status("calm")["pid"]
        )
    except OSError:
        return False


def stead(root: Root, *arguments: str) -> Any:
    """Run a `stead` command and return its parsed JSON output."""
    result = forked.stead(*arguments, f"--root={root.path}")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def reset_peak_memory(pid: int) -> int:
    """Reset a process's peak resident memory, and return its current value in bytes."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return read_peak_memory(pid)


def read_peak_memory(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return next(
        int(line.split()[1]) * 1024 for line in status.splitlines() if line.startswith("VmHWM:")
    )


def find_marked_processes(*markers: str) -> list[int]:
    """Return the PIDs of the live processes whose command line contains one of the markers."""
    return procfs.find_live_processes(
        lambda process: any(
            marker.encode() in procfs.read_proc_file(f"/proc/{process.pid}/cmdline")
            for marker in markers
        )
    )
