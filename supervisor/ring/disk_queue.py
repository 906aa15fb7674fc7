"""Queue documents that are waiting to be written to disk.

The queue holds the versions that the ring retains, whatever their order of arrival, so a slow disk
cannot cause unbounded memory growth. The newest version of every document is written before any
history, because a restart needs it most.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records.records import StoredVersion, content_hash, merge_versions


class Backlog:
    """A queue of unwritten documents, which take turns."""

    def __init__(self) -> None:
        self._waiting: dict[str, tuple[StoredVersion, ...]] = {}  # The highest version is first.
        self._not_empty = asyncio.Event()

    def __len__(self) -> int:
        return sum(map(len, self._waiting.values()))

    def __iter__(self) -> Iterator[Record]:
        return (version.record for versions in self._waiting.values() for version in versions)

    def put(self, record: Record) -> None:
        key_info = classify_key(record.key)
        assert key_info is not None, record.key
        version = StoredVersion(record.version, content_hash(record), record)
        self._waiting[record.key] = merge_versions(
            (version, *self._waiting.get(record.key, ())), key_info.record_type.versions_kept
        )
        self._not_empty.set()

    async def get(self) -> Record:
        """Wait for and return the next record."""
        while not self._waiting:
            self._not_empty.clear()
            await self._not_empty.wait()
        return self._take_next()

    def take_all(self) -> list[Record]:
        return [self._take_next() for _ in range(len(self))]

    def _take_next(self) -> Record:
        key = next(iter(self._waiting))
        newest, *older = self._waiting.pop(key)
        if older:
            self._waiting[key] = tuple(older)
        return newest.record
