"""Deadlines of programs that pass when the program is where the test wants it, however long a busy
machine takes for that.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

HOUR_S = 3600.0


def pass_when(monkeypatch: pytest.MonkeyPatch, true: Callable[[], bool]) -> None:
    """As soon as this is true, an hour passes between any two looks at the clock."""
    real, passed_s = time.monotonic, 0.0

    def now() -> float:
        nonlocal passed_s
        passed_s += HOUR_S if true() else 0.0
        return real() + passed_s

    monkeypatch.setattr(time, "monotonic", now)
    monkeypatch.setattr(subprocess, "_time", now)


def written(path: Path) -> Callable[[], bool]:
    """Whether a file has a whole line."""
    return lambda: path.exists() and path.read_text().endswith("\n")
