"""What has changed lately in a large table, so that its readers need not look at all of it. Pure."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final, Generic, TypeVar

T = TypeVar("T")
KEPT: Final = 1024  # a reader that has missed more reads the whole table


class ChangeLog(Generic[T]):
    """The keys of the last changes. `count`: of all changes."""

    __slots__ = ("_keys", "count")

    def __init__(self) -> None:
        self._keys: deque[T] = deque(maxlen=KEPT)
        self.count = 0

    def note(self, key: T) -> None:
        self._keys.append(key)
        self.count += 1

    def last(self, count: int) -> set[T] | None:
        """None: so many are not kept."""
        return set(islice(reversed(self._keys), count)) if count <= len(self._keys) else None


class ChangeReader(Generic[T]):
    """One reader's place in a log."""

    def __init__(self) -> None:
        self._log: ChangeLog[T] | None = None
        self._count = 0

    def changed(self, log: ChangeLog[T] | None) -> set[T] | None:
        """The keys since the last call. None: any may have changed, as at first, in another table, or without a log."""
        found = log.last(log.count - self._count) if log is not None and log is self._log else None
        self._log, self._count = log, log.count if log is not None else 0
        return found
