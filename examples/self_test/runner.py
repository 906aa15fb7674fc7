"""Run the steps and their programs, write the report, and clean up."""

from __future__ import annotations

import os
import platform
import shlex
import signal
import subprocess
import tempfile
import textwrap
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TextIO

from self_test.redaction import list_private_values, redact

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
PROGRAM_TIMEOUT_S = 6000  # `stead apply` waits up to 90 minutes for a stack and its rollback.
STOP_TIMEOUT_S = 30  # An interrupted `stead` stops its builds and SSH sessions in this time.
WAIT_S = 1200  # Auto Scaling gives up on a new host after 15 minutes.
OUTPUT_LINES = 60  # This many lines hold an error and its excerpt of a log.
# Stead's other variables could direct a command to the user's own depot, ring or backups.
KEPT_VARIABLES = ("STEAD_RELEASE", "STEAD_SIGNER", "STEAD_IMAGE_BUILDER")
EXIT_CODES = {"ok": 0, "FAILED": 1, "INTERRUPTED": 130}
EXIT_LEFTOVERS = 3


class StepError(Exception):
    """The reason why a step has failed."""


def poll(condition: str, interval_s: float = 5) -> Iterator[None]:
    """Yield until the caller leaves the loop, or raise StepError after WAIT_S."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        yield
        time.sleep(interval_s)
    raise StepError(f"timed out after {WAIT_S} s while waiting until {condition}")


def ignore_signals() -> None:
    for number in SIGNALS:
        signal.signal(number, lambda *_: None)  # Programs would inherit SIG_IGN.


def interrupt(*_: object) -> None:
    ignore_signals()
    raise KeyboardInterrupt


def stop(process: subprocess.Popen[str]) -> None:
    for number in (signal.SIGINT, signal.SIGKILL):
        with suppress(OSError, subprocess.TimeoutExpired):
            os.killpg(process.pid, number)
            process.wait(STOP_TIMEOUT_S)


def describe_error(error: Exception) -> str:
    return str(error) if isinstance(error, (StepError, OSError)) else traceback.format_exc()


class Runner:
    """One run of the self-test. Its `directory` holds the application, keys and Stead's state."""

    def __init__(self, run_id: str, report: TextIO) -> None:
        self.id, self._report = run_id, report
        self.private_values = list_private_values(os.environ)
        self._removals: list[tuple[str, Callable[[], object]]] = []
        # An image builder in a snap or a virtual machine may see only the home directory.
        temporary = tempfile.TemporaryDirectory(prefix="stead-self-test-", dir=Path.home())
        self.remove_later(temporary.name, temporary.cleanup)
        self.directory = Path(temporary.name).resolve()
        self.environ = {
            name: value
            for name, value in os.environ.items()
            if name in KEPT_VARIABLES or not name.startswith(("STEAD_", "HAB_", "GIT_"))
        } | {
            "XDG_STATE_HOME": str(self.directory / "state"),
            "GIT_CEILING_DIRECTORIES": str(self.directory),
        }
        if os.path.isdir(release := self.environ.get("STEAD_RELEASE", "")):  # noqa: PTH112  not ""
            self.environ["STEAD_RELEASE"] = str(Path(release).resolve())

    def remove_later(self, description: str, remove: Callable[[], object]) -> None:
        """Register a removal. Call this before the creation, which may fail halfway."""
        self._removals.append((description, remove))

    def _write(self, text: str, reported_text: str) -> None:
        # Neither a closed terminal nor a full disk may prevent the cleanup.
        with suppress(OSError):
            print(text, flush=True)
        with suppress(OSError):
            print(reported_text, file=self._report, flush=True)

    def note(self, text: str) -> None:
        text = textwrap.indent(text.strip(), "  ")
        self._write(text, redact(text, self.private_values))

    def run(
        self, *command: str, stdin: str = "", exit_code: int = 0, cwd: Path | None = None
    ) -> str:
        """Return a program's standard output, or raise StepError if it exits with another code."""
        # In its own session, a program of the cleanup does not receive a second Ctrl-C.
        with subprocess.Popen(
            command,
            cwd=cwd,
            env=self.environ,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate(stdin, PROGRAM_TIMEOUT_S)
            except KeyboardInterrupt, subprocess.TimeoutExpired:
                stop(process)
                raise
        if process.returncode != exit_code:
            summary = f"`{shlex.join(command)}` exited with {process.returncode}, not {exit_code}"
            raise StepError("\n".join([summary, *(output + errors).splitlines()[-OUTPUT_LINES:]]))
        return output.strip()

    def note_versions(self, *programs: str) -> None:
        self.note(f"this machine: {platform.platform()}, Python {platform.python_version()}")
        for program in programs:
            try:
                self.note(self.run(program, "--version"))
            except FileNotFoundError:
                raise StepError(f"{program} is not on PATH; install it first") from None

    def run_steps(self, steps: Mapping[str, Callable[[], None]], subject: str = "self-test") -> int:
        """Run the steps until one fails, clean up, and return the exit code."""
        exit_code = EXIT_CODES["INTERRUPTED"]
        try:
            for number in SIGNALS:
                if signal.getsignal(number) != signal.SIG_IGN:  # Respect nohup.
                    signal.signal(number, interrupt)
            exit_code = next(
                filter(None, map(self._run_step, steps, steps.values(), strict=False)), 0
            )
            ignore_signals()
        except KeyboardInterrupt:
            pass  # The signal arrived between two steps.
        if self._run_step("remove", self._clean_up):
            exit_code = EXIT_LEFTOVERS
        result = f"The {subject} {'did not pass' if exit_code else 'passed'}."
        self._write(f"{result} Its report is in {self._report.name}.", result)
        return exit_code

    def _run_step(self, name: str, step: Callable[[], None]) -> int:
        started_at, outcome, reason = time.monotonic(), "ok", ""
        try:
            step()
        except KeyboardInterrupt:
            outcome, reason = "INTERRUPTED", "Wait for the cleanup, which ignores Ctrl-C."
        except Exception as error:  # noqa: BLE001  the cleanup must follow any error
            outcome, reason = "FAILED", describe_error(error)
        line = f"{name:<10}{outcome} ({time.monotonic() - started_at:.0f} s)"
        self._write(line, line)
        if reason:
            self.note(reason)
        return EXIT_CODES[outcome]

    def _clean_up(self) -> None:
        problems = []
        for description, remove in reversed(self._removals):
            try:
                remove()
            except Exception as error:  # noqa: BLE001  the other removals must still run
                problems.append(f"Remove this yourself: {description}\n{describe_error(error)}")
        if problems:
            raise StepError("\n".join(problems))
