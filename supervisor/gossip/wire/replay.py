"""Protect against replays by accepting each of a sender's packets only once.

Each (sender, generation) pair has a sliding window of REPLAY_WINDOW counter values. Counters older
than the window are rejected like duplicates.

When the table is full, the sender that has been silent for longest is evicted. Replaying its old
packets is harmless, because membership/members.py and records/records.py ignore outdated content.
"""

from __future__ import annotations

from typing import Final

from supervisor.gossip.messages import MemberId

REPLAY_WINDOW: Final = 1024  # The number of packets from one sender that may arrive out of order.
# The number of senders tracked, at about 300 bytes each. This exceeds any expected ring size.
REPLAY_SENDERS: Final = 8192
_WINDOW_MASK = (1 << REPLAY_WINDOW) - 1
# The highest accepted counter, and a bitmap in which bit n is set if `highest - n` was accepted.
Window = tuple[int, int]


def slide_window(window: Window | None, counter: int) -> Window | None:
    """Return the window after accepting `counter`, or None if it is a duplicate or too old."""
    if window is None:
        return (counter, 1)
    highest, seen = window
    ahead = counter - highest
    if ahead >= REPLAY_WINDOW:
        return (counter, 1)
    if ahead > 0:
        return (counter, ((seen << ahead) | 1) & _WINDOW_MASK)
    behind = -ahead
    if behind < REPLAY_WINDOW and not seen & (1 << behind):
        return (highest, seen | (1 << behind))
    return None


class ReplayWindows:
    """The replay windows of unknown senders. `accept()` returns True once per counter value."""

    __slots__ = ("_limit", "_windows")

    def __init__(self, limit: int = REPLAY_SENDERS) -> None:
        self._limit = limit
        # Ordered from least to most recently used.
        self._windows: dict[tuple[MemberId, int], Window] = {}

    def __len__(self) -> int:
        return len(self._windows)

    def accept(self, sender: MemberId, generation: int, counter: int) -> bool:
        key = (sender, generation)
        window = self._windows.pop(key, None)
        if window is None and len(self._windows) >= self._limit:
            del self._windows[next(iter(self._windows))]
        updated = slide_window(window, counter)
        if updated is not None:
            self._windows[key] = updated
        elif window is not None:
            self._windows[key] = window
        return updated is not None

    def pop_window(self, sender: MemberId, generation: int) -> Window | None:
        """Remove and return the window of a sender that has become a member."""
        return self._windows.pop((sender, generation), None)
