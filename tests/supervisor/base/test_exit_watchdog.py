"""Tests for the watchdog that forces a hung supervisor to exit, and for recording exit reasons.

The watchdog terminates its process, so it is tested in a subprocess.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from steadlib.errors import StorageError
from supervisor.base import exit_watchdog

# in_time() is the watchdog. The ValueError starts the shutdown, which `other` may block.
PROGRAM = """
import asyncio, time
from contextlib import suppress
from supervisor.base import exit_watchdog

async def ignore_cancellation():
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(600)

async def main():
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(exit_watchdog.in_time({limit_s}))
        {other}
        await asyncio.sleep(0)
        raise ValueError("the reason to end")

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("statement", "limit_s", "message"),
    [
        ("tasks.create_task(ignore_cancellation())", 0.05, "did not stop within 0.05 s"),
        (
            "tasks.create_task(asyncio.to_thread(time.sleep, 600))",
            0.05,
            "did not stop within 0.05 s",
        ),
        ("", 600, "ValueError: the reason to end"),
    ],
    ids=["task ignores cancellation", "thread hangs", "nothing hangs"],
)
def test_process_exits_even_if_its_tasks_hang(statement: str, limit_s: float, message: str) -> None:
    program = PROGRAM.format(other=statement, limit_s=limit_s)
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert result.returncode == 1, result.stderr
    assert message in result.stderr


class StoppedError(Exception):
    """A stand-in for the exception with which `supervisor.run` exits."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code, self.reason = code, reason


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (StorageError("/hab/sup", "read-only file system"), "/hab/sup: read-only file system"),
        (
            BaseExceptionGroup(
                "tasks", [ExceptionGroup("more", [StoppedError(1, "port 9638\nis taken")])]
            ),
            "port 9638 is taken",
        ),
        (KeyError("name"), "bug: KeyError: 'name'"),
        (StoppedError(code=0, reason="SIGTERM"), None),
    ],
)
def test_exit_reason_is_recorded_until_cleared(
    tmp_path: Path, error: BaseException, expected: str | None
) -> None:
    """The reason is stored as one line. A requested stop records nothing."""
    with pytest.raises(type(error)), exit_watchdog.record_exit_reason(tmp_path):
        raise error
    file = tmp_path / exit_watchdog.REASON_FILE
    assert (file.read_text().strip() if file.exists() else None) == expected
    exit_watchdog.clear_exit_reason(tmp_path)
    assert list(tmp_path.iterdir()) == []


def test_failure_to_record_the_reason_does_not_mask_the_error(tmp_path: Path) -> None:
    with pytest.raises(KeyError), exit_watchdog.record_exit_reason(tmp_path / "none"):
        raise KeyError
