"""The two checksums of an artifact, which its evidence and last_build.env name."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from hart.archive.workers import pool
from hart.files import storage
from hart.limits import CHUNK, MIB

SMALL: Final = 4 * MIB  # bytes that are hashed before threads have started


class Checksums:
    """Computes both in threads, while the caller goes on. The file may be removed meanwhile."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._sha256, self._blake2b = hashlib.sha256(), hashlib.blake2b(digest_size=32)
        self._waits: list[Callable[[], None]] = []
        with storage(path):
            if path.stat().st_size < SMALL:
                self._sha256.update(data := path.read_bytes())
                self._blake2b.update(data)
                return
            jobs = [partial(_read, io.FileIO(path), update) for update in (self._blake2b.update, self._sha256.update)]
        threads = pool(len(jobs))
        self._waits = [threads.submit(job).result for job in jobs]
        threads.shutdown(wait=False)  # they end with their jobs

    def result(self) -> tuple[str, str]:
        """SHA-256 and BLAKE2b-256."""
        with storage(self._path):
            for wait in self._waits:
                wait()
        return self._sha256.hexdigest(), self._blake2b.hexdigest()


def _read(file: io.FileIO, update: Callable[[memoryview], None]) -> None:
    buffer = memoryview(bytearray(CHUNK))
    with file:
        while count := file.readinto(buffer):
            update(buffer[:count])
