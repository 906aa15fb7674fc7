"""Servers that start in a tenth of a second: forks of one process that has imported their modules.

The tests' own process cannot be forked for this: the object store's client has threads there, which
a fork does not have.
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

NEEDED = (
    "depot.server.app", "depot.server.admin_socket", "depot.server.mirror.upstream",
    "depot.server.storage.objects", "depot.server.storage.postgres",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ForkedServer:
    url: str
    pid: int
    descriptor: int  # of the process, so that no other one is ever killed

    def kill(self) -> None:
        """Returns when its files and locks are free."""
        with suppress(ProcessLookupError):
            pidfd_send_signal(self.descriptor, signal.SIGKILL)
        assert select.select([self.descriptor], [], [], START_S)[0], "it does not end"


class ServerForks:
    """Starts servers; `start` blocks."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._started = list[ForkedServer]()

    def start(self, data: Path) -> ForkedServer:
        log = data.with_name(f"{data.name}.log")
        before = log.stat().st_size if log.exists() else 0
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(
            json.dumps([str(log), "depot", "serve", "--data", str(data), "--port", "0"]),
            file=self._process.stdin,
            flush=True,
        )
        pid = int(self._process.stdout.readline())
        descriptor = pidfd_open(pid)
        self._started.append(ForkedServer("", pid, descriptor))

        def find_address() -> re.Match[bytes] | None:
            assert not select.select([descriptor], [], [], 0)[0], log.read_text()
            return re.search(rb"listening on (\S+)\n", log.read_bytes()[before:])

        found = until(
            "the depot listens", find_address, retry_on=(), interval_s=0.005, details=log.read_text
        )
        return ForkedServer(found[1].decode(), pid, descriptor)

    def end(self) -> None:
        for server in self._started:
            server.kill()
            os.close(server.descriptor)


@contextmanager
def server_forks() -> Iterator[ServerForks]:
    with subprocess.Popen(
        [sys.executable, "-m", __name__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        forks = ServerForks(process)
        try:
            yield forks
        finally:
            forks.end()
            process.kill()


def main() -> None:
    for name in NEEDED:
        with suppress(ImportError):  # some need libraries that not every environment has
            import_module(name)
    # their regular expressions take as long to compile as the rest of a start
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
