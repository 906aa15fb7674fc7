"""DESCRIBE ME."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest


class Clockwork:
    """An event loop's timers, without waiting."""

    def __init__(self) -> None:
        self.now, self._count = 0.0, 0
        self._due = list[tuple[float, int, Callable[[], None]]]()

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, act: Callable[[], None]) -> None:
        self._count += 1
        self._due.append((self.now + delay, self._count, act))

    def call_soon(self, act: Callable[[], None]) -> None:
        self.call_later(0, act)

    def run(self, until: float) -> None:
        while self._due and min(self._due)[0] <= until:
            at, _, act = entry = min(self._due)
            self._due.remove(entry)
            self.now = max(self.now, at)
            act()
        self.now = max(self.now, until)


@pytest.fixture
def loop(monkeypatch: pytest.MonkeyPatch) -> Clockwork:
    made = Clockwork()
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: made)
    return made
