"""Tests for running `stead sup run` as PID 1 of a PID namespace, as in a container.

PID 1 is the holder, the parent process of the supervisor and all services.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.slow

WEB = "t/web/1.0/20260101000000"
UNSHARE = ["unshare", "--pid", "--fork", "--mount-proc"]
# This script creates two orphans in their own sessions. One exits when the file `end` appears, and
# the other runs forever.
ORPHANS = """
import os, sys, time
from pathlib import Path
data = Path(sys.argv[1])
for name in ("ends", "stays"):
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            (data / f"{name}.new").write_text(os.readlink("/proc/self"))
            os.rename(data / f"{name}.new", data / name)
            while name == "stays" or not (data / "end").exists():
                time.sleep(0.02)
        os._exit(0)
    os.wait()
"""
RUN = (
    "#!/bin/sh\n{{sh cfg.python}} {{sh pkg.path}}/orphans.py {{sh pkg.svc_data_path}}\n"
    "exec {{sh cfg.python}} {{sh pkg.path}}/service.py {{sh pkg.svc_config_path}}/service.json "
    "{{sh pkg.svc_data_path}}\n"
)


def can_unshare() -> bool:
    try:
        return (
            subprocess.run(
                [*UNSHARE, "true"], capture_output=True, timeout=30, check=False
            ).returncode
            == 0
        )
    except OSError, subprocess.TimeoutExpired:
        return False


needs_namespaces = pytest.mark.skipif(not can_unshare(), reason="needs to make PID namespaces")


def list_children(pid: int) -> list[int]:
    try:
        return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except FileNotFoundError, ProcessLookupError:
        return []


def list_descendants(pid: int) -> list[int]:
    return [
        descendant
        for child in list_children(pid)
        for descendant in (child, *list_descendants(child))
    ]


def read_state(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return ""


class Container(RealSupervisor):
    """A supervisor in a PID namespace.

    `process` is `unshare`, and `init` is the host PID of PID 1.
    """

    @property
    def init(self) -> int:
        (pid,) = list_children(self.process.pid)
        return pid


@contextmanager
def run_container(root: Root) -> Iterator[Container]:
    program = [
        *UNSHARE,
        str(Path(sys.executable).with_name("stead")),
        "sup",
        "run",
        f"--root={root.path}",
        WEB,
    ]
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with (root.path / "supervisor.log").open("ab") as log:
        process = subprocess.Popen(
            program,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=clean_env,
            start_new_session=True,
        )
    host = Container(root, process)
    try:
        host.until_listed("web", "ready")
        yield host
    finally:
        for pid in list_children(process.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)  # Killing PID 1 kills the whole namespace.
        process.wait(timeout=DEADLINE_S)


def wait_for_exit(pids: list[int]) -> None:
    until(
        "all processes have exited",
        lambda: not any(read_state(pid) for pid in pids),
        retry_on=(),
        details=lambda: [
            Path(f"/proc/{pid}/cmdline").read_bytes() for pid in pids if read_state(pid)
        ],
    )


@pytest.fixture
def root(tmp_path: Path) -> Root:
    root = Root(tmp_path / "root")
    install_package(root, WEB, files={"hooks/run": RUN, "orphans.py": ORPHANS})
    return root


@needs_namespaces
def test_pid_1_reaps_orphans_and_shuts_down_cleanly_on_sigterm(root: Root) -> None:
    with run_container(root) as host:
        init = host.init
        assert host.send_command("sup status")["holder_pid"] == 1
        data = root.service("web") / "data"
        all_pids = list_descendants(init)
        assert len(all_pids) >= 4, "expected the supervisor, the service and two orphans"
        orphans = [
            pid
            for pid in list_children(init)
            if b"orphans.py" in Path(f"/proc/{pid}/cmdline").read_bytes()
        ]
        assert len(orphans) == 2, "the orphans must be reparented to PID 1"
        (data / "end").touch()
        host.until(
            "the exited orphan is reaped",
            lambda: sum(bool(read_state(pid)) for pid in orphans) == 1,
        )
        # No zombie is left.
        assert [pid for pid in list_descendants(init) if read_state(pid) == "Z"] == []
        os.kill(init, signal.SIGTERM)
        assert host.process.wait(timeout=60) == 0
        assert host.recorded_events("web") == ["start first", "term"]
        wait_for_exit(all_pids)


@needs_namespaces
def test_killed_container_restarts_on_same_volume(root: Root) -> None:
    """PIDs stored by the old namespace now belong to other processes.

    They must not be adopted or signalled, and the service must start exactly once.
    """
    with run_container(root) as host:
        all_pids = list_descendants(host.init)
        os.kill(host.init, signal.SIGKILL)
        host.process.wait(timeout=DEADLINE_S)
        wait_for_exit(all_pids)
    # Remove the readiness marker of the killed service.
    (root.service("web") / "data" / "up").unlink()
    with run_container(root) as host:
        programs = [
            Path(f"/proc/{pid}/cmdline").read_bytes() for pid in list_descendants(host.init)
        ]
        assert sum(b"service.py" in program for program in programs) == 1
        assert host.recorded_events("web") == ["start first", "start first"]
        os.kill(host.init, signal.SIGTERM)
        assert host.process.wait(timeout=60) == 0
