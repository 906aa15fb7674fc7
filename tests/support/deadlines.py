"""Trigger timeouts at a chosen point, regardless of how slow the machine is.

A test configures a long timeout and makes the clock jump once the program under test has reached
the state in which it should time out.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

HOUR_S = 3600.0


def expire_timeouts_when(monkeypatch: pytest.MonkeyPatch, condition: Callable[[], bool]) -> None:
    """Advance the monotonic clock by an hour on every read once the condition is true."""
    real_monotonic, offset_s = time.monotonic, 0.0

    def now() -> float:
        nonlocal offset_s
        offset_s += HOUR_S if condition() else 0.0
        return real_monotonic() + offset_s

    monkeypatch.setattr(time, "monotonic", now)
    monkeypatch.setattr(subprocess, "_time", now)


def has_complete_line(path: Path) -> Callable[[], bool]:
    """Return a condition that is true once the file ends with a complete line."""
    return lambda: path.exists() and path.read_text().endswith("\n")
