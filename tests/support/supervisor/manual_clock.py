"""A fake event loop for testing timers without real delays."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest


class ManualLoop:
    """A replacement for an event loop's timer API whose clock advances only on request."""

    def __init__(self) -> None:
        self.now, self._count = 0.0, 0
        self._due = list[tuple[float, int, Callable[[], None]]]()

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        self._count += 1
        self._due.append((self.now + delay, self._count, callback))

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.call_later(0, callback)

    def run(self, until: float) -> None:
        """Advance the clock to `until`, running the callbacks that become due."""
        while self._due and min(self._due)[0] <= until:
            at, _, callback = entry = min(self._due)
            self._due.remove(entry)
            self.now = max(self.now, at)
            callback()
        self.now = max(self.now, until)


@pytest.fixture
def loop(monkeypatch: pytest.MonkeyPatch) -> ManualLoop:
    manual_loop = ManualLoop()
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: manual_loop)
    return manual_loop
