"""Start depot servers in about 0.1 s by forking a process that has preloaded their modules.

The pytest process cannot be the parent, because the object store client runs threads in it and
threads do not survive a fork.
"""

from __future__ import annotations

import json
import os
import re
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

from aiohttp.web_urldispatcher import UrlDispatcher

from depot import routes
from steadlib.linux.system_calls import pidfd_open, pidfd_send_signal
from tests.support import forked
from tests.support.depot.process import START_S
from tests.support.waiting import until

PRELOADED_MODULES = (
    "depot.server.app", "depot.server.admin_socket", "depot.server.mirror.upstream",
    "depot.server.storage.objects", "depot.server.storage.postgres",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ForkedServer:
    url: str
    pid: int
    pidfd: int  # Unlike a PID, a pidfd can never refer to another process.

    def kill(self) -> None:
        """Kill the server and wait until its files and locks are released."""
        with suppress(ProcessLookupError):
            pidfd_send_signal(self.pidfd, signal.SIGKILL)
        assert select.select([self.pidfd], [], [], START_S)[0], "the server did not exit"


class ServerForks:
    """A handle to the parent process that forks the servers."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._started = list[ForkedServer]()

    def start(self, data: Path) -> ForkedServer:
        """Start a server on a data directory and block until it listens."""
        log = data.with_name(f"{data.name}.log")
        log_offset = log.stat().st_size if log.exists() else 0
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(
            json.dumps([str(log), "depot", "serve", "--data", str(data), "--port", "0"]),
            file=self._process.stdin,
            flush=True,
        )
        pid = int(self._process.stdout.readline())
        pidfd = pidfd_open(pid)
        self._started.append(ForkedServer("", pid, pidfd))

        def find_address() -> re.Match[bytes] | None:
            assert not select.select([pidfd], [], [], 0)[0], log.read_text()
            return re.search(rb"listening on (\S+)\n", log.read_bytes()[log_offset:])

        match = until(
            "the depot listens", find_address, retry_on=(), interval_s=0.005, details=log.read_text
        )
        return ForkedServer(match[1].decode(), pid, pidfd)

    def kill_all(self) -> None:
        for server in self._started:
            server.kill()
            os.close(server.pidfd)


@contextmanager
def server_forks() -> Iterator[ServerForks]:
    with subprocess.Popen(
        [sys.executable, "-m", __name__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        forks = ServerForks(process)
        try:
            yield forks
        finally:
            forks.kill_all()
            process.kill()


def main() -> None:
    for name in PRELOADED_MODULES:
        with suppress(ImportError):  # Some modules have optional dependencies.
            import_module(name)
    # Precompile the route patterns, which otherwise account for half of the startup time.
    for route in routes.ROUTES:
        UrlDispatcher().add_resource(routes.DEFAULT_PREFIX + route.pattern)
    for line in sys.stdin:
        log, *arguments = json.loads(line)
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        with open(log, "ab") as file:
            print(forked.start(arguments, os.environ, file.fileno()).pid, flush=True)


if __name__ == "__main__":
    main()
