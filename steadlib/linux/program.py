"""Run a short-lived program, such as `git` or `ldd`, and capture its output.

If a deadline passes, the program's whole process group is killed.
There is no default deadline, because partial output or a partial change could be mistaken for a
complete one. Failures are returned instead of raised, because only the caller knows what they mean.

Build steps (see child_process.py) and hooks do not use this module.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct


class ProgramResult(Struct, frozen=True, kw_only=True):
    """The exit code and output of a program.

    `code` is None if the program failed to start or timed out, and `failure_reason` then gives the
    reason. `is_missing` is true if the program is not installed.
    """

    code: int | None
    output: bytes = b""
    error_output: bytes = b""
    failure_reason: str = ""
    is_missing: bool = False

    @property
    def ok(self) -> bool:
        return self.code == 0

    @property
    def text(self) -> str:
        return self.output.decode("utf-8", "replace")

    @property
    def reason(self) -> str:
        """A one-line reason for the failure, usually the last line of output."""
        if self.failure_reason:
            return self.failure_reason
        output = self.error_output.strip() or self.output.strip()
        lines = output.decode("utf-8", "replace").splitlines()
        return lines[-1].strip() if lines else f"exit code {self.code}"


def run_program(
    argv: Sequence[str | Path],
    *,
    cwd: Path | None = None,
    environ: Mapping[str, str] | None = None,
    timeout_s: float | None = None,
    executable: Path | None = None,
    stdin: bytes | None = None,
) -> ProgramResult:
    """Run a program to completion and return its result.

    If `environ` is None, the program inherits the caller's environment. `executable` is the file to
    run, if it differs from `argv[0]`. The standard input is empty unless `stdin` is given.
    """
    try:
        child = subprocess.Popen(
            argv,
            executable=executable,
            cwd=cwd,
            env=environ,
            stdin=subprocess.DEVNULL if stdin is None else subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            process_group=0,
        )
    except OSError as error:
        # A missing working directory also raises FileNotFoundError.
        is_missing = isinstance(error, FileNotFoundError) and error.filename != cwd
        return ProgramResult(
            code=None, failure_reason=error.strerror or str(error), is_missing=is_missing
        )
    try:
        output, errors = child.communicate(stdin, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        kill_group(child)
        output, errors = child.communicate()
        return ProgramResult(
            code=None,
            output=output,
            error_output=errors,
            failure_reason=f"timed out after {timeout_s:g} s",
        )
    except BaseException:  # The caller was interrupted.
        kill_group(child)
        child.wait()
        raise
    return ProgramResult(code=child.returncode, output=output, error_output=errors)


def kill_group(child: subprocess.Popen[bytes]) -> None:
    """Kill a child's process group.

    The child must not have been reaped yet, so that the group ID is still valid.
    """
    # macOS denies the signal if the group has only zombies.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(child.pid, signal.SIGKILL)
