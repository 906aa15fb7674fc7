"""A stand for real holders: start them, kill them, count what is left. Every process it leads to
carries its token and is removed.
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
from supervisor.holder import cgroup, cgroup_site
from supervisor.holder.client.connection import HolderClient
from supervisor.holder.protocol import StartRequest
from tests.support.waiting import DEADLINE_S, until_async

WITHOUT_GROUPS = """
import sys
from supervisor.holder import cgroup_site, main, orphans
read, reads = orphans.Orphans._index_process, open(f"{sys.argv[2]}/reads", "a", buffering=1)
orphans.Orphans._index_process = lambda self, pid: (print(pid, file=reads), read(self, pid))[1]
orphans.SEEN_S = 1000.0
main.find_site = lambda state: cgroup_site.Site(0, {}, "not in this test")
main.main()
"""
SLEEPING_SUPERVISOR = ("/bin/sleep", "100000")  # the tests' own client decides


class Stand:
    """One state directory, and the holder that runs on it now."""

    def __init__(self, state: Path) -> None:
        self.state = state
        self.token = secrets.token_hex(8)
        # a time for sleep(1) that nobody else waits for
        self.number = f"{secrets.randbelow(10**9) + 10**9}"
        self.holder: subprocess.Popen[str] | None = None
        self._clients: list[HolderClient] = []

    @property
    def socket(self) -> Path:
        return self.state / "holder.sock"

    def log(self, service: str) -> Path:
        return self.state / "log" / f"{service}.log"

    def launch(
        self,
        supervisor: tuple[str, ...] = SLEEPING_SUPERVISOR,
        *,
        grouped: bool = True,
        script: str = "",
    ) -> subprocess.Popen[str]:
        """Start a holder without waiting for it. Not `grouped`: without control groups, and noting
        in `reads` which processes it reads. `script`: Python that changes the holder and then runs
        it.
        """
        script = script if grouped else WITHOUT_GROUPS
        program = ["-c", script] if script else ["-m", "supervisor.holder.main"]
        command = [
            sys.executable,
            "-P",
            *program,
            "--state",
            str(self.state),
            "--supervisor",
            *supervisor,
        ]
        with (self.state / "holder.err").open("a") as errors:
            self.holder = subprocess.Popen(
                command, env={**os.environ, "STAND": self.token}, stderr=errors, text=True
            )
        return self.holder

    async def client(self) -> HolderClient:
        """Connected to the present holder, and not to one before it."""
        assert self.holder is not None

        async def connect() -> HolderClient | None:
            client = None
            try:
                client = await HolderClient.connect(self.socket)
                self._clients.append(client)
                if (await client.hello()).pid == self.holder.pid:
                    return client
            except SteadError:
                assert self.holder.poll() is None, f"the holder has exited: {self.said()}"
            if client is not None:
                await client.close()
            return None

        return await until_async("the holder responds", connect, details=self.said)

    def request(self, *argv: str, **others: object) -> StartRequest:
        values = {
            "argv": list(argv),
            "env": {"STAND": self.token, "PATH": "/usr/bin:/bin"},
            "cwd": "/",
            "log": str(self.log("web")),
        }
        return StartRequest(**{**values, **others})  # type: ignore[arg-type]

    def sleeper(self) -> StartRequest:
        """A service that can be counted: one process, no fork, no shell."""
        return self.request("/bin/sleep", self.number)

    def shell(self, script: str, **others: object) -> StartRequest:
        return self.request("/bin/sh", "-c", script, **others)

    def sleepers(self) -> list[int]:
        """Living copies of the sleeper."""
        wanted = f"/bin/sleep\0{self.number}\0".encode()
        return procfs.find_live_processes(
            lambda found: procfs.read_proc_file(f"/proc/{found.pid}/cmdline") == wanted
        )

    def stranger(self) -> subprocess.Popen[bytes]:
        """A process that no holder has to do with."""
        return subprocess.Popen(["/bin/sleep", self.number], start_new_session=True)

    def kill_holder(self) -> None:
        assert self.holder is not None
        self.holder.kill()
        self.holder.wait(DEADLINE_S)

    def said(self) -> str:
        return (self.state / "holder.err").read_text()

    async def clear(self) -> None:
        """Close every client, kill the holder, and until none is left whoever carries the token."""
        for client in self._clients:
            await client.close()
        if self.holder is not None:
            self.kill_holder()
        mark = f"STAND={self.token}".encode()

        def kill_remaining() -> list[int]:
            pids = procfs.find_live_processes(
                lambda found: mark in procfs.read_proc_file(f"/proc/{found.pid}/environ")
            )
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return pids

        await until_async(
            "all processes have exited", lambda: not kill_remaining(), details=kill_remaining
        )
        remove_groups(self.state)


def remove_groups(state: Path) -> None:
    """What a killed holder leaves to the next one, and there is none."""
    v2, v1 = cgroup.find_own_cgroups(
        Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text()
    )
    for base in {v2, *v1.values()} - {None}:
        top = Path(f"{base}/{cgroup_site.get_parent_name(str(state))}")
        for group in [*top.glob("*/*"), *top.glob("*"), top]:
            with suppress(OSError):
                group.rmdir()


async def eventually(reached: Callable[[], bool], what: str) -> None:
    """Wait for a fact with a deadline. A file may not be there yet: a log is created with its first
    line.
    """
    await until_async(what, reached, retry_on=(FileNotFoundError,))
