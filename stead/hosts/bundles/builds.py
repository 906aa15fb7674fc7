"""Build the parts of the running Stead's bundle on this machine.

The programs are compiled in the background, one after the other, so that the second one finds the
packages that both use in the compiler cache.
"""

from __future__ import annotations

import subprocess
import sys
import threading
from collections import deque
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from pathlib import Path
from typing import IO, Final

from stead.bundle import provide
from stead.bundle.parts import BASE, TITLES
from stead.hosts.local_state import Archive
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import BuildError

LOCAL_WORKER: Final = (sys.executable, "-P", "-m", "stead.bundle.worker")
LOG_LINES: Final = 20  # This many lines hold the worker's error and its excerpt of the build log.


class Builds:
    """The builds of one command for one architecture."""

    def __init__(self, architecture: str, release: str) -> None:
        self._architecture = architecture
        self._release = release
        self._pool = ThreadPoolExecutor(1)
        self._futures: dict[str, Future[tuple[Path, str]]] = {}
        self._lock = threading.Lock()  # It guards the next two attributes.
        self._worker_inputs: list[IO[bytes]] = []
        self._is_closed = False

    def check(self, part: str = BASE) -> None:
        """Raise an error if this machine must build a part, but cannot."""
        provide.check_bundle(self._architecture, self._release, part)

    def start(self, part: str) -> None:
        """Begin to build a program in the background, unless it is cached or has been started."""
        if part not in self._futures and not self._find_cached(part):
            say(f"compiling {TITLES[part]} on this machine, in the background")
            self._futures[part] = self._pool.submit(self._build, part)

    def provide(self, part: str) -> Archive:
        """Return a part as soon as it is built."""
        if future := self._futures.get(part):
            if not future.done():
                say(f"waiting for {TITLES[part]}; its first compilation can take a few minutes")
            with show_still_running("the compiler"):
                path, sha256 = future.result()
        else:
            path, sha256 = self._find_cached(part) or self._build(part)
        return Archive(path=path, release=self._release, sha256=sha256)

    def close(self) -> None:
        """Stop the unfinished builds. The next command reuses what they have compiled."""
        with self._lock:
            self._is_closed = True
            for pipe in self._worker_inputs:
                pipe.close()
        self._pool.shutdown(cancel_futures=True)

    def _find_cached(self, part: str) -> tuple[Path, str] | None:
        return provide.find_cached(self._architecture, self._release, part)

    def _build(self, part: str) -> tuple[Path, str]:
        if part != BASE:
            self._run_worker(part)  # It fills the cache and, unlike a thread, can be stopped.
        return provide.provide_bundle(self._architecture, self._release, part)

    def _start_worker(self, part: str) -> subprocess.Popen[bytes]:
        with self._lock:
            if self._is_closed:
                raise CancelledError
            worker = subprocess.Popen(
                [*LOCAL_WORKER, self._architecture, self._release, part],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
            assert worker.stdin is not None
            self._worker_inputs.append(worker.stdin)
        return worker

    def _run_worker(self, part: str) -> None:
        with self._start_worker(part) as worker:
            assert worker.stdout is not None
            log = deque(worker.stdout, maxlen=LOG_LINES)
            if worker.wait() == 0:
                return
        lines = (f"  {line.decode(errors='replace').rstrip()}" for line in log)
        raise BuildError(
            TITLES[part],
            "\n".join(["failed to build on this machine", *lines]),
            next="fix the cause and run the command again, or set STEAD_RELEASE to a release",
        )
