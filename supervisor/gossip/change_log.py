"""Track recent changes to a large table so that readers do not have to scan the whole table."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final

# A reader that has missed more changes than this must read the whole table.
MAX_ENTRIES: Final = 1024


class ChangeLog[T]:
    """A bounded log of the most recently changed keys.

    `count` is the total number of changes, including those that are no longer in the log.
    """

    __slots__ = ("_keys", "count")

    def __init__(self) -> None:
        self._keys: deque[T] = deque(maxlen=MAX_ENTRIES)
        self.count = 0

    def record(self, key: T) -> None:
        self._keys.append(key)
        self.count += 1

    def get_last_keys(self, count: int) -> set[T] | None:
        """Return the keys of the last `count` changes, or None if the log is too short."""
        return set(islice(reversed(self._keys), count)) if count <= len(self._keys) else None


class ChangeReader[T]:
    """The position of one reader in a change log."""

    def __init__(self) -> None:
        self._log: ChangeLog[T] | None = None
        self._count = 0

    def read_changed_keys(self, log: ChangeLog[T] | None) -> set[T] | None:
        """Return the keys that have changed since the previous call.

        Return None if any key may have changed. This happens on the first call, when `log` is None
        or belongs to a different table, and when the reader has missed too many changes.
        """
        keys = None
        if log is not None and log is self._log:
            keys = log.get_last_keys(log.count - self._count)
        self._log = log
        self._count = log.count if log is not None else 0
        return keys
