"""Build the parts of the running Stead's bundle, on this machine or on a build host.

The programs are compiled in the background, one after the other, so that the second one finds the
packages that both use in the compiler cache.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import threading
from collections import deque
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import IO, Final

from builder.source.cache import sha256_of
from stead.bundle import provide
from stead.bundle.parts import BASE, TITLES
from stead.bundle.worker import RESULT_PREFIX
from stead.project.bundles import build_host
from stead.project.local_state import Archive
from stead.project.ssh_transport.ssh import Ssh
from steadlib.cli.console import say
from steadlib.errors import BuildError
from steadlib.files import open_atomic

LOCAL_WORKER: Final = (sys.executable, "-P", "-m", "stead.bundle.worker")
LOG_LINES: Final = 20  # This many lines hold the worker's error and its excerpt of the build log.


class Builds:
    """The builds of one command for one architecture. `ssh` is the build host, if one is needed."""

    def __init__(self, architecture: str, release: str, ssh: Ssh | None) -> None:
        self._architecture = architecture
        self._release = release
        self._ssh = ssh
        self._location = ssh.login.label if ssh else "this machine"
        self._login = str(ssh.login) if ssh else ""
        self._remote_worker: list[str] = []
        self._pool = ThreadPoolExecutor(1)
        self._futures: dict[str, Future[tuple[Path, str]]] = {}
        self._lock = threading.Lock()  # It guards the next two attributes.
        self._worker_inputs: list[IO[bytes]] = []
        self._is_closed = False

    def check(self, part: str = BASE) -> None:
        """Raise an error if this machine must build a part, but cannot."""
        if self._ssh is None:
            provide.check_bundle(self._architecture, self._release, part)

    def start(self, part: str) -> None:
        """Begin to build a program in the background, unless it is cached or has been started."""
        if part not in self._futures and not self._find_cached(part):
            self._prepare_host()
            say(f"compiling {TITLES[part]} on {self._location}, in the background")
            self._futures[part] = self._pool.submit(self._build, part)

    def provide(self, part: str) -> Archive:
        """Return a part as soon as it is built."""
        if future := self._futures.get(part):
            if not future.done():
                say(f"waiting for {TITLES[part]}; its first compilation can take a few minutes")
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
        return provide.find_cached(self._architecture, self._release, part, self._login)

    def _prepare_host(self) -> None:
        if self._ssh and not self._remote_worker:
            self._remote_worker = build_host.prepare_worker(self._ssh, self._architecture)

    def _build(self, part: str) -> tuple[Path, str]:
        self._prepare_host()
        if self._ssh is None and part != BASE:
            self._run_worker(part, None)  # It fills the cache and, unlike a thread, can be stopped.
        fetch = partial(self._run_worker, part) if self._ssh else None
        return provide.provide_bundle(self._architecture, self._release, part, fetch, self._login)

    def _start_worker(self, part: str, stderr_file: IO[bytes]) -> subprocess.Popen[bytes]:
        arguments = (self._architecture, self._release, part)
        with self._lock:
            if self._is_closed:
                raise CancelledError
            if self._ssh:
                command = [*self._remote_worker, *arguments]
                worker = self._ssh.start(command, stderr_file, as_root=False)
            else:
                worker = subprocess.Popen(
                    [*LOCAL_WORKER, *arguments],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=stderr_file,
                )
            assert worker.stdin is not None
            self._worker_inputs.append(worker.stdin)
        return worker

    def _run_worker(self, part: str, destination: Path | None) -> str:
        """Build a part and return its checksum. A build host sends the part to `destination`."""
        log = deque[str](maxlen=LOG_LINES)
        report = say if part == BASE else log.append
        checksum = ""
        with tempfile.TemporaryFile() as errors, self._start_worker(part, errors) as worker:
            assert worker.stdout is not None
            for line in worker.stdout:
                if checksum := line.partition(RESULT_PREFIX)[2].decode(errors="replace").strip():
                    break
                report(f"  {line.decode(errors='replace').rstrip()}")
            if checksum and destination:
                with open_atomic(destination) as file:
                    shutil.copyfileobj(worker.stdout, file)
            worker.wait()
            errors.seek(0)
            log.extend(errors.read().decode(errors="replace").splitlines())
        if checksum and (destination is None or sha256_of(destination) == checksum):
            return checksum
        problem = "was not received completely from" if checksum else "failed to build on"
        raise BuildError(
            TITLES[part],
            "\n".join([f"{problem} {self._location}", *log]),
            next="fix the cause and run the command again, or set STEAD_RELEASE to a release",
        )
