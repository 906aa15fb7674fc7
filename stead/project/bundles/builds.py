"""Build the parts of the running Stead's bundle, on this machine or on a build host.

The programs are compiled in the background, one after the other, so that the second one finds the
packages that both use in the compiler cache.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
from collections import deque
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import IO, Final

from builder.source.cache import sha256_of
from stead.bundle import archive, provide, tools
from stead.bundle.cache import get_cache_dir, mark_used
from stead.bundle.parts import BASE, TITLES
from stead.bundle.worker import RESULT_PREFIX
from stead.project.local_state import Archive
from stead.project.ssh_transport.ssh import Ssh
from steadlib import about
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import BuildError, SteadError
from steadlib.files import open_atomic, translate_os_errors

LOCAL_WORKER: Final = (sys.executable, "-P", "-m", "stead.bundle.worker")
LOG_LINES: Final = 20  # This many lines hold the worker's error and its excerpt of the build log.
# The first argument of each script is the build ID of Stead.
PRELUDE: Final = """
set -eu
workers=${XDG_CACHE_HOME:-$HOME/.cache}/stead/workers
worker=$workers/$1
shift
"""
READY: Final = "stead-worker-ready"
CHECK_SCRIPT: Final = f'{PRELUDE}if [ -d "$worker" ]; then touch "$worker"; echo {READY}; fi'
RUN_SCRIPT: Final = f'{PRELUDE}exec "$worker/bin/python3" -I -m stead.bundle.worker "$@" --send'
# This script reads the archive from stdin. It keeps the two most recently used other workers.
SETUP_SCRIPT: Final = rf"""{PRELUDE}
mkdir -p "$workers"
cd "$workers"
ls -At | tail -n +3 | xargs rm -rf
work=$(mktemp -d .incoming.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP PIPE TERM
tar -xz --no-same-owner -C "$work"
"$work/bin/python3" -I -m pip install --quiet --disable-pip-version-check --no-input --no-compile \
  --root-user-action ignore --no-warn-script-location --no-deps --require-hashes \
  --only-binary :all: -r "$work"/lib/python3*/site-packages/stead/bundle/plan/requirements.txt
sync -f .
mv -T "$work" "$worker" || [ -d "$worker" ]
"""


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
        return provide.find_cached(self._architecture, self._release, part, self._login)

    def _prepare_host(self) -> None:
        if self._ssh and not self._remote_worker:
            self._remote_worker = prepare_worker(self._ssh, self._architecture)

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


# --- Prepare a Linux host to build the bundle for a machine that cannot, such as a Mac
#
# The host may have neither Python nor Stead. It gets the pinned interpreter and the files of the
# running Stead, and installs the pinned libraries itself, all in the login user's cache.


def prepare_worker(ssh: Ssh, architecture: str) -> list[str]:
    """Set up the host if necessary, and return the command that runs stead.bundle.worker there."""
    if READY not in ssh.run(CHECK_SCRIPT, about.build(), as_root=False):
        say(f"{ssh.login.label}: preparing to build Stead's programs, which requires Linux")
        with tempfile.TemporaryDirectory(prefix="stead-") as name, translate_os_errors(Path(name)):
            path = pack_worker(architecture, Path(name))
            try:
                ssh.run(SETUP_SCRIPT, about.build(), given=path, as_root=False)
            except SteadError as error:
                raise BuildError(
                    ssh.login.label,
                    f"cannot be prepared to build the host bundle: {error.cause}",
                    next=error.next
                    or "check its disk space and its access to PyPI; or choose another host with "
                    "`stead up --builder HOST`; or set STEAD_RELEASE to a release",
                ) from None
    return ["sh", "-c", RUN_SCRIPT, "sh", about.build()]


def pack_worker(architecture: str, work_dir: Path) -> Path:
    """Return an archive of the pinned interpreter with pip and Stead. No Linux program runs."""
    build_cache = archive.get_build_cache_dir(get_cache_dir())
    mark_used(build_cache, keep=archive.BUILD_CACHES_MAX)
    target = archive.choose_target(architecture)
    python_dir = tools.provide_tool("python", target, work_dir, build_cache / "src")
    worker_dir = work_dir / "worker"
    tools.copy_runtime(python_dir, worker_dir)
    packages = tools.find_standard_library(python_dir).relative_to(python_dir) / "site-packages"
    shutil.copytree(python_dir / packages, worker_dir / packages, dirs_exist_ok=True)
    archive.copy_sources(worker_dir / packages)
    path = work_dir / "worker.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        tar.add(worker_dir, ".")
    return path
