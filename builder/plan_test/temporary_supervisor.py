"""Run a temporary supervisor for one test suite.

The builder cannot import the supervisor, so this module runs `stead sup run` as a subprocess. The
supervisor inherits none of the caller's Stead tokens, keys or configuration, and it listens only on
loopback. Unless the user asks to keep it, it is always stopped with all of its services when the
suite ends.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, convert

from hart.checks.core.compare import CheckResult
from hart.root import Root
from steadlib.errors import ServiceError, with_next
from steadlib.files import make_dirs, write_atomic
from steadlib.linux.program import run_program
from steadlib.messages import from_plain

STEAD: Final = (sys.executable, "-P", "-m", "stead")
CONTROL_SOCKET: Final = "control.sock"  # The control socket of a running supervisor.
START_TIMEOUT_S: Final = 60  # How long to wait for the supervisor to respond after it starts.
# Services can stop abruptly because their data is discarded.
FAST_STOP_OPTIONS: Final = ("--drain=0", "--shutdown-timeout=2")
# How long to wait for the supervisor to stop. Its services are allowed 90 seconds.
STOP_TIMEOUT_S: Final = 120.0


class CommandResult(Struct, frozen=True):
    """The result of running a `stead` command with `--json`.

    `error` is the error message, including the suggested next command.
    """

    exit_code: int
    output: bytes
    error: str


class CommandError(Struct):
    """The error that a command prints with `--json`: what failed, why, and what to do next."""

    thing: str
    cause: str
    next: str


class Verification(Struct):
    """The fields of `stead verify --checks --json` that plan tests use."""

    checks: list[CheckResult]


class TemporarySupervisor(Struct, frozen=True):
    root: Root
    process: subprocess.Popen[bytes]
    environ: Mapping[str, str]

    def run_command(self, *arguments: str) -> CommandResult:
        """Run a `stead` command against this supervisor."""
        return run_stead(self.root, self.environ, *arguments)

    def load(self, ident: str, binds: Sequence[str], wait_s: float) -> None:
        """Load a service, and raise ServiceError if it does not become ready in time."""
        result = self.run_command(
            "svc",
            "load",
            ident,
            *binds,
            f"--wait={wait_s:g}",
            "--min-healthy-time=0s",
            *FAST_STOP_OPTIONS,
        )
        if result.exit_code:
            raise ServiceError(ident, result.error)

    def verify(self, service: str, files: Sequence[Path]) -> list[CheckResult]:
        """Run the checks in `files`, or the package's own checks if `files` is empty."""
        options = [f"--checks-from={file}" for file in files] or ["--checks"]
        result = self.run_command("verify", service, *options)
        if not result.output:
            raise ServiceError(service, result.error)
        return from_plain(
            json.loads(result.output), Verification, thing=f"the checks of {service}"
        ).checks

    def stop(self) -> None:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


def strip_stead_variables(environ: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value for name, value in environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }


def write_stead_wrapper(root: Root) -> Path:
    """Create a wrapper script for the current `stead` and return its directory.

    Test programs may call `stead`, which is not necessarily on PATH.
    """
    program = root.path / "cache" / "test-programs" / "stead"
    make_dirs(program.parent, mode=0o755)
    write_atomic(program, f'#!/bin/sh\nexec {shlex.join(STEAD)} "$@"\n'.encode(), mode=0o755)
    return program.parent


def run_stead(root: Root, environ: Mapping[str, str], *arguments: str) -> CommandResult:
    result = run_program(
        [*STEAD, *arguments, "--root", str(root.path), "--json"],
        environ=strip_stead_variables(environ),
    )
    # With --json, an error is the last line of stderr. Anything else is passed on as plain text.
    try:
        failure = convert(json.loads(result.error_output.splitlines()[-1]), CommandError)
        error = with_next(ServiceError(failure.thing, failure.cause, next=failure.next))
    except ValueError, IndexError:
        error = result.error_output.decode("utf-8", "replace").strip()
    return CommandResult(-1 if result.code is None else result.code, result.output, error)


@contextmanager
def run_temporary_supervisor(
    root: Root, environ: Mapping[str, str], *, own_user: bool, keep: bool
) -> Iterator[TemporarySupervisor]:
    """Start a supervisor and yield it once it responds, or raise ServiceError.

    If `keep` is true, leave the supervisor running afterwards, even if a service failed to start.
    """
    options = ["--http-disable", "--verify-period=0", "--sys-ip-address=127.0.0.1"]
    if own_user:
        options.append("--own-user")
    log = root.path / "supervisor.log"
    with log.open("wb") as log_file:
        process = subprocess.Popen(
            [*STEAD, "sup", "run", "--root", str(root.path), *options],
            env=strip_stead_variables(environ),
            stdin=subprocess.DEVNULL,
            stdout=log_file,
            stderr=log_file,
            # Ctrl-C should interrupt only the test, which then stops the services.
            start_new_session=True,
        )
    instance = TemporarySupervisor(root, process, environ)
    leave_running = False
    try:
        status = instance.run_command("sup", "status", f"--wait={START_TIMEOUT_S}")
        if status.exit_code:
            raise ServiceError(
                "temporary supervisor",
                f"is not responding: {read_last_line(log) or status.error}",
                next=f"see {log}",
            )
        leave_running = keep
        yield instance
    except KeyboardInterrupt:
        leave_running = False
        raise
    finally:
        if not leave_running:
            instance.stop()


def read_last_line(path: Path) -> str:
    """Return the last non-blank line of a log."""
    lines = path.read_text(errors="replace").split("\n") if path.is_file() else []
    return next((line.strip() for line in reversed(lines) if line.strip()), "")


def stop_leftover_supervisor(root: Root, environ: Mapping[str, str]) -> None:
    """Stop the supervisor that an earlier test has left running."""
    if (root.sup / CONTROL_SOCKET).exists():
        run_stead(root, environ, "sup", "term")
