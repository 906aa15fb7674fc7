"""A harness that starts, kills and inspects real holder processes.

The holder is the parent process of the supervisor and all services. Processes started through the
harness have a random token in the STAND environment variable, so that cleanup can find them.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from steadlib.errors import SteadError
from steadlib.linux import procfs
from supervisor.holder import cgroup, cgroup_setup
from supervisor.holder.client.connection import HolderClient
from supervisor.holder.protocol import StartRequest
from tests.support.waiting import DEADLINE_S, until_async

NO_CGROUPS_SCRIPT = """
import sys
from supervisor.holder import cgroup_setup
from supervisor.holder import main
from supervisor.holder import orphans
read, reads = orphans.Orphans._index_process, open(f"{sys.argv[2]}/reads", "a", buffering=1)
orphans.Orphans._index_process = lambda self, pid: (print(pid, file=reads), read(self, pid))[1]
orphans.SEEN_S = 1000.0
main.find_cgroup_parent = lambda state: cgroup_setup.CgroupParent(0, {}, "not in this test")
main.main()
"""
SLEEPING_SUPERVISOR = ("/bin/sleep", "100000")  # A placeholder: tests act as the supervisor.


class HolderHarness:
    """A state directory and the holder process that currently uses it."""

    def __init__(self, state: Path) -> None:
        self.state_dir = state
        self.token = secrets.token_hex(8)
        # A unique argument for sleep(1), which identifies this harness's processes.
        self.sleep_arg = f"{secrets.randbelow(10**9) + 10**9}"
        self.holder: subprocess.Popen[str] | None = None
        self._clients: list[HolderClient] = []

    @property
    def socket(self) -> Path:
        return self.state_dir / "holder.sock"

    def log(self, service: str) -> Path:
        return self.state_dir / "log" / f"{service}.log"

    def launch(
        self,
        supervisor: tuple[str, ...] = SLEEPING_SUPERVISOR,
        *,
        use_cgroups: bool = True,
        script: str = "",
    ) -> subprocess.Popen[str]:
        """Start a holder without waiting for it.

        If `use_cgroups` is false, the holder logs every PID that it inspects to the file `reads`.
        `script` is Python code that patches the holder and then runs it.
        """
        script = script if use_cgroups else NO_CGROUPS_SCRIPT
        program = ["-c", script] if script else ["-m", "supervisor.holder.main"]
        command = [
            sys.executable,
            "-P",
            *program,
            "--state",
            str(self.state_dir),
            "--supervisor",
            *supervisor,
        ]
        with (self.state_dir / "holder.err").open("a") as errors:
            self.holder = subprocess.Popen(
                command, env={**os.environ, "STAND": self.token}, stderr=errors, text=True
            )
        return self.holder

    async def client(self) -> HolderClient:
        """Wait for the most recently launched holder and return a client connected to it."""
        assert self.holder is not None

        async def connect() -> HolderClient | None:
            client = None
            try:
                client = await HolderClient.connect(self.socket)
                self._clients.append(client)
                if (await client.hello()).pid == self.holder.pid:
                    return client
            except SteadError:
                assert self.holder.poll() is None, f"the holder has exited: {self.read_stderr()}"
            if client is not None:
                await client.close()
            return None

        return await until_async("the holder responds", connect, details=self.read_stderr)

    def request(self, *argv: str, **overrides: object) -> StartRequest:
        values = {
            "argv": list(argv),
            "env": {"STAND": self.token, "PATH": "/usr/bin:/bin"},
            "cwd": "/",
            "log": str(self.log("web")),
        }
        return StartRequest(**{**values, **overrides})  # type: ignore[arg-type]

    def sleeper_request(self) -> StartRequest:
        """Return a start request for a service that consists of a single sleep process."""
        return self.request("/bin/sleep", self.sleep_arg)

    def shell_request(self, script: str, **overrides: object) -> StartRequest:
        return self.request("/bin/sh", "-c", script, **overrides)

    def list_sleeper_pids(self) -> list[int]:
        """Return the PIDs of this harness's live sleep processes."""
        wanted = f"/bin/sleep\0{self.sleep_arg}\0".encode()
        return procfs.find_live_processes(
            lambda process: procfs.read_proc_file(f"/proc/{process.pid}/cmdline") == wanted
        )

    def start_unrelated_process(self) -> subprocess.Popen[bytes]:
        """Start a sleep process that no holder manages."""
        return subprocess.Popen(["/bin/sleep", self.sleep_arg], start_new_session=True)

    def kill_holder(self) -> None:
        assert self.holder is not None
        self.holder.kill()
        self.holder.wait(DEADLINE_S)

    def read_stderr(self) -> str:
        return (self.state_dir / "holder.err").read_text()

    async def clean_up(self) -> None:
        """Close all clients, then kill the holder and every process that has the token."""
        for client in self._clients:
            await client.close()
        if self.holder is not None:
            self.kill_holder()
        mark = f"STAND={self.token}".encode()

        def kill_remaining() -> list[int]:
            pids = procfs.find_live_processes(
                lambda process: mark in procfs.read_proc_file(f"/proc/{process.pid}/environ")
            )
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return pids

        await until_async(
            "all processes have exited", lambda: not kill_remaining(), details=kill_remaining
        )
        remove_cgroups(self.state_dir)


def remove_cgroups(state: Path) -> None:
    """Remove the cgroups that a killed holder left behind."""
    v2, v1 = cgroup.find_own_cgroups(
        Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text()
    )
    for base in {v2, *v1.values()} - {None}:
        top = Path(f"{base}/{cgroup_setup.get_parent_name(str(state))}")
        for group in [*top.glob("*/*"), *top.glob("*"), top]:
            with suppress(OSError):
                group.rmdir()


async def eventually(reached: Callable[[], bool], what: str) -> None:
    """Wait for a condition, tolerating files such as logs that do not exist yet."""
    await until_async(what, reached, retry_on=(FileNotFoundError,))
