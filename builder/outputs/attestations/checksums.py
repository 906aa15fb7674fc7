"""Compute the two artifact checksums that attestations and last_build.env record."""

from __future__ import annotations

import hashlib
from concurrent.futures import Future
from pathlib import Path
from typing import Final, Self

from hart.archive.workers import pool
from steadlib.files import open_regular
from steadlib.limits import COPY_CHUNK_SIZE, MIB

INLINE_HASH_BYTES: Final = 2 * MIB  # This many bytes are hashed before a thread is started.
MAX_QUEUED_CHUNKS: Final = 8  # The maximum number of chunks queued for each thread.


class Checksums:
    """A context manager that computes SHA-256 and BLAKE2b checksums in parallel.

    Each has its own thread until the context exits, so the caller can read and write meanwhile.
    """

    def __init__(self) -> None:
        self._sha256 = hashlib.sha256()
        self._blake2b = hashlib.blake2b(digest_size=32)
        self._size = 0
        self._threads = [(self._sha256.update, pool(1)), (self._blake2b.update, pool(1))]
        self._pending: list[Future[None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for _update, thread in self._threads:
            thread.shutdown()

    def add(self, data: bytes) -> None:
        self._size += len(data)
        for update, thread in self._threads:
            if self._size <= INLINE_HASH_BYTES:
                update(data)
            else:
                self._pending.append(thread.submit(update, data))
        while len(self._pending) > MAX_QUEUED_CHUNKS * len(self._threads):
            self._pending.pop(0).result()

    def result(self) -> tuple[str, str]:
        """Return the SHA-256 and BLAKE2b-256 checksums as hexadecimal strings."""
        for future in self._pending:
            future.result()
        return self._sha256.hexdigest(), self._blake2b.hexdigest()


def compute_checksums(path: Path) -> tuple[str, str]:
    with Checksums() as checksums, open_regular(path) as file:
        while data := file.read(COPY_CHUNK_SIZE):
            checksums.add(data)
        return checksums.result()
