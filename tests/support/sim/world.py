"""The discrete-event scheduler on which the simulators run.

Events with the same time run in the order in which they were scheduled, and all randomness comes
from one generator, so a seed determines the whole run. Times are virtual seconds since the start.
There is no event loop, real clock or thread.
"""

from __future__ import annotations

import hashlib
import random
from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any, Final

# The number of trace lines in a failure report, which is about one second of a small ring.
LINES_KEPT: Final = 40

Event = tuple[float, int, Callable[..., None], tuple[Any, ...]]


class World:
    """An event queue, a virtual clock and a seeded random number generator."""

    def __init__(self, seed: int) -> None:
        self.now = 0.0
        self.rng = random.Random(seed)
        self.heap: list[Event] = []
        self.sequence = 0

    def at(self, time: float, call: Callable[..., None], *args: Any) -> None:
        """Schedule `call(*args)` at `time`, or now if that time has passed."""
        self.sequence += 1
        # The conditional expression is four times as fast as max().
        heappush(self.heap, (time if time > self.now else self.now, self.sequence, call, args))  # noqa: FURB136

    def after(self, delay_s: float, call: Callable[..., None], *args: Any) -> None:
        """Call `call(*args)` in `delay_s` seconds."""
        self.at(self.now + delay_s, call, *args)

    def step(self) -> None:
        """Run the next event."""
        self.now, _, call, args = heappop(self.heap)
        call(*args)

    def run(self, until: float) -> int:
        """Run all events up to and including the time `until`, and return their number."""
        heap = self.heap
        before = self.sequence - len(heap)
        while heap and heap[0][0] <= until:
            self.now, _, call, args = heappop(heap)
            call(*args)
        self.now = until
        return self.sequence - len(heap) - before


class Trace:
    """An event log that hashes all its lines and keeps the most recent ones as text."""

    def __init__(self) -> None:
        self._hash = hashlib.blake2b(digest_size=16)
        self.lines: deque[str] = deque(maxlen=LINES_KEPT)

    def add(self, line: str) -> None:
        self._hash.update(line.encode())
        self.lines.append(line)

    @property
    def hash(self) -> str:
        return self._hash.hexdigest()
