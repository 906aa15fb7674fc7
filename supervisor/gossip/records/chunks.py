"""Split a sequence of items into chunks of bounded size."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

T = TypeVar("T")


class ChunkReader(Generic[T]):
    """A reader that consumes a possibly lazy iterable one chunk at a time.

    `size` returns the size of an item in bytes. `budget` limits the total size of all chunks, and
    items beyond it are left for a later transfer.
    """

    __slots__ = ("_budget", "_items", "_next", "_size")

    def __init__(self, items: Iterable[T], size: Callable[[T], int], budget: int) -> None:
        self._items = iter(items)
        self._size = size
        self._budget = budget
        self._next = next(self._items, None)

    def take(self, room: int) -> list[T]:
        """Return the next items that fit in `room` bytes.

        At least one item is returned if any remain, since no single item is larger than a frame.
        """
        chunk: list[T] = []
        while self._next is not None:
            size = self._size(self._next)
            if size > self._budget:
                self._next = None
            elif chunk and size > room:
                break
            else:
                room -= size
                self._budget -= size
                chunk.append(self._next)
                self._next = next(self._items, None)
        return chunk

    @property
    def has_more(self) -> bool:
        return self._next is not None and self._size(self._next) <= self._budget
