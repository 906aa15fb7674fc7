"""Test recovery from stale process records after a power loss or PID reuse.

A recorded PID may now belong to an unrelated process, which must not be adopted or signalled.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.linux import procfs
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = pytest.mark.slow

WEB = "t/web/1.0/20260101000000"
BYSTANDER_SCRIPT = """
import os, signal, sys
log = open(sys.argv[1], "ab", buffering=0)
for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
    signal.signal(number, lambda number, _: log.write(b"%d\\n" % number))
log.write(b"here\\n")
while True:
    signal.pause()
"""


class Bystander:
    """An unrelated process in its own session that logs every signal it receives."""

    def __init__(self, signal_log: Path, **env: str) -> None:
        self.signal_log = signal_log
        self.process = subprocess.Popen(
            [sys.executable, "-c", BYSTANDER_SCRIPT, str(signal_log)],
            env={"PATH": os.environ["PATH"], **env},
            start_new_session=True,
        )
        while not (signal_log.exists() and signal_log.read_text()):
            assert self.process.poll() is None

    @property
    def start_time(self) -> int:
        stat = procfs.read_stat(self.process.pid)
        assert stat is not None
        return stat.start_time

    def assert_undisturbed(self) -> None:
        """Assert that the process still runs, and has logged nothing but its startup line."""
        assert (self.process.poll(), self.signal_log.read_text()) == (None, "here\n")


@contextmanager
def running_bystander(signal_log: Path, **env: str) -> Iterator[Bystander]:
    bystander = Bystander(signal_log, **env)
    try:
        yield bystander
    finally:
        bystander.process.kill()
        bystander.process.wait()


def lose_power(root: Root) -> dict[Path, dict[str, Any]]:
    """Start a service, kill all processes at once, and return the stale process records."""
    with run_supervisor(root) as host:
        pids = [host.load("t/web")["pid"], host.send_command("sup status")["pid"]]
        processes = [procfs.read_stat(pid) for pid in pids]
        host.process.kill()
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        host.process.wait(30)
    for process in processes:
        assert process is not None
        while (
            (current := procfs.read_stat(process.pid))
            and current.start_time == process.start_time
            and not current.is_dead
        ):
            pass
    return {
        path: json.loads(path.read_text())
        for path in (root.sup / "held" / "web.json", root.sup / "supervisor.json")
    }


@contextmanager
def in_cgroups(pid: int, cgroups: list[str]) -> Iterator[None]:
    """Temporarily move a process into the cgroups that a stale record lists, if any."""
    for cgroup in cgroups:
        Path(cgroup).mkdir(parents=True, exist_ok=True)
        Path(cgroup, "cgroup.procs").write_text(str(pid))
    try:
        yield
    finally:
        for cgroup in cgroups:
            Path(cgroup).parents[2].joinpath("cgroup.procs").write_text(str(pid))
            with suppress(OSError):
                for directory in (Path(cgroup), *Path(cgroup).parents[:2]):
                    directory.rmdir()


@pytest.mark.parametrize("mismatch", ["boot", "start time"])
def test_stale_records_are_ignored_and_the_service_starts_once(
    tmp_path: Path, mismatch: str
) -> None:
    """After a reboot, everything in a record except the boot ID may match an unrelated process.

    Without a reboot, the start time distinguishes a process that has reused the PID.
    """
    root = Root(tmp_path / "root")
    install_package(root, WEB)
    records = lose_power(root)
    with ExitStack() as stack:
        bystanders = []
        for path, record in records.items():
            # `held` identifies the recorded process. Make it point to a bystander.
            held = record["held"]
            env = {"STEAD_START_ID": held["start_id"]} if mismatch == "boot" else {}
            bystander = stack.enter_context(
                running_bystander(tmp_path / f"{path.stem}.signals", **env)
            )
            bystanders.append(bystander)
            held["pid"] = bystander.process.pid
            if mismatch == "boot":
                held |= {
                    "boot_id": "00000000-0000-4000-8000-000000000000",
                    "start_time": bystander.start_time,
                }
                stack.enter_context(in_cgroups(bystander.process.pid, record.get("groups", [])))
            path.write_text(json.dumps(record))
        with run_supervisor(root) as host:
            pid = host.until_listed("web", "ready")["pid"]
            assert pid not in [bystander.process.pid for bystander in bystanders]
            # The service has started once before the power loss, and once after it.
            assert host.recorded_events("web") == ["start first", "start first"]
            os.kill(pid, signal.SIGKILL)
            host.until(
                "the service has restarted", lambda: host.service_status("web")["restarts"] > 0
            )
            host.until_state("web", "ready")
            host.kill_supervisor()
            assert host.send_command("stop", name="web")["state"] == "down"
        for bystander in bystanders:
            bystander.assert_undisturbed()
