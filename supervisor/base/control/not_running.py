"""Diagnose why the supervisor does not respond.

The supervisor may be failing to start, starting, stopping, or running under a different root
directory. Details that cannot be determined are omitted.

Only the holder of the given root is contacted. Other supervisors are detected from the command
lines of the current user's processes, or of all processes when running as root.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from hart.root import Root
from steadlib.cli.text_layout import format_value
from steadlib.errors import UnavailableError
from steadlib.files import is_visible_dir
from steadlib.local_socket import open_connection
from supervisor.base.control.client import is_locked_by_holder

# The timeout for the holder's response. It is short because the holder does no slow work.
HOLDER_TIMEOUT_S: Final = 2.0
RESPONSE_MAX: Final = 64 * 1024  # In bytes. This covers the holder's greeting and one reply.
REASON_MAX: Final = 1000  # The number of bytes to read from the previous supervisor's output.
SUPERVISOR_MODULE: Final = b"supervisor.run"
MAX_ROOTS_SHOWN: Final = 3


def add_diagnosis(
    error: UnavailableError, root: Root, *, is_root_explicit: bool
) -> UnavailableError:
    """Return a version of the error that states its likely cause.

    `is_root_explicit` is true if the user selected the root with an option or an environment
    variable.
    """
    if pid := find_habitat_pid(root.sup):
        cause = f"is not running: a Habitat supervisor is running on this host (pid {pid})"
        advice = "hab sup term, then stead sup run"
    elif is_locked_by_holder(root.sup):
        cause, advice = describe_start_problem(
            query_holder(root.sup / "holder.sock"), read_failure_output(root.sup)
        )
        if not cause:
            return error
    elif not is_root_explicit and (
        (other_roots := find_running_roots()) or not is_visible_dir(root.sup / "specs")
    ):
        cause = "is not running, and STEAD_ROOT is not set"
        advice = suggest_roots(other_roots)
    elif failure_output := read_failure_output(root.sup):
        cause = f"is not running: last exit: {failure_output}"
        advice = error.next
    else:
        return error
    return UnavailableError(
        error.thing, cause, next=advice, error_code=error.error_code, **error.data
    )


def find_habitat_pid(state_dir: Path) -> str:
    """Return the PID of Habitat's supervisor, or an empty string if it is not running.

    Habitat uses the same lock file as Stead.
    """
    with suppress(OSError), (state_dir / "LOCK").open() as lock:
        pid = lock.read(20).strip()
        if pid.isdecimal() and Path(f"/proc/{pid}/comm").read_bytes().startswith(b"hab-"):
            return pid
    return ""


def describe_start_problem(report: Mapping[str, Any], failure_output: str) -> tuple[str, str]:
    """Return a (cause, advice) tuple based on the holder's report about its supervisor.

    The report has these keys: `pid`, `attached` (whether the supervisor has connected to the
    holder), `failures` (the number of consecutive failed starts), `ended` (the last exit status)
    and `starts_in_s`. Both strings are empty if the report contains nothing relevant.
    """
    failures = report.get("failures")
    exit_status = report.get("ended")
    if failures == 0 and report.get("pid") is not None and report.get("attached") is False:
        previous_exit = ""
        if failure_output:
            previous_exit = f"; the previous supervisor exited: {format_value(failure_output)}"
        return f"is starting{previous_exit}; services keep running", "stead sup status --wait 30"
    if not isinstance(failures, int) or failures < 1:
        return "", ""
    if not isinstance(exit_status, str) or not exit_status:
        return "", ""
    # The supervisor has started successfully since the failure.
    if report.get("attached") and not failure_output:
        return "", ""
    wait_s = report.get("starts_in_s")
    restart_time = f"in {wait_s:g} s" if isinstance(wait_s, (int, float)) else "now"
    times = f", {failures} times in a row" if failures > 1 else ""
    if failure_output:
        cause = f"cannot start: {format_value(failure_output)} ({format_value(exit_status)}{times})"
        advice = "fix this error"
    else:
        cause = f"cannot start: it exited with {format_value(exit_status)}{times}"
        advice = "check the supervisor's output on its terminal or with journalctl -u stead"
    return (
        f"{cause}; services keep running",
        f"{advice}; the supervisor restarts {restart_time}. Run stead doctor to check this host",
    )


def read_failure_output(state_dir: Path) -> str:
    """Return the last output of a supervisor that failed to start."""
    with suppress(OSError), (state_dir / "failed-start").open("rb") as file:
        return file.read(REASON_MAX).decode(errors="replace").strip()
    return ""


def query_holder(path: Path) -> dict[str, Any]:
    """Query the holder for the state of its supervisor.

    Return an empty dictionary if the holder does not respond.
    """
    with suppress(OSError, ValueError), open_connection(path, HOLDER_TIMEOUT_S) as connection:
        connection.sendall(b'{"id": 1, "request": "hello"}\n')
        data = b""
        while len(data) < RESPONSE_MAX and (block := connection.recv(4096)):
            data += block
            for line in data.split(b"\n")[:-1]:
                reply = json.loads(line)
                if reply.get("id") == 1:
                    report = reply.get("supervisor")
                    return report if isinstance(report, dict) else {}
    return {}


def find_running_roots(proc: Path = Path("/proc")) -> list[str]:
    """Return the root directories of the current user's running supervisors.

    When running as root, include the supervisors of all users.
    """
    roots = set()
    for directory in proc.iterdir():
        with suppress(OSError):
            if not directory.name.isdecimal() or os.geteuid() not in (0, directory.stat().st_uid):
                continue
            argv = (directory / "cmdline").read_bytes().split(b"\0")
            if SUPERVISOR_MODULE in argv[:5]:
                roots |= {
                    os.fsdecode(argument.removeprefix(b"--root="))
                    for argument in argv
                    if argument.startswith(b"--root=")
                }
    return sorted(roots)


def suggest_roots(roots: list[str]) -> str:
    if not roots:
        return "set STEAD_ROOT to your supervisor's root directory, or pass --root"
    more = f" ({len(roots) - MAX_ROOTS_SHOWN} more)" if len(roots) > MAX_ROOTS_SHOWN else ""
    choices = ", or ".join(format_value(root) for root in roots[:MAX_ROOTS_SHOWN])
    return f"export STEAD_ROOT={choices}{more}: a supervisor is running there"
