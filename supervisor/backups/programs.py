"""Run backup and restore programs without endangering the host's services.

A program is stopped before it fills a disk, and is killed when this process exits.
"""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Any, Final

from steadlib.errors import ServiceError, UnavailableError
from steadlib.linux.account import Account
from steadlib.linux.program import ProgramResult
from steadlib.linux.system_calls import LIBC
from supervisor.backups.disk_guard import DiskGuard

PR_SET_PDEATHSIG: Final = 1  # The prctl option that signals a process when its parent exits.
POLL_S: Final = 0.05
SERVER_WAIT_S: Final = 900.0  # Redis loads all its data before it responds.
QUOTED_LINES: Final = 3  # How many of the first and of the last output lines an error quotes.
QUOTED_LINE_MAX: Final = 300  # The maximum length of each quoted line.


@contextmanager
def start_program(
    argv: Sequence[str],
    *,
    enter_namespace: Callable[[], None] | None = None,
    subdirectory: Path | None = None,
    **options: Any,
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program that is killed at the end of the block, or when this process exits.

    It enters `cwd` with the rights of this process, and then `subdirectory` with its own.
    """
    prctl = LIBC.prctl
    options.setdefault("stdin", subprocess.DEVNULL)

    def prepare() -> None:
        if enter_namespace is not None:
            enter_namespace()
        if subdirectory is not None:
            os.chdir(subdirectory)
        prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))

    # `preexec_fn` runs between fork and exec. It is safe here because it only makes system calls.
    try:
        process = subprocess.Popen(argv, preexec_fn=prepare, **options)  # noqa: PLW1509
    except subprocess.SubprocessError:  # It does not say why `prepare` has failed.
        if subdirectory is None:
            raise
        path = Path(options["cwd"], subdirectory)
        code = errno.EACCES if path.exists() else errno.ENOENT
        raise OSError(code, os.strerror(code), str(path)) from None
    with process:
        try:
            # Make the OOM killer choose this program rather than a service.
            with suppress(OSError):
                Path(f"/proc/{process.pid}/oom_score_adj").write_text("1000")
            yield process
        finally:
            process.kill()


def run_guarded(
    argv: Sequence[str],
    *,
    guard: DiskGuard | None = None,
    timeout_s: float | None = None,
    **options: Any,
) -> ProgramResult:
    """Run a program to completion, capturing any output that `options` does not redirect."""
    deadline = time.monotonic() + (timeout_s or float("inf"))
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        with start_program(argv, **{"stdout": output, "stderr": errors, **options}) as process:
            while process.poll() is None:
                if guard is not None:
                    guard.check()
                if time.monotonic() > deadline:
                    return ProgramResult(
                        code=None, failure_reason=f"no response within {timeout_s:g} s"
                    )
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_S)
        # If the program failed on a full disk, report that instead of the program's own error.
        if process.returncode != 0 and guard is not None:
            guard.check()
        return ProgramResult(
            code=process.returncode, output=read_all(output), error_output=read_all(errors)
        )


def read_all(file: IO[bytes]) -> bytes:
    file.seek(0)
    return file.read()


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramRunner:
    """A runner for the programs in a service's package.

    The programs run in `directory` as the service's user. That user may be unable to reach it, so
    they enter it as root. Below `top_directory`, the user can plant links, so they enter the rest
    of the path as the user.
    """

    service: str
    account: Account
    directory: Path
    guard: DiskGuard
    env: Mapping[str, str] = field(default_factory=dict)
    enter_namespace: Callable[[], None] | None = None
    top_directory: Path | None = None  # The user's directory from which this runner has descended.

    def with_directory(self, directory: Path, **env: str) -> ProgramRunner:
        top = self.top_directory or self.directory
        return replace(
            self,
            directory=directory,
            top_directory=top if top in directory.parents else None,
            env={**self.env, **env},
        )

    def try_run(
        self,
        *argv: str,
        source: Path | None = None,
        target: Path | None = None,
        timeout_s: float | None = None,
    ) -> ProgramResult:
        """Run a program and return its result, even if it fails.

        Stdin is read from `source` and stdout is written to `target`. This process opens both files
        on the program's behalf.
        """
        with ExitStack() as files:
            streams: dict[str, Any] = {}
            if source:
                streams["stdin"] = files.enter_context(source.open("rb"))
            if target:
                streams["stdout"] = files.enter_context(target.open("wb"))
            return run_guarded(
                argv,
                guard=self.guard,
                timeout_s=timeout_s,
                **streams,
                **self._build_popen_options(),
            )

    def run(
        self,
        *argv: str,
        source: Path | None = None,
        target: Path | None = None,
        timeout_s: float | None = None,
    ) -> str:
        """Run a program like `try_run` and return its output, or raise ServiceError."""
        result = self.try_run(*argv, source=source, target=target, timeout_s=timeout_s)
        if not result.ok:
            raise self._describe_failure(argv[0], result.code, result.error_output or result.output)
        return result.text

    def read_lines(self, *argv: str, source: Path | None = None) -> Iterator[bytes]:
        """Yield the output of a program line by line, without storing it."""
        with self.open_output(*argv, source=source) as output:
            yield from output

    def run_attached(self, *argv: str) -> int:
        """Run a program with this process's stdin and stdout, and return its exit code."""
        with start_program(argv, stdin=None, **self._build_popen_options()) as process:
            return process.wait()

    @contextmanager
    def open_output(self, *argv: str, source: Path | None = None) -> Iterator[IO[bytes]]:
        """Yield a program's output, and raise ServiceError afterwards if the program has failed."""
        with (
            open(source or os.devnull, "rb") as stdin,
            self.start(*argv, stdin=stdin, stdout=subprocess.PIPE) as process,
        ):
            assert process.stdout is not None
            yield process.stdout

    @contextmanager
    def start(self, *argv: str, **streams: Any) -> Iterator[subprocess.Popen[bytes]]:
        """Start a program, and wait for it after the block. Raise ServiceError if it fails."""
        with (
            tempfile.TemporaryFile() as errors,
            start_program(argv, stderr=errors, **streams, **self._build_popen_options()) as process,
        ):
            try:
                yield process
            except UnavailableError:  # The other end of a pipe fails if this program has failed.
                if (process.poll() or 0) <= 0:
                    raise
            if process.wait() != 0:
                raise self._describe_failure(argv[0], process.returncode, read_all(errors))

    @contextmanager
    def serve(
        self,
        argv: Sequence[str],
        *,
        is_ready: Callable[[], bool],
        stop: signal.Signals = signal.SIGTERM,
        timeout_s: float = SERVER_WAIT_S,
    ) -> Iterator[None]:
        """Run a database server during the block, and shut it down cleanly afterwards."""
        with (
            tempfile.TemporaryFile() as log,
            start_program(argv, stdout=log, stderr=log, **self._build_popen_options()) as server,
        ):
            deadline = time.monotonic() + timeout_s
            while not is_ready():
                if server.poll() is not None or time.monotonic() > deadline:
                    raise self._describe_failure(argv[0], server.returncode, read_all(log))
                time.sleep(POLL_S)
            yield
            server.send_signal(stop)
            if server.wait() != 0:
                raise self._describe_failure(argv[0], server.returncode, read_all(log))

    def _build_popen_options(self) -> dict[str, Any]:
        top = self.top_directory
        return {
            "cwd": top or self.directory,
            "subdirectory": self.directory.relative_to(top) if top else None,
            "env": self.env,
            "enter_namespace": self.enter_namespace,
            **self.account.get_popen_arguments(),
        }

    def _describe_failure(self, program: str, code: int | None, output: bytes) -> ServiceError:
        lines = [
            line.strip()[:QUOTED_LINE_MAX]
            for line in output.decode(errors="replace").splitlines()
            if line.strip(" -")
        ]
        quoted = (
            lines
            if len(lines) <= 2 * QUOTED_LINES
            else [*lines[:QUOTED_LINES], "…", *lines[-QUOTED_LINES:]]
        )
        outcome = "did not respond in time" if code is None else f"exited with code {code}"
        return ServiceError(self.service, f"{Path(program).name} {outcome}: {' | '.join(quoted)}")
